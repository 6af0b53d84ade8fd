//! Audit logging: one `audit.k8s.io/v1` event per line, for the requests that the policy selects.
//!
//! An event is written before the response is sent. If that fails, the error is logged and the request proceeds, as
//! upstream. Unlike upstream, no level records a token or a Secret's value.
//!
//! Upstream: `k8s.io/apiserver/pkg/audit`.

mod outcome;
mod policy;
mod redact;
mod webhook;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat, Utc};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apimachinery::json;
use skiff_apimachinery::limits::Meter;
use skiff_schema::{Schemas, protobuf};
use tokio::sync::oneshot;

use self::policy::{Level, Policy, RequestAuditConfig, Stage};
pub use self::webhook::{AuditWebhook, WebhookMode, WebhookOptions};
use crate::auth::{AuthorizerAttributes, User};
use crate::error::Error;
use crate::object;

/// The magic prefix of Kubernetes protobuf.
const PROTOBUF: &[u8] = b"k8s\0";

/// The audit backend.
pub struct Audit {
    policy: Policy,
    out: Mutex<Box<dyn Write + Send>>,
    pub(crate) webhook: Option<AuditWebhook>,
}

impl Audit {
    /// Audits by a policy; `write` is called once for each line.
    ///
    /// # Errors
    /// The policy is invalid.
    pub fn new(policy: &[u8], out: Box<dyn Write + Send>) -> Result<Audit, String> {
        Ok(Audit { policy: Policy::read(policy)?, out: Mutex::new(out), webhook: None })
    }

    /// Sends the events to a webhook too. The server's `run_audit_webhook` must be polled.
    #[must_use]
    pub fn with_webhook(self, webhook: AuditWebhook) -> Audit {
        Audit { webhook: Some(webhook), ..self }
    }

    /// Starts the event of a request. `real` is the authenticated user, who differs from `authz.user` under
    /// impersonation.
    pub(crate) fn begin(
        self: &Arc<Self>,
        parts: &Parts,
        real: &User,
        authz: &AuthorizerAttributes<'_>,
        version: &str,
    ) -> Option<AuditEvent> {
        let mut audit_event = self.audit_event(parts, real, authz, version)?;
        audit_event.write(Stage::RequestReceived);
        Some(audit_event)
    }

    /// Starts the event of a request that failed authentication; `authz` has a user without name and groups. As
    /// upstream's `WithFailedAuthenticationAudit`, it logs one event, at the stage `ResponseStarted`.
    pub(crate) fn failed_authentication(
        self: &Arc<Self>,
        parts: &Parts,
        authz: &AuthorizerAttributes<'_>,
        version: &str,
        error: &Error,
    ) -> Option<AuditEvent> {
        let mut audit_event = self.audit_event(parts, authz.user, authz, version)?;
        audit_event.authenticated = false;
        audit_event.event["user"] = json!({});
        audit_event.event["responseStatus"] = json!({
            "metadata": {},
            "status": "Failure",
            "message": error.to_string(),
            "reason": error.reason(),
            "code": error.code(),
        });
        Some(audit_event)
    }

    fn audit_event(
        self: &Arc<Self>,
        parts: &Parts,
        real: &User,
        authz: &AuthorizerAttributes<'_>,
        version: &str,
    ) -> Option<AuditEvent> {
        let wanted = self.policy.wanted(authz);
        if wanted.level == Level::None {
            return None;
        }
        let text =
            |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let given = text("audit-id");
        let id = if given.is_empty() || given.len() > 64 { object::uid() } else { given.to_owned() };
        let mut event = json!({
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": wanted.level.name(),
            "auditID": id,
            "stage": "",
            "requestURI": parts.uri.path_and_query().map_or("/", |uri| uri.as_str()),
            "verb": authz.verb,
            "user": real.info(),
        });
        if real != authz.user {
            event["impersonatedUser"] = authz.user.info();
        }
        let remote = parts
            .extensions
            .get::<ConnectInfo<SocketAddr>>()
            .map(|remote| remote.0.ip().to_canonical().to_string());
        event["sourceIPs"] = json!(Vec::from_iter(remote));
        event["userAgent"] = text("user-agent").into();
        if !authz.resource.is_empty() {
            let named = [
                ("resource", authz.resource),
                ("namespace", authz.namespace),
                ("name", authz.name),
                ("apiGroup", authz.group),
                ("apiVersion", version),
                ("subresource", authz.subresource),
            ];
            let named = named.into_iter().filter(|(_, value)| !value.is_empty());
            event["objectRef"] = named.map(|(field, value)| (field.to_owned(), Value::from(value))).collect();
        }
        event["requestReceivedTimestamp"] = now().into();
        Some(AuditEvent {
            audit: self.clone(),
            wanted,
            event,
            authenticated: true,
            allowed: false,
            receipt: None,
        })
    }
}

/// In a blocking mode, waits until the webhook has a request's first event.
///
/// # Errors
/// 500 if it is lost in the strict mode.
pub(crate) async fn confirm(event: &mut Option<AuditEvent>) -> Result<(), Error> {
    let Some(event) = event else { return Ok(()) };
    let mode = event.audit.webhook.as_ref().map_or(WebhookMode::Batch, |webhook| webhook.options.mode);
    if let Some(receipt) = event.receipt.take().filter(|_| mode != WebhookMode::Batch)
        && receipt.await.is_err()
        && mode == WebhookMode::BlockingStrict
    {
        return Err(Error::internal("failed to store audit event"));
    }
    Ok(())
}

fn now() -> String {
    DateTime::<Utc>::from(std::time::SystemTime::now()).to_rfc3339_opts(SecondsFormat::Micros, true)
}

/// The audit event of a request in progress.
pub(crate) struct AuditEvent {
    audit: Arc<Audit>,
    wanted: RequestAuditConfig,
    event: Value,
    authenticated: bool,
    /// The request was authorized, so a later 403 has another cause.
    allowed: bool,
    /// Completes when the webhook has the latest stage.
    receipt: Option<oneshot::Receiver<()>>,
}

impl AuditEvent {
    /// The `Audit-ID`.
    pub(crate) fn id(&self) -> &str {
        self.event["auditID"].as_str().unwrap_or_default()
    }

    /// Records that the request was authorized.
    pub(crate) fn allow(&mut self) {
        self.allowed = true;
    }

    pub(crate) fn wants_request(&self) -> bool {
        self.wanted.level >= Level::Request
    }

    pub(crate) fn wants_response(&self) -> bool {
        self.wanted.level >= Level::RequestResponse
    }

    /// Records the request body.
    pub(crate) fn request(&mut self, body: &Bytes) {
        let object = match body.starts_with(PROTOBUF) {
            true => protobuf::decode(body, Schemas::builtin(), None).ok(),
            false => json::parse(body, &Meter::object()).ok(),
        };
        self.object("requestObject", object);
    }

    /// Records the response body.
    pub(crate) fn response(&mut self, body: &Bytes) {
        let object = match body.starts_with(PROTOBUF) {
            true => protobuf::decode_stored(body, Schemas::builtin()).ok(),
            false => serde_json::from_slice::<Value>(body).ok(),
        };
        self.object("responseObject", object);
    }

    fn object(&mut self, field: &str, object: Option<Value>) {
        let Some(mut object) = object else { return };
        if self.wanted.omit_managed_fields {
            let items = object.get_mut("items").and_then(Value::as_array_mut);
            items.into_iter().flatten().for_each(omit_managed_fields);
            omit_managed_fields(&mut object);
        }
        redact::body(&self.event["objectRef"], &mut object);
        self.event[field] = object;
    }

    /// Logs the stage `ResponseStarted` of a long-running request.
    pub(crate) fn started(&mut self, code: u16) {
        self.answered(code);
        self.write(Stage::ResponseStarted);
    }

    /// Records the status code.
    pub(crate) fn answered(&mut self, code: u16) {
        if !self.authenticated {
            return;
        }
        self.event["responseStatus"] = json!({ "metadata": {}, "code": code });
        let decision = if self.allowed { "allow" } else { "forbid" };
        self.event["annotations"]["authorization.k8s.io/decision"] = decision.into();
    }

    /// Records the annotations of admission plugins. A webhook's patch is part of the request.
    pub(crate) fn annotate(&mut self, annotations: impl IntoIterator<Item = (String, String)>) {
        for (key, value) in annotations {
            if self.wants_request() || !key.starts_with(crate::admission::PATCH_ANNOTATION) {
                self.event["annotations"][key] = value.into();
            }
        }
    }

    fn write(&mut self, stage: Stage) {
        if self.wanted.omit_stages.contains(&stage) {
            return;
        }
        let mut event = self.event.clone();
        event["stage"] = stage.name().into();
        event["stageTimestamp"] = now().into();
        let line = format!("{event}\n");
        if let Err(error) = self.audit.out.lock().write_all(line.as_bytes()) {
            tracing::error!(%error, "failed to write the audit log");
        }
        self.receipt = self.audit.webhook.as_ref().map(|webhook| webhook.enqueue(event));
    }
}

impl Drop for AuditEvent {
    /// Logs the final stage, however the response ends.
    fn drop(&mut self) {
        self.write(match (std::thread::panicking(), self.authenticated) {
            (true, _) => Stage::Panic,
            (false, true) => Stage::ResponseComplete,
            (false, false) => Stage::ResponseStarted,
        });
    }
}

fn omit_managed_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.shift_remove("managedFields");
    }
}
