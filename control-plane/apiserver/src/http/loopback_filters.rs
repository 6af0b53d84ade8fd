//! Identity, audit and authorization of the requests that this process's controllers make.
//!
//! Upstream: the filter chain, for the clients of `k8s.io/controller-manager/pkg/clientbuilder`.

use std::sync::Arc;

use axum::http::{Method, Request, Uri, header};
use bytes::Bytes;
use futures::future::BoxFuture;
use skiff_kube::controller::names::ControllerName;
use skiff_kube::escape;

use super::request_info::RequestInfo;
use crate::admission::annotated;
use crate::audit::{self, AuditEvent};
use crate::auth::{AuthorizerAttributes, User, in_process};
use crate::error::{Error, Result};
use crate::request::{RequestContext, Target};
use crate::server::ApiServer;
use crate::storage::Stored;

/// What the filters see of a request.
pub(super) struct LoopbackRequest<'a> {
    pub(super) ctx: &'a RequestContext,
    pub(super) uri: &'a Uri,
    pub(super) info: &'a RequestInfo,
    pub(super) body: &'a Bytes,
}

/// The verb by which upstream's controllers do the same. Skiff's send an update as a patch of the difference, and read
/// from the datastore an object that upstream's take from their list.
fn equivalent_verb(authz: &AuthorizerAttributes<'_>) -> Option<&'static str> {
    match authz.verb {
        "patch" => Some("update"),
        "get" if authz.subresource.is_empty() => Some("list"),
        _ => None,
    }
}

fn path_of(target: &Target) -> String {
    let resource = &target.resource;
    let mut segments = vec![if resource.group.is_empty() { "api" } else { "apis" }];
    segments.extend([resource.group.as_str(), resource.version.as_str()]);
    if !target.namespace.is_empty() {
        segments.extend(["namespaces", target.namespace.as_str()]);
    }
    segments.extend([resource.plural.as_str(), target.name.as_str()]);
    segments.extend(target.part.as_ref().map(|part| part.name));
    let segments: Vec<_> = segments.into_iter().filter(|segment| !segment.is_empty()).map(escape).collect();
    format!("/{}", segments.join("/"))
}

impl ApiServer {
    /// A user without privileges. A service account has its UID once it exists, and can act before.
    pub(crate) fn component_user(&self, name: &str) -> User {
        let account = name.strip_prefix("system:serviceaccount:").and_then(|account| account.split_once(':'));
        let Some((namespace, account)) = account else { return User::known(name, Vec::new()) };
        let groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
        let uid = self.cached_account(namespace, account).map(|account| account.uid().to_owned());
        User { uid: uid.unwrap_or_default(), ..User::known(name, groups) }
    }

    fn cached_account(&self, namespace: &str, name: &str) -> Option<Arc<Stored>> {
        let resource = self.registry.get("", "v1", "serviceaccounts")?;
        self.engine.caches.filled(resource)?.known(&resource.key(namespace, name))
    }

    /// The context of one of kube-controller-manager's controllers that run in the API server.
    pub(crate) fn context_of(&self, controller: ControllerName) -> RequestContext {
        RequestContext { user: self.component_user(&controller.user()), ..RequestContext::server() }
    }

    /// Authorizes and audits a write of such a controller to the engine. The event has no bodies.
    pub(crate) async fn filter_write<T>(
        &self,
        ctx: &RequestContext,
        method: Method,
        target: &Target,
        write: BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        // The server's own upkeep is no request.
        if ctx.user.is_master() {
            return write.await;
        }
        let uri: Uri = path_of(target).parse().map_err(Error::internal)?;
        let (info, body) = (RequestInfo::new(&method, &uri)?, Bytes::new());
        self.filter(LoopbackRequest { ctx, uri: &uri, info: &info, body: &body }, write, |_| None).await
    }

    /// Runs `handler` if the request is authorized, and audits it with the `response_body` of its result.
    pub(super) async fn filter<T>(
        &self,
        request: LoopbackRequest<'_>,
        handler: BoxFuture<'_, Result<T>>,
        response_body: fn(&T) -> Option<Bytes>,
    ) -> Result<T> {
        let mut event = None;
        let (result, annotations) = annotated(async {
            self.authorize_loopback(&request, &mut event).await?;
            in_process::scope(&request.ctx.user, handler).await
        })
        .await;
        if let Some(mut event) = event {
            let success = if request.info.verb == "create" { 201 } else { 200 };
            event.annotate(annotations);
            event.answered(result.as_ref().map_or_else(|error| error.code(), |_| success));
            if let Err(error) = &result {
                event.failed(error);
            }
            if event.wants_response()
                && let Some(body) = result.as_ref().ok().and_then(response_body)
            {
                event.response(&body);
            }
        }
        result
    }

    async fn authorize_loopback(
        &self,
        request: &LoopbackRequest<'_>,
        event: &mut Option<AuditEvent>,
    ) -> Result<()> {
        let LoopbackRequest { ctx, uri, info, body } = *request;
        let mut authz = info.authorizer_attributes(&ctx.user);
        let granted = self.granted_verb(&authz).await?;
        authz.verb = granted.unwrap_or(authz.verb);
        if let Some(audit) = &self.audit {
            let head = Request::builder().uri(uri).header(header::USER_AGENT, ctx.manager.as_str()).body(());
            *event =
                audit.begin(&head.map_err(Error::internal)?.into_parts().0, &ctx.user, &authz, &info.version);
        }
        audit::confirm(event).await?;
        if granted.is_none() {
            Box::pin(self.authorizer.check_version(&authz, &info.version)).await?;
        }
        if let Some(event) = event {
            event.allow();
            if event.wants_request() {
                event.request(body);
            }
        }
        Ok(())
    }

    /// The verb under which the user's roles allow a request: its own, or else the equivalent one.
    async fn granted_verb<'a>(&self, authz: &AuthorizerAttributes<'a>) -> Result<Option<&'a str>> {
        if authz.user.is_master() {
            return Ok(Some(authz.verb));
        }
        self.authorizer.refresh().await?;
        let mut verbs = [Some(authz.verb), equivalent_verb(authz)].into_iter().flatten();
        Ok(verbs.find(|&verb| self.authorizer.rbac(&AuthorizerAttributes { verb, ..*authz }).is_allowed()))
    }
}
