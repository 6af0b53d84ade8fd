//! The defaults of less common kinds, and those derived from other fields.

use serde_json::{Map, Value, json};

use super::{Default, fill, put};

const WEBHOOKS: &[Default] = &[
    ("webhooks[].failurePolicy", "\"Fail\""),
    ("webhooks[].matchPolicy", "\"Equivalent\""),
    ("webhooks[].namespaceSelector", "{}"),
    ("webhooks[].objectSelector", "{}"),
    ("webhooks[].timeoutSeconds", "10"),
    ("webhooks[].rules[].scope", "\"*\""),
    ("webhooks[].clientConfig.service.port", "443"),
];
const POLICY: &[Default] = &[
    ("spec.failurePolicy", "\"Fail\""),
    ("spec.matchConstraints.matchPolicy", "\"Equivalent\""),
    ("spec.matchConstraints.namespaceSelector", "{}"),
    ("spec.matchConstraints.objectSelector", "{}"),
    ("spec.matchConstraints.resourceRules[].scope", "\"*\""),
    ("spec.matchConstraints.excludeResourceRules[].scope", "\"*\""),
];
const POLICY_BINDING: &[Default] = &[
    ("spec.matchResources.matchPolicy", "\"Equivalent\""),
    ("spec.matchResources.namespaceSelector", "{}"),
    ("spec.matchResources.objectSelector", "{}"),
    ("spec.matchResources.resourceRules[].scope", "\"*\""),
    ("spec.matchResources.excludeResourceRules[].scope", "\"*\""),
];
const CSI_DRIVER: &[Default] = &[
    ("spec!attachRequired", "true"),
    ("spec.podInfoOnMount", "false"),
    ("spec.storageCapacity", "false"),
    ("spec.fsGroupPolicy", "\"ReadWriteOnceWithFSType\""),
    ("spec.volumeLifecycleModes", "[\"Persistent\"]"),
    ("spec.requiresRepublish", "false"),
    ("spec.seLinuxMount", "false"),
];

/// The defaults of a kind.
pub(super) fn of(kind: &str) -> &'static [Default] {
    match kind {
        "Pod" => &[("spec.enableServiceLinks", "true")],
        "CSIDriver" => CSI_DRIVER,
        "IngressClass" => &[("spec.parameters.scope", "\"Cluster\"")],
        "NetworkPolicy" => {
            &[("spec.ingress[].ports[].protocol", "\"TCP\""), ("spec.egress[].ports[].protocol", "\"TCP\"")]
        }
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => WEBHOOKS,
        "MutatingAdmissionPolicy" | "ValidatingAdmissionPolicy" => POLICY,
        "MutatingAdmissionPolicyBinding" | "ValidatingAdmissionPolicyBinding" => POLICY_BINDING,
        _ => &[],
    }
}

/// Sets the defaults that depend on other fields.
pub(super) fn set_defaults(kind: &str, object: &mut Value) {
    match kind {
        "LimitRange" => default_limits(object),
        "NetworkPolicy" => default_policy(&mut object["spec"]),
        "MutatingWebhookConfiguration" => fill(object, &[("webhooks[].reinvocationPolicy", "\"Never\"")]),
        _ => {}
    }
}

/// A LimitRange's container defaults derive from its bounds.
fn default_limits(range: &mut Value) {
    for limit in range["spec"]["limits"].as_array_mut().into_iter().flatten() {
        if limit["type"] != "Container" {
            continue;
        }
        for (from, to) in [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")] {
            let Some(amounts) = limit[from].as_object().cloned() else { continue };
            put(limit, to, Map::new().into());
            amounts.into_iter().for_each(|(name, amount)| put(&mut limit[to], &name, amount));
        }
    }
}

/// `policyTypes` defaults to Ingress, plus Egress if there are egress rules.
fn default_policy(spec: &mut Value) {
    if spec["policyTypes"].as_array().is_some_and(|types| !types.is_empty()) || !spec.is_object() {
        return;
    }
    let goes_out = spec["egress"].as_array().is_some_and(|rules| !rules.is_empty());
    spec["policyTypes"] = if goes_out { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) };
}
