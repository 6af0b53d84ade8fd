//! The audit annotations that say which webhook has changed an object, and which has failed open.
//!
//! Upstream: `webhookAnnotator` in `k8s.io/apiserver/pkg/admission/plugin/webhook/mutating`.

use serde_json::{Value as Json, json};

use super::config::Webhook;
use crate::admission::annotations::{PATCH_ANNOTATION, annotate};
use crate::admission::reinvocation;

/// A longer patch is not recorded.
const MAX_PATCH_BYTES: usize = 64 << 10;

/// One call of a webhook.
#[derive(Clone, Copy)]
pub(super) struct Invocation<'a> {
    pub(super) webhook: &'a Webhook,
    /// Among all mutating webhooks, or among the validating ones that match.
    pub(super) index: usize,
}

impl Invocation<'_> {
    fn key(self, prefix: &str) -> String {
        format!("{prefix}round_{}_index_{}", u8::from(reinvocation::is_second_round()), self.index)
    }

    pub(super) fn annotate_failed_open(self, mutates: bool) {
        let phase = if mutates { "mutation" } else { "validating" };
        annotate(self.key(&format!("failed-open.{phase}.webhook.admission.k8s.io/")), &self.webhook.name);
    }

    pub(super) fn annotate_mutation(self, mutated: bool) {
        let Webhook { configuration, name, .. } = self.webhook;
        let value = json!({ "configuration": configuration, "webhook": name, "mutated": mutated });
        annotate(self.key("mutation.webhook.admission.k8s.io/"), value.to_string());
    }

    pub(super) fn annotate_patch(self, patch: Json) {
        let Webhook { configuration, name, .. } = self.webhook;
        let mut value = json!({ "configuration": configuration, "webhook": name, "patch": null, "patchType": "JSONPatch" });
        value["patch"] = patch;
        let value = value.to_string();
        if value.len() <= MAX_PATCH_BYTES {
            annotate(self.key(PATCH_ANNOTATION), value);
        }
    }
}
