//! Webhook authorization, by SubjectAccessReview.
//!
//! Upstream: `k8s.io/apiserver/plugin/pkg/authorizer/webhook`.

use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_apimachinery::selector::fields;
use skiff_cel::{Budget, Expression, Scope};
use tokio::sync::Semaphore;

use super::http_client::{self, FetchError};
use super::webhook_cache::{self, Cache};
use super::{AuthenticationConfigError, AuthorizerAttributes, webhook_client};

/// The variable of match conditions: a SubjectAccessReviewSpec.
pub(super) const REQUEST: &str = "request";
const MAX_IN_FLIGHT: usize = 64;
const MAX_REASON_CHARS: usize = 1024;
/// Delays before the second and third attempts.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(750)];

pub(super) struct WebhookSettings {
    pub(super) name: String,
    /// Of the SubjectAccessReview.
    pub(super) version: String,
    /// For all attempts together.
    pub(super) timeout: Duration,
    pub(super) authorized_ttl: Duration,
    pub(super) unauthorized_ttl: Duration,
    pub(super) denies_on_failure: bool,
    pub(super) match_conditions: Vec<Expression>,
}

/// A webhook's decision, with its reason.
#[derive(Clone)]
pub(super) enum Verdict {
    Allow(String),
    Deny(String),
    NoOpinion(String),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum WebhookError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("a match condition failed: {0}")]
    MatchCondition(String),
}

#[derive(Deserialize)]
struct Review {
    status: Option<Status>,
}

#[derive(Default, Deserialize)]
struct Status {
    allowed: Option<bool>,
    denied: Option<bool>,
    reason: Option<String>,
}

pub(super) struct Webhook {
    pub(super) settings: WebhookSettings,
    url: Url,
    client: Client,
    in_flight: Semaphore,
    authorized: Mutex<Cache<Verdict>>,
    unauthorized: Mutex<Cache<Verdict>>,
}

impl Webhook {
    pub(super) fn load(
        kubeconfig: &Path,
        settings: WebhookSettings,
    ) -> Result<Webhook, AuthenticationConfigError> {
        let (url, client) = webhook_client::load(kubeconfig, "an authorization webhook")?;
        Ok(Webhook {
            url,
            client,
            in_flight: Semaphore::new(MAX_IN_FLIGHT),
            authorized: Mutex::new(Cache::new(settings.authorized_ttl)),
            unauthorized: Mutex::new(Cache::new(settings.unauthorized_ttl)),
            settings,
        })
    }

    /// `version` is that of the requested resource. A failed call is not cached.
    pub(super) async fn authorize(
        &self,
        authz: &AuthorizerAttributes<'_>,
        version: &str,
    ) -> Result<Verdict, WebhookError> {
        let mut spec = spec(authz, version);
        if !self.matches(&spec)? {
            return Ok(Verdict::NoOpinion(String::new()));
        }
        if self.settings.version == "v1beta1" {
            spec["group"] = spec["groups"].take();
        }
        omit_empty(&mut spec);
        let api_version = format!("authorization.k8s.io/{}", self.settings.version);
        let review = json!({
            "kind": "SubjectAccessReview",
            "apiVersion": api_version,
            "metadata": {},
            "spec": spec,
            "status": { "allowed": false },
        });
        let review = review.to_string();
        let key = webhook_cache::key(&review, &[]);
        let cached =
            [&self.authorized, &self.unauthorized].into_iter().find_map(|cache| cache.lock().get(&key));
        if let Some(verdict) = cached {
            return Ok(verdict);
        }
        let timeout = self.settings.timeout;
        let status = tokio::time::timeout(timeout, self.post(review)).await;
        let status = status.map_err(|_| WebhookError::Timeout(timeout))??;
        let reason: String = status.reason.unwrap_or_default().chars().take(MAX_REASON_CHARS).collect();
        let (verdict, cache) = match (status.allowed, status.denied) {
            (_, Some(true)) => (Verdict::Deny(reason), &self.unauthorized),
            (Some(true), _) => (Verdict::Allow(reason), &self.authorized),
            _ => (Verdict::NoOpinion(reason), &self.unauthorized),
        };
        cache.lock().insert(key, verdict.clone());
        Ok(verdict)
    }

    /// A condition that is false outweighs one that fails.
    fn matches(&self, spec: &Value) -> Result<bool, WebhookError> {
        let scope = Scope::new().with(REQUEST, skiff_cel::Value::read(spec, None));
        let (budget, mut matched) = (Budget::of_cost(Budget::MATCH_CONDITIONS), Ok(true));
        for condition in &self.settings.match_conditions {
            match condition.holds(&scope, &budget) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(fault) => matched = Err(WebhookError::MatchCondition(fault.to_string())),
            }
        }
        matched
    }

    async fn post(&self, review: String) -> Result<Status, FetchError> {
        let _permit = self.in_flight.acquire().await;
        let mut backoff = BACKOFF.into_iter();
        loop {
            // In place of the client's, so that the caller's timeout comes first.
            let request = self.client.post(self.url.clone()).timeout(self.settings.timeout * 2);
            let request = request.header(CONTENT_TYPE, "application/json").body(review.clone());
            let error = match http_client::json::<Review>(request).await {
                Ok(review) => return Ok(review.status.unwrap_or_default()),
                Err(error) => error,
            };
            match backoff.next().filter(|_| error.is_transient()) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return Err(error),
            }
        }
    }
}

/// With its empty fields, which match conditions may read.
fn spec(authz: &AuthorizerAttributes<'_>, version: &str) -> Value {
    let user = authz.user;
    let mut spec = json!({ "user": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra });
    if !authz.is_resource_request() {
        spec["nonResourceAttributes"] = json!({ "path": authz.path, "verb": authz.verb });
        return spec;
    }
    spec["resourceAttributes"] = json!({
        "namespace": authz.namespace,
        "verb": authz.verb,
        "group": authz.group,
        "version": version,
        "resource": authz.resource,
        "subresource": authz.subresource,
        "name": authz.name,
    });
    let terms = fields::parse(authz.selector).into_iter().flatten().map(|term| {
        let operator = if term.equal { "In" } else { "NotIn" };
        json!({ "key": term.field, "operator": operator, "values": [term.value] })
    });
    let requirements: Vec<Value> = terms.collect();
    if !requirements.is_empty() {
        spec["resourceAttributes"]["fieldSelector"] = json!({ "requirements": requirements });
    }
    spec
}

/// As Go's `omitempty`: a policy may test whether a field is there.
fn omit_empty(value: &mut Value) {
    let Some(fields) = value.as_object_mut() else { return };
    fields.retain(|_, field| {
        omit_empty(field);
        !field.is_null() && field.as_str() != Some("") && !field.as_object().is_some_and(|map| map.is_empty())
    });
}
