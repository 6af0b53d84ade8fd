//! The plugin `LimitRanger`: the defaults and bounds of a namespace's LimitRanges, for pods, their resizes, and
//! PersistentVolumeClaims.
//!
//! Upstream: `plugin/pkg/admission/limitranger`.

use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::Value;
use skiff_kube::ResourceList;
use skiff_kube::core::LimitRangeItem;
use skiff_kube::quantity::nanos;

use super::attributes::{aggregate, forbidden, items, items_mut};
use super::{AdmissionPlugin, Attributes, MutableAttributes, Operation};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::resource::{Registry, Resource, SubresourceKind};
use crate::{object, quota};

const ANNOTATION: &str = "kubernetes.io/limit-ranger";
const CLAIM: &str = "PersistentVolumeClaim";

/// Keeps objects within the LimitRanges of their namespaces.
pub struct LimitRanger {
    ranges: Arc<Resource>,
}

impl LimitRanger {
    /// Creates the plugin.
    ///
    /// # Errors
    /// The registry has no LimitRanges.
    pub fn new(registry: &Registry) -> Result<LimitRanger> {
        let ranges = registry.get("", "v1", "limitranges").cloned();
        Ok(LimitRanger { ranges: ranges.ok_or_else(Error::unknown_resource)? })
    }

    /// The limits of each range that applies to a write.
    async fn ranges(
        &self,
        listers: &dyn Listers,
        attributes: Attributes<'_>,
    ) -> Result<Vec<Vec<LimitRangeItem>>> {
        let applies = match (attributes.target.resource.builtin(), attributes.operation, attributes.part()) {
            ("Pod" | CLAIM, Operation::Create, None) => true,
            // A range created later must not block removing a finalizer.
            ("Pod", _, Some(SubresourceKind::Resize)) | (CLAIM, Operation::Update, None) => {
                attributes.old.is_some_and(|old| object::text(old, "metadata.deletionTimestamp").is_empty())
            }
            _ => false,
        };
        if !applies {
            return Ok(Vec::new());
        }
        let cache = listers.caches().of(&self.ranges)?;
        cache.wait_for_revision(1).await?;
        let mut ranges = Vec::new();
        for range in cache.within(&attributes.target.namespace) {
            let limits = Option::deserialize(&range.value()?["spec"]["limits"]).map_err(Error::internal)?;
            ranges.push(limits.unwrap_or_default());
        }
        Ok(ranges)
    }
}

/// Defaults containers' unset requests and limits, and records that in an annotation.
fn set_defaults(pod: &mut Value, limits: &[LimitRangeItem]) {
    let (mut requests, mut most) = (ResourceList::new(), ResourceList::new());
    for limit in limits.iter().filter(|limit| limit.type_ == "Container") {
        requests.extend(limit.default_request.clone().unwrap_or_default());
        most.extend(limit.default.clone().unwrap_or_default());
    }
    let mut notes = Vec::new();
    for (list, noun) in [("containers", "container"), ("initContainers", "init container")] {
        for container in items_mut(&mut pod["spec"], list) {
            for (side, defaults) in [("request", &requests), ("limit", &most)] {
                let field = format!("{side}s");
                let mut set = Vec::new();
                for (name, amount) in defaults {
                    let own = &mut container["resources"][&field][name];
                    if own.is_null() {
                        *own = amount.0.as_str().into();
                        set.push(name.as_str());
                    }
                }
                if !set.is_empty() {
                    notes.push(format!(
                        "{} {side} for {noun} {}",
                        set.join(", "),
                        object::text(container, "name")
                    ));
                }
            }
        }
    }
    if !notes.is_empty() {
        pod["metadata"]["annotations"][ANNOTATION] =
            format!("LimitRanger plugin set: {}", notes.join("; ")).into();
    }
}

/// How the requests and limits of a container, a pod or a claim break one limit.
fn violations(limit: &LimitRangeItem, requests: &ResourceList, limits: &ResourceList) -> Vec<String> {
    let kind = limit.type_.as_str();
    let mut found = Vec::new();
    for (word, bounds) in [("minimum", &limit.min), ("maximum", &limit.max)] {
        for (name, bound) in bounds.iter().flatten() {
            let rule = format!("{word} {name} usage per {kind} is {}", bound.0);
            // The first must be set.
            let mut sides = [("request", requests.get(name)), ("limit", limits.get(name))];
            if word == "maximum" && kind != CLAIM {
                sides.reverse();
            }
            if let (side, None) = sides[0] {
                found.push(format!("{rule}.  No {side} is specified"));
                continue;
            }
            let is_beyond = |own| if word == "minimum" { own < nanos(bound) } else { own > nanos(bound) };
            found.extend(sides.into_iter().find_map(|(side, own)| {
                own.filter(|own| is_beyond(nanos(own))).map(|own| format!("{rule}, but {side} is {}", own.0))
            }));
        }
    }
    for (name, bound) in limit.max_limit_request_ratio.iter().flatten().filter(|_| kind != CLAIM) {
        let rule = format!("{name} max limit to request ratio per {kind} is {}", bound.0);
        match [requests, limits].map(|list| list.get(name).map_or(0, nanos)) {
            [0, _] => found.push(format!("{rule}, but no request is specified or request is 0")),
            [_, 0] => found.push(format!("{rule}, but no limit is specified or limit is 0")),
            [request, most] => {
                let ratio = most as f64 / request as f64;
                if (ratio * 1e9).round() > nanos(bound) as f64 {
                    found.push(format!("{rule}, but provided ratio is {ratio:.6}"));
                }
            }
        }
    }
    found
}

/// An object's requests and limits that a limit type applies to.
fn subjects(kind: &str, object: &Value, limit_type: &str) -> Vec<(ResourceList, ResourceList)> {
    let spec = &object["spec"];
    match (kind, limit_type) {
        (CLAIM, CLAIM) => vec![(quota::resource_list(&spec["resources"]["requests"]), ResourceList::new())],
        ("Pod", "Container") => items(&spec["containers"])
            .chain(items(&spec["initContainers"]))
            .map(|container| &container["resources"])
            .map(|own| (quota::resource_list(&own["requests"]), quota::resource_list(&own["limits"])))
            .collect(),
        ("Pod", "Pod") => {
            let mut pod = quota::pod_resources(object);
            pod.spec.get_or_insert_default().overhead = None;
            vec![(skiff_kube::pod::requests(&pod), skiff_kube::pod::limits(&pod))]
        }
        _ => Vec::new(),
    }
}

#[async_trait]
impl AdmissionPlugin for LimitRanger {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        if attrs.target.resource.builtin() != "Pod" {
            return Ok(());
        }
        let ranges = self.ranges(listers, attrs.attributes()).await?;
        if let Some(pod) = attrs.object {
            ranges.iter().for_each(|limits| set_defaults(pod, limits));
        }
        Ok(())
    }

    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let (kind, Some(object)) = (attributes.target.resource.builtin(), attributes.object) else {
            return Ok(());
        };
        for range in self.ranges(listers, attributes).await? {
            let problems = range.iter().flat_map(|limit| {
                let subjects = subjects(kind, object, &limit.type_).into_iter();
                subjects.flat_map(move |(requests, limits)| violations(limit, &requests, &limits))
            });
            if let Some(why) = aggregate(problems) {
                return Err(forbidden(attributes.target, why));
            }
        }
        Ok(())
    }
}
