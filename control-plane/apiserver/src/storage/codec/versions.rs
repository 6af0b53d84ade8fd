//! The versions in which Kubernetes releases have stored built-in kinds, and their conversions.
//!
//! Upstream: `conversion.go` of each version in `pkg/apis`.

use serde_json::{Value, json};
use skiff_schema::Gvk;
use skiff_strategy::core::service::IpFamily;

use super::{crd, ingress, items, nest, put, take};
use crate::resource::strategy;

const FLOW_CONTROL: &str = "flowcontrol.apiserver.k8s.io";
const ZONE: &str = "topology.kubernetes.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Whether a version's protobuf messages have the field numbers and types of `v1`.
pub(super) fn has_v1_wire_format(gvk: &Gvk) -> bool {
    match (gvk.group.as_str(), gvk.version.as_str()) {
        (FLOW_CONTROL, "v1beta1" | "v1beta2" | "v1beta3")
        | ("admissionregistration.k8s.io" | "storage.k8s.io", "v1alpha1" | "v1beta1")
        | (
            "apiregistration.k8s.io"
            | "batch"
            | "certificates.k8s.io"
            | "coordination.k8s.io"
            | "discovery.k8s.io"
            | "node.k8s.io"
            | "policy"
            | "rbac.authorization.k8s.io"
            | "scheduling.k8s.io",
            "v1beta1",
        ) => true,
        ("networking.k8s.io", "v1beta1") => gvk.kind != "Ingress",
        _ => false,
    }
}

/// The conversion from a version to today's storage version; `None` if there is none.
pub(super) fn conversion(gvk: &Gvk) -> Option<fn(&mut Value)> {
    Some(match (gvk.group.as_str(), gvk.version.as_str(), gvk.kind.as_str()) {
        ("apiextensions.k8s.io", "v1beta1", _) => crd::from_v1beta1,
        ("autoscaling", "v1", _) => strategy::SCALER_V1.conversion?.to_stored,
        ("discovery.k8s.io", "v1beta1", _) => endpoint_slice,
        ("policy", "v1beta1", _) => pod_disruption_budget,
        ("resource.k8s.io", "v1beta1", _) => devices,
        ("resource.k8s.io", "v1beta2", _) => |_| (),
        (FLOW_CONTROL, "v1beta1" | "v1beta2" | "v1beta3", "PriorityLevelConfiguration") => priority_level,
        ("admissionregistration.k8s.io", "v1beta1", kind) if kind.ends_with("WebhookConfiguration") => {
            webhooks
        }
        _ if ingress::is_v1beta1(gvk) => ingress::from_v1beta1,
        _ if has_v1_wire_format(gvk) => |_| (),
        _ => return None,
    })
}

/// The defaults of `v1beta1` that `v1` does not share. A webhook that is older than a field lacks it.
fn webhooks(configuration: &mut Value) {
    for webhook in items(configuration, "/webhooks") {
        for (field, default) in [
            ("failurePolicy", json!("Ignore")),
            ("matchPolicy", json!("Exact")),
            ("sideEffects", json!("Unknown")),
            ("timeoutSeconds", json!(30)),
            ("admissionReviewVersions", json!(["v1beta1"])),
        ] {
            if webhook[field].is_null() {
                put(webhook, field, default);
            }
        }
    }
}

/// Before `v1`, zero shares stood for the default unless an annotation said otherwise.
fn priority_level(level: &mut Value) {
    const SHARES: &str = "nominalConcurrencyShares";
    const PRESERVE_ZERO: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";
    let is_zero =
        level.pointer_mut("/metadata/annotations").and_then(|all| take(all, PRESERVE_ZERO)).is_some();
    let Some(limited) = level.pointer_mut("/spec/limited") else { return };
    let shares = take(limited, SHARES).or_else(|| take(limited, "assuredConcurrencyShares"));
    if let Some(shares) = shares.filter(|shares| *shares != 0).or(is_zero.then(|| 0.into())) {
        put(limited, SHARES, shares);
    }
}

/// An empty selector selected no pod in `v1beta1`, and selects all in `v1`. Each version says the other with a label
/// that no pod has.
fn pod_disruption_budget(budget: &mut Value) {
    let Some(selector) = budget.pointer_mut("/spec/selector") else { return };
    let label = |operator: &str| {
        let key = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";
        json!({ "matchExpressions": [{ "key": key, "operator": operator }] })
    };
    if *selector == json!({}) {
        *selector = label("Exists");
    } else if *selector == label("DoesNotExist") {
        *selector = json!({});
    }
}

/// The zone was an entry of the topology.
fn endpoint_slice(slice: &mut Value) {
    for endpoint in items(slice, "/endpoints") {
        // `hints` had the field number that `zone` has now. The controller sets them again.
        take(endpoint, "zone");
        let topology = take(endpoint, "deprecatedTopology").or_else(|| take(endpoint, "topology"));
        let Some(mut topology) = topology else { continue };
        if let Some(zone) = take(&mut topology, ZONE) {
            put(endpoint, "zone", zone);
        }
        if topology[HOSTNAME] == endpoint["nodeName"] {
            take(&mut topology, HOSTNAME);
        }
        put(endpoint, "deprecatedTopology", topology);
    }
}

/// `resource.k8s.io/v1beta1` has a device's fields in `basic`, and those of `exactly` in the request itself.
fn devices(object: &mut Value) {
    for device in items(object, "/spec/devices") {
        if let Some(Value::Object(basic)) = take(device, "basic") {
            basic.into_iter().for_each(|(name, value)| put(device, &name, value));
        }
    }
    let exactly =
        ["deviceClassName", "selectors", "allocationMode", "count", "adminAccess", "tolerations", "capacity"];
    for requests in ["/spec/devices/requests", "/spec/spec/devices/requests"] {
        for request in items(object, requests).filter(|request| request["firstAvailable"].is_null()) {
            nest(request, "exactly", &exactly.map(|name| (name, name)));
        }
    }
}

/// Completes a Service from before dual-stack, and drops the policy that upstream stores for an ExternalName.
/// Upstream: `defaultOnReadService`.
pub(super) fn default_service_on_read(service: &mut Value) {
    let Some(spec) = service.get_mut("spec") else { return };
    if spec["type"] == "ExternalName" {
        take(spec, "internalTrafficPolicy");
        return;
    }
    let Some(address) = spec["clusterIP"].as_str().filter(|address| !address.is_empty()) else { return };
    let family = address.parse().ok().map(IpFamily::of);
    if spec["clusterIPs"].is_null() {
        put(spec, "clusterIPs", json!([spec["clusterIP"]]));
    }
    // A headless Service gets the cluster's families at its next write.
    if let Some(family) = family.filter(|_| spec["ipFamilies"].is_null()) {
        put(spec, "ipFamilies", json!([family.name()]));
        put(spec, "ipFamilyPolicy", "SingleStack");
    }
}
