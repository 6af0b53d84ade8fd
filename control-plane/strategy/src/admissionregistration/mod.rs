//! The API group `admissionregistration`: webhook configurations, admission policies and their bindings.
//!
//! Upstream: `pkg/apis/admissionregistration` and `pkg/registry/admissionregistration`.

mod binding;
mod client_config;
mod expressions;
mod match_resources;
mod mutating_policy;
#[cfg(test)]
mod tests;
mod validating_policy;
mod webhook;

pub(crate) use client_config::{validate_webhook_service, validate_webhook_url};
use skiff_kube::api::admissionregistration::v1 as api;
use skiff_kube::meta::ObjectMeta;

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[
    kind::<api::MutatingAdmissionPolicy>(),
    kind::<api::MutatingAdmissionPolicyBinding>(),
    kind::<api::MutatingWebhookConfiguration>(),
    kind::<api::ValidatingAdmissionPolicy>(),
    kind::<api::ValidatingAdmissionPolicyBinding>(),
    kind::<api::ValidatingWebhookConfiguration>(),
];

const FAILURE_POLICIES: &[&str] = &["Fail", "Ignore"];
const MATCH_POLICIES: &[&str] = &["Equivalent", "Exact"];
const REINVOCATION_POLICIES: &[&str] = &["IfNeeded", "Never"];

/// Sets a field that is a pointer upstream, so that an empty string stays.
fn default_to(field: &mut Option<String>, value: &str) {
    field.get_or_insert_with(|| value.to_owned());
}

fn static_suffix_warnings(metadata: &ObjectMeta) -> Vec<String> {
    const SUFFIX: &str = ".static.k8s.io";
    let warning = || {
        format!(
            "metadata.name: names ending with {SUFFIX:?} are reserved for static manifest-based configurations and \
             cannot be managed via the API"
        )
    };
    metadata.name.text().ends_with(SUFFIX).then(warning).into_iter().collect()
}
