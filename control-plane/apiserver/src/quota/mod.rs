//! What objects use of a namespace's quota; admission and the quota controller both count by this.
//!
//! Upstream: `pkg/quota/v1/evaluator/core`.

mod pods;
mod scope;

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_schema::Quantity;

pub use self::pods::released_at;
pub(crate) use self::pods::{is_extended_resource, pod_resources, resource_list};
pub(crate) use self::scope::ScopeRequirement;
pub use self::scope::volume_attributes_classes;
use crate::object;
use crate::resource::Resource;

/// Amounts by name, in billionths.
pub type Usage = BTreeMap<String, i128>;

const ONE: i128 = 1_000_000_000;

/// The devices that a request for all of a class counts as: the most that a claim can be allocated.
const ALL_DEVICES: i128 = 32;
/// How claims named their class before they had a field for it; it still takes precedence.
pub(crate) const STORAGE_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// Resources that quotas also count by their plain names; so are pods, while they are not terminal.
const PLAIN: [&str; 6] = [
    "configmaps",
    "persistentvolumeclaims",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Reads a map of quantities. What is none is left out.
#[must_use]
pub fn read(amounts: &Value) -> Usage {
    let amounts = amounts.as_object().into_iter().flatten();
    let amount = |value: &Value| {
        value.as_str().map_or_else(|| value.to_string(), str::to_owned).parse::<Quantity>().ok()
    };
    amounts.filter_map(|(name, value)| Some((name.clone(), amount(value)?.nanos()))).collect()
}

/// Writes amounts as objects hold them; bytes with binary suffixes, unless decimal ones are shorter.
#[must_use]
pub fn write(usage: &Usage) -> Value {
    let text = |name: &str, nanos| {
        let amount = Quantity::from_nanos(nanos);
        let (decimal, binary) = (amount.to_string(), amount.in_binary().to_string());
        let is_bytes = name.ends_with("memory") || name.ends_with("storage") || name.contains("hugepages-");
        if is_bytes && binary.len() <= decimal.len() { binary } else { decimal }
    };
    Value::Object(usage.iter().map(|(name, nanos)| (name.clone(), text(name, *nanos).into())).collect())
}

/// What an object uses.
#[must_use]
pub fn of(resource: &Resource, value: &Value) -> Usage {
    let mut usage = match resource.builtin() {
        "Pod" => pods::usage(value),
        "Service" => service_usage(&value["spec"]),
        "PersistentVolumeClaim" => claim_usage(value),
        "ResourceClaim" => device_usage(&value["spec"]),
        _ => Usage::new(),
    };
    usage.insert(format!("count/{}", resource.qualified()), ONE);
    if resource.group.is_empty() && PLAIN.contains(&resource.plural.as_str()) {
        usage.insert(resource.plural.clone(), ONE);
    }
    usage
}

fn service_usage(spec: &Value) -> Usage {
    let (mut usage, kind) = (Usage::new(), object::text(spec, "type"));
    if matches!(kind, "NodePort" | "LoadBalancer") {
        // A load balancer may do without node ports, but for those that are asked for by number.
        let all = kind == "NodePort" || spec["allocateLoadBalancerNodePorts"] != false;
        let ports = items(&spec["ports"])
            .filter(|port| all || port["nodePort"].as_u64().is_some_and(|port| port > 0));
        usage.insert("services.nodeports".to_owned(), ports.count() as i128 * ONE);
    }
    if kind == "LoadBalancer" {
        usage.insert("services.loadbalancers".to_owned(), ONE);
    }
    usage
}

/// The name of a PersistentVolumeClaim's class; empty for none.
pub(crate) fn storage_class(claim: &Value) -> &str {
    let annotated = claim["metadata"]["annotations"][STORAGE_CLASS_ANNOTATION].as_str();
    annotated.unwrap_or_else(|| object::text(claim, "spec.storageClassName"))
}

fn claim_usage(claim: &Value) -> Usage {
    let storage = |amounts: &Value| read(amounts).remove("storage");
    // A claim that was shrunk after a failed expansion still holds what was allocated.
    let size =
        storage(&claim["spec"]["resources"]["requests"]).max(storage(&claim["status"]["allocatedResources"]));
    let whole_bytes = size.map(|nanos| nanos.saturating_add(ONE - 1) / ONE * ONE);
    let mut usage = Usage::from_iter(whole_bytes.map(|size| ("requests.storage".to_owned(), size)));
    let class = storage_class(claim);
    if !class.is_empty() {
        let prefix = format!("{class}.storageclass.storage.k8s.io");
        usage.extend(whole_bytes.map(|size| (format!("{prefix}/requests.storage"), size)));
        usage.insert(format!("{prefix}/persistentvolumeclaims"), ONE);
    }
    usage
}

/// The devices of a ResourceClaim by class. Of a request with alternatives, each class counts with its largest.
fn device_usage(spec: &Value) -> Usage {
    let mut usage = Usage::new();
    for request in items(&spec["devices"]["requests"]) {
        let mut largest: BTreeMap<&str, i128> = BTreeMap::new();
        for option in items(&request["firstAvailable"]).chain(request.get("exactly")) {
            let count = match object::text(option, "allocationMode") {
                "All" => ALL_DEVICES,
                _ => option["count"].as_i64().unwrap_or(1).max(1).into(),
            };
            let known = largest.entry(object::text(option, "deviceClassName")).or_default();
            *known = count.max(*known);
        }
        for (class, count) in largest {
            for name in [
                format!("{class}.deviceclass.resource.k8s.io/devices"),
                format!("requests.deviceclass.resource.kubernetes.io/{class}"),
            ] {
                let sum = usage.entry(name).or_default();
                *sum = sum.saturating_add(count * ONE);
            }
        }
    }
    usage
}

/// Whether an object is within the scopes of a quota.
#[must_use]
pub fn concerns(quota: &Value, resource: &Resource, value: &Value) -> bool {
    ScopeRequirement::all_of(quota).iter().all(|scope| scope.matches(resource, value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resource::Registry;

    #[test]
    fn objects_use_what_they_ask_for() {
        let registry = Registry::builtin();
        let pods = registry.get("", "v1", "pods").unwrap();
        let container =
            |cpu: &str| json!({ "resources": { "requests": { "cpu": cpu }, "limits": { "cpu": "1" } } });
        let mut pod = json!({ "spec": { "containers": [container("200m"), container("300m")], "initContainers": [container("400m")] } });
        let used = write(&of(pods, &pod));
        assert_eq!(
            (&used["cpu"], &used["requests.cpu"], &used["limits.cpu"]),
            (&json!("500m"), &json!("500m"), &json!("2"))
        );
        assert_eq!((&used["pods"], &used["count/pods"]), (&json!("1"), &json!("1")));
        pod["status"]["phase"] = "Succeeded".into();
        assert_eq!(write(&of(pods, &pod)), json!({ "count/pods": "1" }));
        let deployments = registry.get("apps", "v1", "deployments").unwrap();
        assert_eq!(write(&of(deployments, &json!({}))), json!({ "count/deployments.apps": "1" }));
    }

    #[test]
    fn a_pod_uses_what_it_still_holds_until_its_grace_period_is_long_over() {
        let pods = Registry::builtin().get("", "v1", "pods").unwrap().clone();
        let memory = |amount: &str| json!({ "name": "c", "resources": { "requests": { "memory": amount } } });
        let mut pod = json!({ "spec": { "containers": [memory("1Gi")] } });
        let used = |pod: &Value| write(&of(&pods, pod))["requests.memory"].clone();
        pod["status"]["containerStatuses"] = json!([memory("2G")]);
        assert_eq!(used(&pod), "2G");
        pod["spec"]["containers"] = json!([memory("8Gi")]);
        assert_eq!(used(&pod), "8Gi");
        pod["status"]["conditions"] = json!([{ "type": "PodResizePending", "reason": "Infeasible" }]);
        assert_eq!(used(&pod), "2G");
        pod["metadata"] = json!({ "deletionTimestamp": object::timestamp(object::now() - 100), "deletionGracePeriodSeconds": 3600 });
        assert_eq!(used(&pod), "2G");
        pod["metadata"]["deletionGracePeriodSeconds"] = 30.into();
        assert_eq!(used(&pod), Value::Null);
    }
}
