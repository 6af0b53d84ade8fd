//! Parses the webhooks of a Mutating- or ValidatingWebhookConfiguration.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/webhook/accessors.go`.

use std::time::Duration;

use serde_json::Value as Json;

use super::response::{V1, V1BETA1};
use crate::admission::cel::{MatchConditions, NAMES};
use crate::admission::match_resources::MatchResources;
use crate::auth::kubeconfig::WebhookUsers;
use crate::client_config::WebhookClientConfig;
use crate::error::Error;
use crate::object;

/// One webhook of a configuration.
#[derive(Debug)]
pub(super) struct Webhook {
    pub(super) name: String,
    /// The name of its configuration.
    pub(super) configuration: String,
    /// Unique among all configurations.
    pub(super) id: String,
    /// The apiVersion of its AdmissionReviews.
    pub(super) review_version: &'static str,
    /// `reinvocationPolicy: IfNeeded`.
    pub(super) is_reinvocable: bool,
    pub(super) endpoint: WebhookClientConfig,
    pub(super) match_resources: MatchResources,
    pub(super) conditions: MatchConditions,
    pub(super) timeout: Duration,
    /// `failurePolicy: Ignore`.
    pub(super) ignores_failures: bool,
    /// `sideEffects` is `None` or `NoneOnDryRun`.
    pub(super) may_run_dry: bool,
}

/// The reasons of a denial that are passed on, since clients act on them.
const REASONS: [&str; 12] = [
    "AlreadyExists",
    "BadRequest",
    "Conflict",
    "Forbidden",
    "Gone",
    "InternalError",
    "Invalid",
    "NotFound",
    "ServiceUnavailable",
    "Timeout",
    "TooManyRequests",
    "Unauthorized",
];
/// Upstream's default.
const TIMEOUT: i64 = 10;

impl Webhook {
    /// The webhooks of a configuration.
    pub(super) fn read_all(configuration: &Json, users: &WebhookUsers) -> Vec<Webhook> {
        let name = object::text(configuration, "metadata.name");
        let webhooks = configuration["webhooks"].as_array().into_iter().flatten().enumerate();
        webhooks.map(|(index, webhook)| Webhook::read(webhook, name, index, users)).collect()
    }

    fn read(webhook: &Json, configuration: &str, index: usize, users: &WebhookUsers) -> Webhook {
        let mut endpoint = WebhookClientConfig::read(&webhook["clientConfig"]);
        endpoint.credentials = endpoint.authority().and_then(|authority| users.of(&authority));
        let mut versions = webhook["admissionReviewVersions"].as_array().into_iter().flatten();
        let version = versions.find(|version| *version == "v1" || *version == "v1beta1");
        let seconds = webhook["timeoutSeconds"].as_i64().unwrap_or(TIMEOUT).clamp(1, 30);
        Webhook {
            name: object::text(webhook, "name").to_owned(),
            configuration: configuration.to_owned(),
            id: format!("webhook/{configuration}/{index}"),
            review_version: if version.is_some_and(|version| version == "v1beta1") { V1BETA1 } else { V1 },
            is_reinvocable: webhook["reinvocationPolicy"] == "IfNeeded",
            endpoint,
            match_resources: MatchResources::read(webhook, false),
            // A condition that does not compile was rejected on write; without it the webhook is called.
            conditions: MatchConditions::read(&webhook["matchConditions"], "matchConditions", &NAMES).0,
            timeout: Duration::from_secs(seconds.unsigned_abs()),
            ignores_failures: webhook["failurePolicy"] == "Ignore",
            may_run_dry: matches!(object::text(webhook, "sideEffects"), "None" | "NoneOnDryRun"),
        }
    }

    /// The error for a denial.
    pub(super) fn refusal(&self, status: &Json) -> Error {
        let denied = format!("admission webhook {:?} denied the request", self.name);
        let message = match (object::text(status, "message"), object::text(status, "reason")) {
            ("", "") => format!("{denied} without explanation"),
            ("", reason) => format!("{denied}: {reason}"),
            (message, _) => format!("{denied}: {message}"),
        };
        let code = status["code"].as_u64().and_then(|code| u16::try_from(code).ok());
        let code = code.filter(|code| (400..600).contains(code)).unwrap_or(400);
        let reason = match code {
            401 => "Unauthorized",
            403 => "Forbidden",
            404 => "NotFound",
            409 => "Conflict",
            422 => "Invalid",
            _ => "BadRequest",
        };
        Error::new(
            code,
            REASONS.into_iter().find(|known| status["reason"] == *known).unwrap_or(reason),
            message,
        )
    }
}
