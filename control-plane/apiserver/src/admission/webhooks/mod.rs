//! The plugins `MutatingAdmissionWebhook` and `ValidatingAdmissionWebhook`.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/webhook`.

mod annotator;
mod config;
mod response;

use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use serde_json::{Value as Json, json};
use skiff_cel::Budget;
use skiff_schema::patch;
use skiff_tracing::{Span, SpanKind};
use tokio::sync::watch;

use self::annotator::Invocation;
use self::config::Webhook;
use self::response::CallError;
use super::annotations::annotate;
use super::cel::CelAuthorizer;
use super::dynamic::{Dispatcher, GROUP};
use super::parse_cache::ParseCache;
use super::reinvocation;
use super::request::{PendingRequest, VersionedRequest, Versions};
use crate::auth::Authorizer;
use crate::auth::kubeconfig::WebhookUsers;
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::tracker::Waiting;
use crate::resource::{Registry, Resource};
use crate::webhook::WebhookClient;

/// The plugin `MutatingAdmissionWebhook` or `ValidatingAdmissionWebhook`.
pub struct Webhooks {
    configurations: Arc<Resource>,
    served: watch::Receiver<Arc<Registry>>,
    authorizer: Arc<Authorizer>,
    webhook_client: Arc<WebhookClient>,
    /// Whether it is the mutating plugin.
    mutates: bool,
    users: WebhookUsers,
    read: ParseCache<Vec<Webhook>>,
}

impl Webhooks {
    /// The mutating or the validating plugin.
    ///
    /// # Errors
    /// The registry lacks its resources.
    pub(crate) fn new(
        served: watch::Receiver<Arc<Registry>>,
        authorizer: Arc<Authorizer>,
        webhook_client: Arc<WebhookClient>,
        mutates: bool,
        users: WebhookUsers,
    ) -> Result<Webhooks> {
        let plural =
            if mutates { "mutatingwebhookconfigurations" } else { "validatingwebhookconfigurations" };
        let configurations = served.borrow().get(GROUP, "v1", plural).cloned();
        Ok(Webhooks {
            configurations: configurations.ok_or_else(Error::unknown_resource)?,
            served,
            authorizer,
            webhook_client,
            mutates,
            users,
            read: ParseCache::default(),
        })
    }

    /// Whether a webhook's `matchConditions` hold.
    fn conditions_hold(&self, webhook: &Webhook, subject: &VersionedRequest<'_>) -> Result<bool> {
        let PendingRequest { writer, target, .. } = subject.pending;
        let cel_authorizer = CelAuthorizer::new(&self.authorizer, &writer.user);
        match webhook
            .conditions
            .hold(&cel_authorizer.scope(subject), &Budget::of_cost(Budget::MATCH_CONDITIONS))
        {
            Ok(matches) => Ok(matches),
            Err(_) if webhook.ignores_failures => Ok(false),
            Err(why) => Err(Error::forbidden(&target.resource, &target.name, why)),
        }
    }

    fn span(&self, webhook: &Webhook, review: &Json) -> Span {
        let phase = if self.mutates { "mutating" } else { "validating" };
        let mut span = Span::child(SpanKind::Client, || format!("Call {phase} webhook"));
        if span.traceparent().is_some() {
            span.set("webhook", &webhook.name);
            span.set("operation", object::text(review, "request.operation"));
            span.set("UID", object::text(review, "request.uid"));
        }
        span
    }

    /// Calls a webhook; returns its patch, if any.
    async fn call(
        &self,
        listers: &dyn Listers,
        invocation: Invocation<'_>,
        subject: &VersionedRequest<'_>,
    ) -> Result<Option<Json>> {
        let webhook = invocation.webhook;
        if subject.pending.writer.dry_run && !webhook.may_run_dry {
            let name = &webhook.name;
            return Err(Error::bad_request(format!("admission webhook {name:?} does not support dry run")));
        }
        let mut request = subject.request.clone();
        request["uid"] = object::uid().into();
        request["object"] = subject.object.as_deref().cloned().unwrap_or_default();
        request["oldObject"] = subject.old.as_deref().cloned().unwrap_or_default();
        let review =
            json!({ "apiVersion": webhook.review_version, "kind": "AdmissionReview", "request": request });
        let span = self.span(webhook, &review);
        let post = self.webhook_client.post(listers.caches(), &webhook.endpoint, &review, webhook.timeout);
        let answer = skiff_tracing::scope(span.context(), post).await;
        let answer = answer.map_err(CallError::Transport);
        let (response, patch) =
            match span.end(answer.and_then(|answer| response::verify(&review, answer, self.mutates))) {
                Ok(verified) => verified,
                Err(why) if webhook.ignores_failures => {
                    // The error may quote the response, which may quote the request.
                    let why = if is_secret(subject) {
                        "hidden, since the object holds a secret".to_owned()
                    } else {
                        why.to_string()
                    };
                    tracing::warn!(webhook = webhook.name, %why, "failed calling webhook, failing open");
                    invocation.annotate_failed_open(self.mutates);
                    return Ok(None);
                }
                Err(why) => {
                    return Err(Error::internal(format!("failed calling webhook {:?}: {why}", webhook.name)));
                }
            };
        for warning in response["warnings"].as_array().into_iter().flatten().filter_map(Json::as_str) {
            subject.pending.writer.warn(warning);
        }
        for (key, value) in response["auditAnnotations"].as_object().into_iter().flatten() {
            annotate(format!("{}/{key}", webhook.name), value.as_str().unwrap_or_default());
        }
        if response["allowed"] != true {
            return Err(webhook.refusal(&response["status"]));
        }
        Ok(patch)
    }

    /// All webhooks, by the names of their configurations. If there are any, it also fetches what their selectors and
    /// conditions may read: the request's namespace and the roles.
    async fn all(
        &self,
        listers: &dyn Listers,
        pending: &mut PendingRequest<'_>,
    ) -> Result<Vec<Arc<Vec<Webhook>>>> {
        let cache = listers.caches().of(&self.configurations)?;
        cache.wait_for_revision(1).await?;
        let mut configurations = cache.all();
        if !configurations.is_empty() {
            self.authorizer.refresh().await?;
            let served = self.served.borrow().clone();
            pending.prepare(listers, &served).await?;
        }
        configurations.sort_by(|one, other| one.name().cmp(other.name()));
        configurations
            .iter()
            .map(|configuration| self.read.of(configuration, |value| Webhook::read_all(value, &self.users)))
            .collect()
    }
}

/// Whether a request's object must stay out of logs.
fn is_secret(subject: &VersionedRequest<'_>) -> bool {
    matches!(subject.target.resource.builtin(), "Secret" | "TokenReview")
}

#[async_trait]
impl Dispatcher for Webhooks {
    fn mutates(&self) -> bool {
        self.mutates
    }

    fn reinvokes(&self) -> bool {
        true
    }

    async fn mutate(
        &self,
        listers: &dyn Listers,
        mut pending: PendingRequest<'_>,
        mut object: Option<&mut Json>,
    ) -> Result<()> {
        let webhooks = self.all(listers, &mut pending).await?;
        for (index, webhook) in webhooks.iter().flat_map(|webhooks| webhooks.iter()).enumerate() {
            if !reinvocation::should_call(&webhook.id) {
                continue;
            }
            let Some(resource) = webhook.match_resources.matched(&pending, object.as_deref()) else {
                continue;
            };
            let mut subject = pending.versioned(listers.caches(), resource, object.as_deref()).await?;
            if !self.conditions_hold(webhook, &subject)? {
                continue;
            }
            let waiting = Waiting::start();
            let invocation = Invocation { webhook, index };
            let patch = self
                .call(listers, invocation, &subject)
                .await
                .inspect_err(|_| invocation.annotate_mutation(false))?;
            drop(waiting);
            // The call may have taken seconds, or had side effects.
            listers.invalidate();
            let mut has_changed = false;
            if let (Some(patch), Some(sent)) = (patch, &subject.object) {
                let wrong =
                    |why: String| Error::internal(format!("admission webhook {:?}: {why}", webhook.name));
                let changed = patch::json(sent, &patch).map_err(|error| wrong(error.to_string()))?;
                has_changed = subject.accept(changed)?.map_err(|why| wrong(why.to_owned()))?;
                if !is_secret(&subject) {
                    invocation.annotate_patch(patch);
                }
            }
            invocation.annotate_mutation(has_changed);
            if has_changed
                && let Some(changed) = subject.into_object(listers.caches()).await?
                && let Some(object) = object.as_deref_mut()
            {
                *object = changed;
            }
            reinvocation::called(webhook.id.clone(), webhook.is_reinvocable, has_changed);
        }
        Ok(())
    }

    async fn review(
        &self,
        listers: &dyn Listers,
        mut pending: PendingRequest<'_>,
        object: Option<&Json>,
    ) -> Result<()> {
        let webhooks = self.all(listers, &mut pending).await?;
        let (mut versions, mut matching) = (Versions::default(), Vec::new());
        for webhook in webhooks.iter().flat_map(|webhooks| webhooks.iter()) {
            let Some(resource) = webhook.match_resources.matched(&pending, object) else { continue };
            let subject = versions.get(listers.caches(), &pending, resource, object).await?;
            if self.conditions_hold(webhook, &subject)? {
                matching.push((Invocation { webhook, index: matching.len() }, subject));
            }
        }
        let calls: Vec<_> =
            matching.iter().map(|(invocation, subject)| self.call(listers, *invocation, subject)).collect();
        let _waiting = Waiting::start();
        // In parallel, since they cannot mutate.
        join_all(calls).await.into_iter().try_for_each(|answer| answer.map(drop))
    }
}
