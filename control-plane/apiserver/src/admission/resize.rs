//! The plugins `NodeDeclaredFeatureValidator` and `PodResizeValidator`: a pod is not resized in a way that its node
//! can never carry out.
//!
//! Upstream: `plugin/pkg/admission/nodedeclaredfeatures` and `podresize`.

use async_trait::async_trait;
use serde_json::Value;
use skiff_kube::quantity;

use super::attributes::{Getter, forbidden, items};
use super::{AdmissionPlugin, Attributes};
use crate::error::{Cause, Result};
use crate::lister::Listers;
use crate::resource::SubresourceKind;
use crate::{object, quota};

/// The pod after and before a resize that changes something, if it is bound.
fn resized(attributes: Attributes<'_>) -> Option<(&Value, &Value)> {
    let (pod, old) = attributes.object.zip(attributes.old)?;
    let is_resize = attributes.part() == Some(SubresourceKind::Resize);
    (is_resize && !object::text(pod, "spec.nodeName").is_empty() && pod["spec"] != old["spec"])
        .then_some((pod, old))
}

async fn node_of(
    nodes: &Getter,
    listers: &dyn Listers,
    attributes: Attributes<'_>,
    pod: &Value,
) -> Result<Value> {
    let name = object::text(pod, "spec.nodeName");
    let node = nodes.find(listers, name).await?;
    node.ok_or_else(|| forbidden(attributes.target, format!("node {name:?} not found")))?.value()
}

pub(super) struct NodeDeclaredFeatureValidator(pub(super) Getter);

/// What a kubelet must declare for a resize.
fn required_features(spec: &Value, old: &Value) -> Vec<&'static str> {
    let mut init_containers = items(&spec["initContainers"]).zip(items(&old["initContainers"]));
    let of_init_container = init_containers
        .any(|(new, old)| old["restartPolicy"] != "Always" && new["resources"] != old["resources"]);
    let features = [
        ("InPlacePodLevelResourcesVerticalScaling", spec["resources"] != old["resources"]),
        ("InPlacePodVerticalScalingInitContainers", of_init_container),
    ];
    features.into_iter().filter_map(|(feature, is_required)| is_required.then_some(feature)).collect()
}

#[async_trait]
impl AdmissionPlugin for NodeDeclaredFeatureValidator {
    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some((pod, old)) = resized(attributes) else { return Ok(()) };
        let mut missing = required_features(&pod["spec"], &old["spec"]);
        if missing.is_empty() {
            return Ok(());
        }
        let node = node_of(&self.0, listers, attributes, pod).await?;
        missing.retain(|feature| {
            !items(&node["status"]["declaredFeatures"]).any(|declared| declared == feature)
        });
        if missing.is_empty() {
            return Ok(());
        }
        let (missing, node) = (missing.join(", "), object::text(pod, "spec.nodeName"));
        let why = format!("pod update requires features {missing} which are not available on node {node:?}");
        Err(forbidden(attributes.target, why))
    }
}

pub(super) struct PodResizeValidator(pub(super) Getter);

#[async_trait]
impl AdmissionPlugin for PodResizeValidator {
    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some((pod, _)) = resized(attributes) else { return Ok(()) };
        let node = node_of(&self.0, listers, attributes, pod).await?;
        let refuse = |reason, why: String| {
            let cause = Cause { reason, message: String::new(), field: String::new() };
            Err(forbidden(attributes.target, why).with_causes(&[cause]))
        };
        if let Some(os) = node["metadata"]["labels"]["kubernetes.io/os"].as_str().filter(|os| *os != "linux")
        {
            let name = object::text(pod, "spec.nodeName");
            let why = format!("pod resize is only supported on linux nodes, node {name:?} is {os:?}");
            return refuse("UnsupportedPlatform", why);
        }
        let requests = skiff_kube::pod::requests(&quota::pod_resources(pod));
        let allocatable = quota::resource_list(&node["status"]["allocatable"]);
        let mut short = Vec::new();
        for name in ["cpu", "memory"] {
            let scale = if name == "cpu" { quantity::milli_value } else { quantity::value };
            let [requested, allocatable] =
                [&requests, &allocatable].map(|list| list.get(name).map_or(0, scale));
            if requested > allocatable {
                short.push(format!("{name}, requested: {requested}, allocatable: {allocatable}"));
            }
        }
        if short.is_empty() {
            return Ok(());
        }
        refuse("NodeCapacity", format!("node didn't have enough allocatable resources: {}", short.join("; ")))
    }
}
