//! The devices of a ResourceClaim also count as their class's extended resource, unless a pod's request has counted
//! them already.
//!
//! Upstream: `addExtendedResourceQuota` in `pkg/quota/v1/evaluator/core/resource_claims.go`.

use serde_json::Value;

use super::resource_claims::{DEVICES_SUFFIX, IMPLICIT_PREFIX};
use super::{Item, Usage};

/// On the claim that the scheduler creates for a pod's extended resources.
const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// The objects that a claim's usage depends on.
pub trait ClaimLookups {
    /// A DeviceClass.
    fn class(&self, name: &str) -> Option<Value>;

    /// A pod of the claim's namespace.
    fn pod(&self, name: &str) -> Option<Value>;

    /// The ResourceClaims whose controller has this UID.
    fn claims_of(&self, uid: &str) -> Vec<Value>;
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn is_generated(claim: &Value) -> bool {
    claim["metadata"]["annotations"][ANNOTATION] == "true"
}

/// The pod whose requests a claim stands for. Anyone can write the annotation, so a pod covers one claim only: that
/// which its status names, and until then its oldest.
fn covering_pod(claim: &Value, lookups: &impl ClaimLookups) -> Option<Value> {
    let metadata = &claim["metadata"];
    let owner = metadata["ownerReferences"].as_array()?.iter().find(|owner| owner["controller"] == true)?;
    if !is_generated(claim) || owner["kind"] != "Pod" {
        return None;
    }
    let pod = lookups.pod(text(&owner["name"])).filter(|pod| pod["metadata"]["uid"] == owner["uid"])?;
    let is_covered = match pod["status"]["extendedResourceClaimStatus"]["resourceClaimName"].as_str() {
        Some(name) => metadata["name"] == name,
        None => {
            let all = lookups.claims_of(text(&owner["uid"]));
            let generated = all.iter().filter(|other| is_generated(other)).map(|other| &other["metadata"]);
            let ages = generated.map(|other| (text(&other["creationTimestamp"]), text(&other["name"])));
            ages.min().is_none_or(|(_, name)| metadata["name"] == name)
        }
    };
    is_covered.then_some(pod)
}

/// Completes the [`Item::usage`] of a ResourceClaim at a Unix time.
pub fn count_extended_resources(claim: &Value, usage: &mut Usage, lookups: &impl ClaimLookups, now: i64) {
    let mut extended = Usage::new();
    for (name, amount) in usage.iter() {
        let Some(class) = name.strip_suffix(DEVICES_SUFFIX) else { continue };
        let found = lookups.class(class);
        let explicit = found.as_ref().and_then(|found| found["spec"]["extendedResourceName"].as_str());
        let explicit = explicit.map(|resource| format!("requests.{resource}"));
        for name in explicit.into_iter().chain([format!("{IMPLICIT_PREFIX}{class}")]) {
            let sum = extended.entry(name).or_default();
            *sum = sum.saturating_add(*amount);
        }
    }
    let pod = covering_pod(claim, lookups).and_then(|pod| Item::from_value("", "pods", &pod).ok());
    let covered = pod.map(|pod| pod.usage(now)).unwrap_or_default();
    for (name, amount) in extended {
        let left = amount.saturating_sub(covered.get(&name).copied().unwrap_or(0));
        usage.insert(name, left.max(0));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::ONE;
    use super::*;

    const GPU: &str = "example.com/gpu";

    /// The status of the pod, which requests 2 of its own, and its stored claims.
    struct Namespace(Value, Vec<Value>);

    impl ClaimLookups for Namespace {
        fn class(&self, _: &str) -> Option<Value> {
            Some(json!({ "spec": { "extendedResourceName": GPU } }))
        }

        fn pod(&self, _: &str) -> Option<Value> {
            let containers = json!([{ "resources": { "requests": { GPU: "2" } } }]);
            Some(
                json!({ "metadata": { "uid": "p" }, "spec": { "containers": containers }, "status": self.0 }),
            )
        }

        fn claims_of(&self, _: &str) -> Vec<Value> {
            self.1.clone()
        }
    }

    /// Of 3 devices.
    fn claim(name: &str, owner: &str) -> Value {
        let owners = json!([{ "kind": "Pod", "name": "p", "uid": owner, "controller": true }]);
        let requests = json!([{ "exactly": { "deviceClassName": "gpu", "count": 3 } }]);
        json!({
            "metadata": { "name": name, "annotations": { ANNOTATION: "true" }, "ownerReferences": owners },
            "spec": { "devices": { "requests": requests } },
        })
    }

    #[test]
    fn a_pod_covers_what_it_requests_of_one_claim() {
        let naming = |name: &str| json!({ "extendedResourceClaimStatus": { "resourceClaimName": name } });
        for (owner, namespace, expected) in [
            ("p", Namespace(json!({}), Vec::new()), 1),
            ("p", Namespace(json!({}), vec![claim("a", "p")]), 1),
            ("p", Namespace(naming("a"), vec![claim("0", "p")]), 1),
            ("p", Namespace(json!({}), vec![claim("z", "p")]), 3),
            ("p", Namespace(naming("z"), Vec::new()), 3),
            ("another", Namespace(json!({}), Vec::new()), 3),
        ] {
            let claim = claim("a", owner);
            let mut usage = Item::from_value("resource.k8s.io", "resourceclaims", &claim).unwrap().usage(0);
            count_extended_resources(&claim, &mut usage, &namespace, 0);
            assert_eq!(usage["requests.example.com/gpu"], expected * ONE);
            assert_eq!(usage["gpu.deviceclass.resource.k8s.io/devices"], 3 * ONE);
        }
    }
}
