//! Nothing is made beyond a namespace's quota. What is used is written before the object is, so
//! that many at a time cannot exceed it together; a controller corrects what was written in vain.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::{Admission, Attempt, Operation};
use crate::engine::{Change, Engine, Target, Writer};
use crate::error::{Error, Result};
use crate::quota::{self, Usage};
use crate::resource::{Part, Registry, Resource};

/// Keeps namespaces within their quotas.
pub struct ResourceQuota {
    quotas: Arc<Resource>,
}

impl ResourceQuota {
    /// Looks at the quotas of this registry.
    ///
    /// # Errors
    /// It has none.
    pub fn new(registry: &Registry) -> Result<ResourceQuota> {
        let quotas = registry.get("", "v1", "resourcequotas").cloned();
        Ok(ResourceQuota { quotas: quotas.ok_or_else(Error::unknown_resource)? })
    }
}

/// Amounts as messages have them: `pods=1,requests.cpu=500m`.
fn told(usage: &Usage) -> String {
    let amounts = quota::write(usage);
    let amounts = amounts.as_object().into_iter().flatten();
    amounts
        .map(|(name, amount)| format!("{name}={}", amount.as_str().unwrap_or_default()))
        .collect::<Vec<_>>()
        .join(",")
}

/// What containers must say where a quota limits it: a limit of what is not said could not be kept.
const SAID: [&str; 6] = ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// Finds what the containers of a pod do not say, and a quota must know.
fn check_said(quota: &Value, pod: &Value) -> Result<(), String> {
    let hard = &quota["spec"]["hard"];
    let mut unsaid = Vec::new();
    for key in SAID.into_iter().filter(|key| hard.get(key).is_some()) {
        let (part, name) = match key.split_once('.') {
            Some(found) => found,
            None => ("requests", key),
        };
        let lists = ["containers", "initContainers"].into_iter();
        let containers = lists.filter_map(|list| pod["spec"][list].as_array()).flatten();
        let silent = containers.filter(|container| container["resources"][part][name].is_null());
        let mut silent: Vec<&str> = silent.filter_map(|container| container["name"].as_str()).collect();
        silent.sort_unstable();
        if !silent.is_empty() {
            unsaid.push(format!("{key} for: {}", silent.join(",")));
        }
    }
    if unsaid.is_empty() {
        return Ok(());
    }
    let name = quota["metadata"]["name"].as_str().unwrap_or_default();
    Err(format!("failed quota: {name}: must specify {}", unsaid.join("; ")))
}

/// What a quota would have used with an object; or why that is too much.
fn spend(quota: &Value, wanted: &Usage) -> Result<Usage, String> {
    let (hard, mut used) = (quota::read(&quota["spec"]["hard"]), quota::read(&quota["status"]["used"]));
    let name = quota["metadata"]["name"].as_str().unwrap_or_default();
    let mut exceeded = [Usage::new(), Usage::new(), Usage::new()];
    for (key, most) in &hard {
        let Some(more) = wanted.get(key) else { continue };
        let own = used.entry(key.clone()).or_default();
        if *more > 0 && own.saturating_add(*more) > *most {
            for (part, amount) in exceeded.iter_mut().zip([more, own, most]) {
                part.insert(key.clone(), *amount);
            }
        }
        *own = own.saturating_add(*more);
    }
    match exceeded.each_ref().map(told) {
        [requested, ..] if requested.is_empty() => Ok(used),
        [requested, used, limited] => {
            Err(format!("exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}"))
        }
    }
}

#[async_trait]
impl Admission for ResourceQuota {
    async fn admit(&self, engine: &Engine, attempt: Attempt<'_>) -> Result<()> {
        let target = attempt.target;
        let resource = &target.resource;
        let whole = resource.namespaced && target.part.is_none() && attempt.operation == Operation::Create;
        let is_resize = target.part.as_ref().is_some_and(|subresource| subresource.part == Part::Resize);
        let (true, Some(object)) = (whole || is_resize, attempt.object) else { return Ok(()) };
        let cache = engine.caches.of(&self.quotas)?;
        cache.reaches(1).await?;
        for known in cache.within(&target.namespace) {
            let value = known.value()?;
            let mut wanted = quota::of(resource, object);
            // A resize is charged what it adds; what it frees, the quota controller gives back.
            for (key, before) in attempt.old.map(|old| quota::of(resource, old)).unwrap_or_default() {
                wanted.entry(key).and_modify(|amount| *amount = amount.saturating_sub(before).max(0));
            }
            if !quota::concerns(&value, resource, object) {
                continue;
            }
            if resource.builtin() == "Pod" {
                check_said(&value, object).map_err(|why| Error::forbidden(resource, &target.name, why))?;
            }
            if attempt.writer.dry_run {
                spend(&value, &wanted).map_err(|why| Error::forbidden(resource, &target.name, why))?;
                continue;
            }
            // One that is about other things.
            if spend(&value, &wanted).is_ok_and(|used| used == quota::read(&value["status"]["used"])) {
                continue;
            }
            let (of, name) = (resource.clone(), target.name.clone());
            let change = Change::edit(move |quota| {
                let used = spend(quota, &wanted).map_err(|why| Error::forbidden(&of, &name, why))?;
                quota["status"]["used"] = quota::write(&used);
                Ok(())
            });
            let quota = Target::new(&self.quotas, &target.namespace, known.name()).below("status");
            match engine.update(&Writer::server(), &quota, &change).await {
                // It was taken away meanwhile.
                Err(error) if error.code() == 404 => {}
                done => drop(done?),
            }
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
    fn what_is_limited_must_be_said() {
        let hard = json!({ "requests.cpu": "1", "limits.memory": "1", "requests.example.com/gpu": "1" });
        let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": hard } });
        let container =
            |name: &str, part: &str, of: &str| json!({ "name": name, "resources": { part: { of: "1" } } });
        let containers = json!([container("b", "limits", "memory"), container("a", "requests", "cpu")]);
        assert_eq!(
            check_said(&quota, &json!({ "spec": { "containers": containers } })).unwrap_err(),
            "failed quota: q: must specify limits.memory for: a; requests.cpu for: b"
        );
    }
}
