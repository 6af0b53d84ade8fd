//! The quota evaluators of [`skiff_kubeapis::quota`], for the JSON values that admission works on.
//!
//! Upstream: `pkg/quota/v1/evaluator/core`.

use serde::Deserialize;
use serde_json::Value;
use skiff_kube::core::{Container, Pod, PodSpec, ResourceQuotaSpec, ResourceRequirements};
use skiff_kube::{Quantity, ResourceList};
pub use skiff_kubeapis::quota::Usage;
use skiff_kubeapis::quota::{self, Item, Scopes};
pub(crate) use skiff_kubeapis::quota::{STORAGE_CLASS_ANNOTATION, ScopeRequirement};

use crate::error::{Error, Result};
use crate::object;
use crate::resource::Resource;

/// Parses a map of quantities; invalid ones are left out.
#[must_use]
pub fn read(amounts: &Value) -> Usage {
    quota::parse(Some(&resource_list(amounts)))
}

/// Formats amounts as a map of quantities.
#[must_use]
pub fn write(usage: &Usage) -> Value {
    quota::format(usage).into_iter().map(|(name, quantity)| (name, quantity.0)).collect()
}

/// An object's usage. One that does not match its schema is only counted.
#[must_use]
pub fn of(resource: &Resource, value: &Value) -> Usage {
    item(resource, value).usage(object::now())
}

/// An object's usage, for admission, which must fail closed.
pub(crate) fn checked_usage(resource: &Resource, value: &Value) -> Result<Usage> {
    match Item::from_value(&resource.group, &resource.plural, value) {
        Ok(item) => Ok(item.usage(object::now())),
        Err(error) => Err(Error::bad_request(format!("failed to evaluate quota usage: {error}"))),
    }
}

/// Whether an object matches the scopes of a quota.
#[must_use]
pub fn concerns(quota: &Value, resource: &Resource, value: &Value) -> bool {
    let scopes = scopes(quota);
    scopes.0.is_empty() || scopes.matches(&item(resource, value))
}

pub(crate) fn item<'a>(resource: &'a Resource, value: &Value) -> Item<'a> {
    let (group, plural) = (&resource.group, &resource.plural);
    Item::from_value(group, plural, value).unwrap_or_else(|_| Item::counted(group, plural))
}

pub(crate) fn scopes(quota: &Value) -> Scopes {
    ResourceQuotaSpec::deserialize(&quota["spec"]).map(|spec| Scopes::of(&spec)).unwrap_or_default()
}

/// The name of a PersistentVolumeClaim's StorageClass; empty for none.
pub(crate) fn storage_class(claim: &Value) -> &str {
    let annotated = claim["metadata"]["annotations"][STORAGE_CLASS_ANNOTATION].as_str();
    annotated.unwrap_or_else(|| object::text(claim, "spec.storageClassName"))
}

/// A map of quantities.
pub(crate) fn resource_list(amounts: &Value) -> ResourceList {
    let quantity = |amount: &Value| match amount {
        Value::String(text) => Some(Quantity(text.clone())),
        Value::Number(number) => Some(Quantity(number.to_string())),
        _ => None,
    };
    let amounts = amounts.as_object().into_iter().flatten();
    amounts.filter_map(|(name, amount)| Some((name.clone(), quantity(amount)?))).collect()
}

fn requirements(resources: &Value) -> ResourceRequirements {
    let (requests, limits) = (resource_list(&resources["requests"]), resource_list(&resources["limits"]));
    ResourceRequirements { requests: Some(requests), limits: Some(limits), ..ResourceRequirements::default() }
}

/// A pod with only the fields that determine requests, limits and QoS class.
pub(crate) fn pod_resources(pod: &Value) -> Pod {
    let spec = &pod["spec"];
    let container = |container: &Value| Container {
        name: object::text(container, "name").to_owned(),
        restart_policy: container["restartPolicy"].as_str().map(str::to_owned),
        resources: Some(requirements(&container["resources"])),
        ..Container::default()
    };
    let containers = |list: &Value| list.as_array().into_iter().flatten().map(container).collect();
    let spec = PodSpec {
        containers: containers(&spec["containers"]),
        init_containers: Some(containers(&spec["initContainers"])),
        overhead: Some(resource_list(&spec["overhead"])),
        resources: Some(requirements(&spec["resources"])),
        ..PodSpec::default()
    };
    Pod { spec: Some(spec), ..Pod::default() }
}

/// Whether a name is that of an extended resource, such as `example.com/gpu`.
pub(crate) fn is_extended_resource(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/") && !name.starts_with("requests.")
}
