//! ResourceQuota evaluators: what an object uses, and which quotas count it. Admission and the quota controller
//! both count by this.
//!
//! Each evaluator decodes only the fields that it needs. That is cheaper, and no odd value elsewhere in an object
//! can keep it from being counted.
//!
//! Upstream: `pkg/quota/v1/evaluator/core` and `k8s.io/apiserver/pkg/quota/v1`.

mod extended_resources;
mod persistent_volume_claims;
mod pods;
mod resource_claims;
mod scope;
mod services;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use skiff_apimachinery::quantity::Quantity as Parsed;
use skiff_kube::{Quantity, ResourceList};

pub use self::extended_resources::{ClaimLookups, count_extended_resources};
pub use self::persistent_volume_claims::STORAGE_CLASS_ANNOTATION;
pub use self::scope::{ScopeRequirement, Scopes};

/// Amounts by resource name, in billionths.
pub type Usage = BTreeMap<String, i128>;

/// The amount 1 in a [`Usage`].
pub const ONE: i128 = 1_000_000_000;

/// Core resources that are also counted without the `count/` prefix. So are pods, unless they are terminal.
const LEGACY_COUNTED: [&str; 6] = [
    "configmaps",
    "persistentvolumeclaims",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];

/// Parses quantities; invalid ones are left out.
pub fn parse(list: Option<&ResourceList>) -> Usage {
    let amount = |quantity: &Quantity| Some(quantity.0.parse::<Parsed>().ok()?.nanos());
    list.into_iter()
        .flatten()
        .filter_map(|(name, quantity)| Some((name.clone(), amount(quantity)?)))
        .collect()
}

/// Formats amounts as quantities; bytes get binary suffixes, unless decimal ones are shorter.
pub fn format(usage: &Usage) -> ResourceList {
    let quantity = |name: &str, nanos| {
        let amount = Parsed::from_nanos(nanos);
        let (decimal, binary) = (amount.to_string(), amount.in_binary().to_string());
        let is_bytes = name.ends_with("memory") || name.ends_with("storage") || name.contains("hugepages-");
        Quantity(if is_bytes && binary.len() <= decimal.len() { binary } else { decimal })
    };
    usage.iter().map(|(name, nanos)| (name.clone(), quantity(name, *nanos))).collect()
}

/// An object as a quota sees it.
pub struct Item<'a> {
    group: &'a str,
    plural: &'a str,
    fields: Fields,
}

enum Fields {
    Pod(Box<pods::Pod>),
    Service(services::Service),
    PersistentVolumeClaim(Box<persistent_volume_claims::PersistentVolumeClaim>),
    ResourceClaim(resource_claims::ResourceClaim),
    /// The object is only counted.
    None,
}

impl<'a> Item<'a> {
    /// An object of a resource, with no usage but its count.
    pub fn counted(group: &'a str, plural: &'a str) -> Self {
        Item { group, plural, fields: Fields::None }
    }

    /// Decodes an object of a resource.
    pub fn from_json(group: &'a str, plural: &'a str, json: &[u8]) -> Result<Self, serde_json::Error> {
        Item::decode(group, plural, &mut serde_json::Deserializer::from_slice(json))
    }

    /// The same, for an object that is parsed already.
    pub fn from_value(group: &'a str, plural: &'a str, object: &Value) -> Result<Self, serde_json::Error> {
        Item::decode(group, plural, object)
    }

    fn decode<'de, D: Deserializer<'de>>(
        group: &'a str,
        plural: &'a str,
        object: D,
    ) -> Result<Self, D::Error> {
        let fields = match (group, plural) {
            ("", "pods") => Fields::Pod(Deserialize::deserialize(object)?),
            ("", "services") => Fields::Service(Deserialize::deserialize(object)?),
            ("", "persistentvolumeclaims") => {
                Fields::PersistentVolumeClaim(Deserialize::deserialize(object)?)
            }
            ("resource.k8s.io", "resourceclaims") => Fields::ResourceClaim(Deserialize::deserialize(object)?),
            _ => Fields::None,
        };
        Ok(Item { group, plural, fields })
    }

    /// What it uses at a Unix time.
    pub fn usage(&self, now: i64) -> Usage {
        let mut usage = match &self.fields {
            Fields::Pod(pod) => pod.usage(now),
            Fields::Service(service) => service.usage(),
            Fields::PersistentVolumeClaim(claim) => claim.usage(),
            Fields::ResourceClaim(claim) => claim.usage(),
            Fields::None => Usage::new(),
        };
        let (group, plural) = (self.group, self.plural);
        let separator = if group.is_empty() { "" } else { "." };
        usage.insert(format!("count/{plural}{separator}{group}"), ONE);
        if group.is_empty() && LEGACY_COUNTED.contains(&plural) {
            usage.insert(plural.to_owned(), ONE);
        }
        usage
    }

    /// The Unix time after which a terminating pod stops counting, even if its node never confirms the deletion.
    pub fn released_at(&self) -> Option<i64> {
        match &self.fields {
            Fields::Pod(pod) => pod.released_at(),
            _ => None,
        }
    }

    /// Whether an update to `new` changes its usage, when that ends, or the scopes that it matches.
    pub fn is_changed_by(&self, new: &Item<'_>, now: i64) -> bool {
        let changes_scope = match (&self.fields, &new.fields) {
            (Fields::Pod(old), Fields::Pod(new)) => old.has_deadline() != new.has_deadline(),
            (Fields::PersistentVolumeClaim(old), Fields::PersistentVolumeClaim(new)) => {
                old.volume_attributes_classes() != new.volume_attributes_classes()
            }
            _ => false,
        };
        changes_scope || self.released_at() != new.released_at() || self.usage(now) != new.usage(now)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// 2026-01-01T00:00:00Z.
    const NOW: i64 = 1_767_225_600;

    fn used(group: &str, plural: &str, object: &Value) -> Value {
        json!(format(&Item::from_json(group, plural, object.to_string().as_bytes()).unwrap().usage(NOW)))
    }

    #[test]
    fn objects_use_what_they_request() {
        let container =
            |cpu: &str| json!({ "resources": { "requests": { "cpu": cpu }, "limits": { "cpu": "1" } } });
        let mut pod = json!({ "spec": { "containers": [container("200m"), container("300m")], "initContainers": [container("400m")] } });
        let usage = used("", "pods", &pod);
        assert_eq!(
            (&usage["cpu"], &usage["requests.cpu"], &usage["limits.cpu"]),
            (&json!("500m"), &json!("500m"), &json!("2"))
        );
        assert_eq!((&usage["pods"], &usage["count/pods"]), (&json!("1"), &json!("1")));
        pod["status"]["phase"] = "Succeeded".into();
        assert_eq!(used("", "pods", &pod), json!({ "count/pods": "1" }));
        assert_eq!(used("apps", "deployments", &json!({})), json!({ "count/deployments.apps": "1" }));
    }

    #[test]
    fn a_pod_uses_its_allocated_resources_until_its_grace_period_has_passed() {
        let memory = |amount: &str| json!({ "name": "c", "resources": { "requests": { "memory": amount } } });
        let mut pod = json!({ "spec": { "containers": [memory("1Gi")] } });
        let used = |pod: &Value| used("", "pods", pod)["requests.memory"].clone();
        pod["status"]["containerStatuses"] = json!([memory("2G")]);
        assert_eq!(used(&pod), "2G");
        pod["spec"]["containers"] = json!([memory("8Gi")]);
        assert_eq!(used(&pod), "8Gi");
        pod["status"]["conditions"] = json!([{ "type": "PodResizePending", "reason": "Infeasible" }]);
        assert_eq!(used(&pod), "2G");
        pod["metadata"] =
            json!({ "deletionTimestamp": "2025-12-31T23:58:20Z", "deletionGracePeriodSeconds": 3600 });
        assert_eq!(used(&pod), "2G");
        pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
        assert_eq!(used(&pod), Value::Null);
    }

    #[test]
    fn nulls_and_odd_times_do_not_keep_a_pod_from_being_counted() {
        let time = "9999-12-31T23:59:59Z";
        let pod = json!({
            "metadata": { "deletionTimestamp": time, "deletionGracePeriodSeconds": 1, "managedFields": [{ "time": time }] },
            "spec": { "containers": null, "affinity": null },
            "status": { "conditions": [{ "type": "a", "lastProbeTime": time }] },
        });
        assert_eq!(used("", "pods", &pod), json!({ "count/pods": "1", "pods": "1" }));
    }
}
