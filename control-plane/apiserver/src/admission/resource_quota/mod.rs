//! The plugin `ResourceQuota`: rejects creates and updates that exceed a namespace's quotas. Usage
//! is charged to their status before the object is written, so that concurrent requests cannot
//! exceed one together; the quota controller releases charges for failed writes.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/resourcequota`.

mod devices;
mod limited;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use skiff_kubeapis::quota::count_extended_resources;
use tokio::sync::OwnedMutexGuard;

use self::devices::Lookups;
pub(super) use self::limited::ResourceQuotaConfig;
use super::attributes::{forbidden, items};
use super::{AdmissionPlugin, Attributes, Operation};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::quota::{self, Usage};
use crate::request::Target;
use crate::resource::{Registry, Resource, SubresourceKind};

/// How long a request waits for the ones before it in its namespace.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps namespaces within their quotas.
pub struct ResourceQuota {
    quotas: Arc<Resource>,
    /// DeviceClasses and pods, if both are served.
    devices: Option<(Arc<Resource>, Arc<Resource>)>,
    config: ResourceQuotaConfig,
    /// Serializes a namespace's requests, so that they do not conflict on its quotas until retries run out.
    turns: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

/// What a request adds to the usage of one quota.
struct Charge {
    quota: Target,
    amounts: Usage,
}

impl ResourceQuota {
    /// Creates the plugin.
    ///
    /// # Errors
    /// The registry has no ResourceQuotas.
    pub fn new(registry: &Registry) -> Result<ResourceQuota> {
        let quotas = registry.get("", "v1", "resourcequotas").cloned().ok_or_else(Error::unknown_resource)?;
        let classes = registry.get("resource.k8s.io", "v1", "deviceclasses").cloned();
        let devices = classes.zip(registry.get("", "v1", "pods").cloned());
        Ok(ResourceQuota { quotas, devices, config: ResourceQuotaConfig::default(), turns: Mutex::default() })
    }

    /// With resources that need a quota.
    pub(super) fn with(self, config: ResourceQuotaConfig) -> ResourceQuota {
        ResourceQuota { config, ..self }
    }

    async fn turn(&self, namespace: &str) -> Result<OwnedMutexGuard<()>> {
        let queue = {
            let mut turns = self.turns.lock();
            turns.retain(|_, queue| queue.strong_count() > 0);
            let queue = turns.get(namespace).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(namespace.to_owned(), Arc::downgrade(&queue));
            queue
        };
        let turn = tokio::time::timeout(TIMEOUT, queue.lock_owned()).await;
        turn.map_err(|_| Error::internal("resource quota evaluation timed out"))
    }

    /// What a write adds to each quota, or why none can be charged for it. `lookups` is for a ResourceClaim.
    fn charges(
        &self,
        attributes: Attributes<'_>,
        object: &Value,
        quotas: &[Value],
        lookups: Option<&Lookups>,
    ) -> Result<Vec<Charge>> {
        let (target, resource) = (attributes.target, &attributes.target.resource);
        let complete = |value: &Value, mut usage: Usage| {
            if let Some(lookups) = lookups {
                count_extended_resources(value, &mut usage, lookups, object::now());
            }
            usage
        };
        let usage = complete(object, quota::checked_usage(resource, object)?);
        let negative: Vec<&str> =
            usage.iter().filter(|(_, amount)| **amount < 0).map(|(name, _)| name.as_str()).collect();
        if !negative.is_empty() {
            return Err(forbidden(
                target,
                format!("quota usage is negative for resource(s): {}", negative.join(",")),
            ));
        }
        let mut growth = usage.clone();
        for (name, before) in
            attributes.old.map(|old| complete(old, quota::of(resource, old))).unwrap_or_default()
        {
            growth.entry(name).and_modify(|amount| *amount = amount.saturating_sub(before));
        }
        let mut charges = Vec::new();
        for quota in quotas.iter().filter(|quota| quota::concerns(quota, resource, object)) {
            if resource.builtin() == "Pod" {
                check_specified(quota, object).map_err(|why| forbidden(target, why))?;
            }
            // An object entering a quota's scope is charged in full. The controller releases usage that an update
            // frees.
            let was_counted = attributes.old.is_some_and(|old| quota::concerns(quota, resource, old));
            let mut amounts = if was_counted { growth.clone() } else { usage.clone() };
            amounts.retain(|name, amount| *amount > 0 && !quota["spec"]["hard"][name].is_null());
            if !amounts.is_empty() {
                let name = object::text(quota, "metadata.name");
                charges.push(Charge { quota: Target::new(&self.quotas, &target.namespace, name), amounts });
            }
        }
        let grows = growth.values().any(|amount| *amount > 0);
        match self.config.uncovered(quotas, resource, object, &usage).filter(|_| grows) {
            Some(why) => Err(forbidden(target, why)),
            None => Ok(charges),
        }
    }
}

/// Whether a write can add to the usage of a quota.
fn is_charged(attributes: Attributes<'_>, object: &Value) -> bool {
    let resource = &attributes.target.resource;
    let changes = |path| attributes.old.is_some_and(|old| object::at(old, path) != object::at(object, path));
    match (resource.builtin(), attributes.operation, attributes.part()) {
        (_, Operation::Create, None) => resource.namespaced,
        ("Service" | "PersistentVolumeClaim" | "ResourceClaim", _, None)
        | ("Pod", _, Some(SubresourceKind::Resize)) => true,
        ("Pod", _, None) => changes("spec.activeDeadlineSeconds"),
        _ => false,
    }
}

/// Formats usage for messages: `pods=1,requests.cpu=500m`.
fn shown(usage: &Usage) -> String {
    let amounts = quota::write(usage);
    let amounts = amounts.as_object().into_iter().flatten();
    let amounts: Vec<String> =
        amounts.map(|(name, amount)| format!("{name}={}", amount.as_str().unwrap_or_default())).collect();
    amounts.join(",")
}

/// Resources that every container must specify if a quota limits them.
const REQUIRED: [&str; 6] =
    ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// Finds resources that a quota requires and a pod's containers omit.
fn check_specified(quota: &Value, pod: &Value) -> Result<(), String> {
    let spec = &pod["spec"];
    let is_set = |side: &str| spec["resources"][side].as_object().is_some_and(|amounts| !amounts.is_empty());
    let has_pod_level_resources = is_set("requests") || is_set("limits");
    let mut missing = Vec::new();
    for key in REQUIRED.into_iter().filter(|key| !quota["spec"]["hard"][*key].is_null()) {
        let (side, name) = key.split_once('.').unwrap_or(("requests", key));
        let containers = items(&spec["containers"]).chain(items(&spec["initContainers"]));
        let without = containers.filter(|container| container["resources"][side][name].is_null());
        let mut without: Vec<&str> = without.map(|container| object::text(container, "name")).collect();
        without.sort_unstable();
        if !without.is_empty() {
            missing.push(format!("{key} for: {}", without.join(",")));
        }
    }
    if missing.is_empty() || has_pod_level_resources {
        return Ok(());
    }
    Err(format!(
        "failed quota: {}: must specify {}",
        object::text(quota, "metadata.name"),
        missing.join("; ")
    ))
}

/// A quota's usage after a charge, or why it is exceeded.
fn spend(quota: &Value, wanted: &Usage) -> Result<Usage, String> {
    let (hard, mut used) = (quota::read(&quota["spec"]["hard"]), quota::read(&quota["status"]["used"]));
    let name = object::text(quota, "metadata.name");
    let mut exceeded = [Usage::new(), Usage::new(), Usage::new()];
    for (key, most) in &hard {
        let Some(more) = wanted.get(key) else { continue };
        let own = used.entry(key.clone()).or_default();
        if own.saturating_add(*more) > *most {
            for (part, amount) in exceeded.iter_mut().zip([more, own, most]) {
                part.insert(key.clone(), *amount);
            }
        }
        *own = own.saturating_add(*more);
    }
    match exceeded.each_ref().map(shown) {
        [requested, ..] if requested.is_empty() => Ok(used),
        [requested, used, limited] => {
            Err(format!("exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}"))
        }
    }
}

/// A concurrently deleted quota limits nothing.
fn unless_gone<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.is_not_found() => Ok(None),
        outcome => outcome.map(Some),
    }
}

#[async_trait]
impl AdmissionPlugin for ResourceQuota {
    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Attributes { writer, target, .. } = attributes;
        let Some(object) = attributes.object.filter(|object| is_charged(attributes, object)) else {
            return Ok(());
        };
        let cache = listers.caches().of(&self.quotas)?;
        cache.wait_for_revision(1).await?;
        let quotas =
            cache.within(&target.namespace).iter().map(|quota| quota.value()).collect::<Result<Vec<_>>>()?;
        if quotas.is_empty() && self.config.is_empty() {
            return Ok(());
        }
        let lookups = match self.devices.as_ref().filter(|_| target.resource.builtin() == "ResourceClaim") {
            Some((classes, pods)) => Some(Lookups::new(listers, target, classes, pods).await?),
            None => None,
        };
        let charges = self.charges(attributes, object, &quotas, lookups.as_ref())?;
        if charges.is_empty() {
            return Ok(());
        }
        let _turn = self.turn(&target.namespace).await?;
        // No quota is charged if another one rejects.
        if writer.dry_run || charges.len() > 1 {
            for Charge { quota, amounts } in &charges {
                if let Some(quota) = unless_gone(listers.get(quota, false).await)? {
                    spend(&quota.value()?, amounts).map_err(|why| forbidden(target, why))?;
                }
            }
        }
        if writer.dry_run {
            return Ok(());
        }
        for Charge { quota, amounts } in charges {
            let target = target.clone();
            let charge = Box::new(move |quota: &mut Value| {
                let used = spend(quota, &amounts).map_err(|why| forbidden(&target, why))?;
                quota["status"]["used"] = quota::write(&used);
                Ok(())
            });
            unless_gone(listers.client().update(&quota.with_subresource("status"), charge).await)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_quota_is_not_exceeded() {
        let quota = json!({
            "metadata": { "name": "q" },
            "spec": { "hard": { "pods": "2", "requests.cpu": "1" } }, "status": { "used": { "pods": "1", "requests.cpu": "800m" } },
        });
        let pod = |cpu: &str| quota::read(&json!({ "pods": "1", "count/pods": "1", "requests.cpu": cpu }));
        assert_eq!(
            quota::write(&spend(&quota, &pod("200m")).unwrap()),
            json!({ "pods": "2", "requests.cpu": "1" })
        );
        let why = "exceeded quota: q, requested: requests.cpu=300m, used: requests.cpu=800m, limited: requests.cpu=1";
        assert_eq!(spend(&quota, &pod("300m")).unwrap_err(), why);
    }

    #[test]
    fn what_is_limited_must_be_specified() {
        let hard = json!({ "requests.cpu": "1", "limits.memory": "1", "requests.example.com/gpu": "1" });
        let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": hard } });
        let container =
            |name: &str, part: &str, of: &str| json!({ "name": name, "resources": { part: { of: "1" } } });
        let containers = json!([container("b", "limits", "memory"), container("a", "requests", "cpu")]);
        assert_eq!(
            check_specified(&quota, &json!({ "spec": { "containers": containers } })).unwrap_err(),
            "failed quota: q: must specify limits.memory for: a; requests.cpu for: b"
        );
    }
}
