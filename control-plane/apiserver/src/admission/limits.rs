//! What pods and claims of a namespace may ask for, and what they ask for where they say nothing:
//! `LimitRange`.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, json};
use skiff_schema::Quantity;

use super::{Admission, Attempt, Operation};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::resource::strategy::service_class;
use crate::resource::{Part, Registry, Resource};

/// Keeps objects within the limits of their namespaces.
pub struct LimitRanger {
    ranges: Arc<Resource>,
}

fn nanos(amount: &Value) -> Option<i128> {
    let text = amount.as_str().map_or_else(|| amount.to_string(), str::to_owned);
    text.parse::<Quantity>().ok().map(|quantity| quantity.nanos())
}

/// An amount as users write it.
fn shown(amount: &Value) -> String {
    amount.as_str().map_or_else(|| amount.to_string(), str::to_owned)
}

/// The names of the resources that a limit speaks of.
fn names<'a>(limit: &'a Value, fields: &[&str]) -> BTreeSet<&'a str> {
    let maps = fields.iter().filter_map(|field| limit[*field].as_object());
    maps.flat_map(|map| map.keys().map(String::as_str)).collect()
}

/// Gives a container what it does not say itself.
fn complete(container: &mut Value, limit: &Value) {
    for name in names(limit, &["default", "defaultRequest", "max", "min"]) {
        let first = |fields: &[&str]| {
            let mut found = fields.iter().map(|field| &limit[*field][name]);
            found.find(|value| !value.is_null()).cloned()
        };
        let resources = &mut container["resources"];
        let has_limit = !resources["limits"][name].is_null();
        if !has_limit && let Some(amount) = first(&["default", "max"]) {
            resources["limits"][name] = amount;
        }
        if !resources["requests"][name].is_null() {
            continue;
        }
        // Who limits himself asks for as much.
        let own = has_limit.then(|| resources["limits"][name].clone());
        if let Some(amount) = own.or_else(|| first(&["defaultRequest", "default", "max", "min"])) {
            resources["requests"][name] = amount;
        }
    }
}

/// What is wrong with the requests and limits of something, by one limit.
fn check(limit: &Value, resources: &Value) -> Vec<String> {
    let kind = limit["type"].as_str().unwrap_or_default();
    let mut problems = Vec::new();
    for name in names(limit, &["max", "min", "maxLimitRequestRatio"]) {
        let (request, most) = (&resources["requests"][name], &resources["limits"][name]);
        if let Some(bound) = nanos(&limit["min"][name]) {
            let told = format!("minimum {name} usage per {kind} is {}", shown(&limit["min"][name]));
            match nanos(request) {
                None => problems.push(format!("{told}.  No request is specified")),
                Some(own) if own < bound => {
                    problems.push(format!("{told}, but request is {}", shown(request)))
                }
                _ => {}
            }
        }
        if let Some(bound) = nanos(&limit["max"][name]) {
            let told = format!("maximum {name} usage per {kind} is {}", shown(&limit["max"][name]));
            // Claims have no limits.
            let (what, own) =
                if kind == "PersistentVolumeClaim" { ("request", request) } else { ("limit", most) };
            match nanos(own) {
                None => problems.push(format!("{told}.  No {what} is specified")),
                Some(amount) if amount > bound => {
                    problems.push(format!("{told}, but {what} is {}", shown(own)))
                }
                _ => {}
            }
        }
        if let Some(bound) = nanos(&limit["maxLimitRequestRatio"][name])
            && let (Some(request), Some(most)) = (nanos(request), nanos(most))
            && most.saturating_mul(1_000_000_000) > bound.saturating_mul(request.max(1))
        {
            let told = shown(&limit["maxLimitRequestRatio"][name]);
            problems.push(format!("{name} max limit to request ratio per {kind} is {told}, but it is more"));
        }
    }
    problems
}

/// What all containers of a pod ask for together.
fn total(pod: &Value) -> Value {
    let mut total = json!({});
    for container in pod["spec"]["containers"].as_array().into_iter().flatten() {
        for part in ["requests", "limits"] {
            for (name, amount) in container["resources"][part].as_object().into_iter().flatten() {
                let sum = nanos(&total[part][name]).unwrap_or(0).saturating_add(nanos(amount).unwrap_or(0));
                total[part][name] = Quantity::from_nanos(sum).to_string().into();
            }
        }
    }
    total
}

impl LimitRanger {
    /// Looks at the limits of this registry.
    ///
    /// # Errors
    /// It has none.
    pub fn new(registry: &Registry) -> Result<LimitRanger> {
        let ranges = registry.get("", "v1", "limitranges").cloned();
        Ok(LimitRanger { ranges: ranges.ok_or_else(Error::unknown_resource)? })
    }

    /// All limits of a namespace.
    async fn limits(&self, engine: &Engine, namespace: &str) -> Result<Vec<Value>> {
        let cache = engine.caches.of(&self.ranges)?;
        cache.reaches(1).await?;
        let mut limits = Vec::new();
        for range in cache.within(namespace) {
            limits.extend(range.value()?["spec"]["limits"].as_array().into_iter().flatten().cloned());
        }
        Ok(limits)
    }
}

#[async_trait]
impl Admission for LimitRanger {
    async fn admit(&self, engine: &Engine, attempt: Attempt<'_>) -> Result<()> {
        let target = attempt.target;
        let kind = target.resource.builtin();
        let is_limited = match &target.part {
            None => matches!(kind, "Pod" | "PersistentVolumeClaim") && attempt.operation == Operation::Create,
            Some(subresource) => subresource.part == Part::Resize,
        };
        let (true, Some(object)) = (is_limited, attempt.object) else {
            return Ok(());
        };
        let limits = self.limits(engine, &target.namespace).await?;
        let of = |kind: &'static str| limits.iter().filter(move |limit| limit["type"] == kind);
        let mut problems = Vec::new();
        if kind == "PersistentVolumeClaim" {
            of("PersistentVolumeClaim")
                .for_each(|limit| problems.extend(check(limit, &object["spec"]["resources"])));
        } else {
            for list in ["initContainers", "containers"] {
                for container in
                    object["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
                {
                    of("Container").for_each(|limit| complete(container, limit));
                    of("Container").for_each(|limit| problems.extend(check(limit, &container["resources"])));
                }
            }
            if of("Container").next().is_some() && attempt.old.is_none() {
                object["status"]["qosClass"] = service_class(object).into();
            }
            let total = total(object);
            of("Pod").for_each(|limit| problems.extend(check(limit, &total)));
        }
        let why = match problems.as_slice() {
            [] => return Ok(()),
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        Err(Error::forbidden(&target.resource, &target.name, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_get_what_they_do_not_say_and_stay_within_bounds() {
        let limit = json!({
            "type": "Container",
            "default": { "cpu": "500m" }, "defaultRequest": { "cpu": "100m" },
            "max": { "cpu": "1", "memory": "1Gi" }, "min": { "cpu": "50m" },
        });
        let completed = |resources: Value| {
            let mut container = json!({ "resources": resources });
            complete(&mut container, &limit);
            container["resources"].clone()
        };
        let nothing = completed(json!({}));
        assert_eq!(nothing["limits"], json!({ "cpu": "500m", "memory": "1Gi" }));
        assert_eq!(nothing["requests"], json!({ "cpu": "100m", "memory": "1Gi" }));
        assert!(check(&limit, &nothing).is_empty());
        assert_eq!(completed(json!({ "limits": { "cpu": "300m" } }))["requests"]["cpu"], "300m");
        let wrong = json!({ "requests": { "cpu": "10m" }, "limits": { "cpu": "2", "memory": "1Mi" } });
        assert_eq!(
            check(&limit, &wrong),
            [
                "minimum cpu usage per Container is 50m, but request is 10m",
                "maximum cpu usage per Container is 1, but limit is 2"
            ]
        );
    }
}
