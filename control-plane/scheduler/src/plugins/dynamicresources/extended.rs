//! Extended resources that a DeviceClass provides: the scheduler creates a claim for them.
//!
//! Upstream: `extendeddynamicresources.go`.

use skiff_kube::api::resource::v1::{
    DeviceClaim, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec,
};
use skiff_kube::core::ContainerExtendedResourceRequest;
use skiff_kube::meta::{ObjectMeta, OwnerReference};
use skiff_kube::{Object, resourceclaim};

use super::DeviceCache;
use crate::framework::{NodeInfo, PodInfo};

const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// What a container requests of an extended resource.
#[derive(Debug)]
pub(crate) struct ExtendedRequest {
    pub(crate) container: String,
    pub(crate) resource: String,
    pub(crate) count: i64,
    /// The name of the claim's request.
    pub(crate) name: String,
    /// Whether the container is an init container, and no sidecar.
    pub(crate) is_init: bool,
}

/// The class from which a node gets a resource. A device plugin goes first.
pub(super) fn class_on<'a>(cache: &'a DeviceCache, node: &NodeInfo, resource: &str) -> Option<&'a str> {
    cache.class_of(resource).filter(|_| node.allocatable.get(resource) == 0)
}

pub(super) fn is_extended_claim_of(claim: &ResourceClaim, pod: &PodInfo) -> bool {
    claim.namespace() == pod.key.namespace
        && claim.annotation(ANNOTATION) == Some("true")
        && resourceclaim::is_for_pod(claim, &pod.uid)
}

/// The claim that a pod needs on a node, if any, and which container gets which of its requests.
pub(super) fn claim(
    pod: &PodInfo,
    cache: &DeviceCache,
    node: &NodeInfo,
) -> Option<(ResourceClaim, Vec<ContainerExtendedResourceRequest>)> {
    let (mut requests, mut mappings) = (Vec::new(), Vec::new());
    // Backwards, since an init container can use the devices of all containers that start after it has ended.
    let mut later: Vec<(&ExtendedRequest, i64)> = Vec::new();
    for wanted in pod.extended_requests.iter().rev() {
        let Some(class) = class_on(cache, node, &wanted.resource) else { continue };
        let mut map = |request: &ExtendedRequest| {
            mappings.push(ContainerExtendedResourceRequest {
                container_name: wanted.container.clone(),
                resource_name: wanted.resource.clone(),
                request_name: request.name.clone(),
            });
        };
        let mut missing = wanted.count;
        for &(other, count) in &later {
            if wanted.is_init && other.resource == wanted.resource && missing > 0 {
                map(other);
                missing -= count;
            }
        }
        if missing > 0 {
            map(wanted);
            later.push((wanted, missing));
            let exactly = ExactDeviceRequest {
                device_class_name: class.to_owned(),
                count: Some(missing),
                ..Default::default()
            };
            requests.insert(
                0,
                DeviceRequest { name: wanted.name.clone(), exactly: Some(exactly), first_available: None },
            );
        }
    }
    if requests.is_empty() {
        return None;
    }
    mappings.reverse();
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: pod.key.name.clone(),
        uid: pod.uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let metadata = ObjectMeta {
        generate_name: Some(resourceclaim::generate_name(&pod.key.name, "extended-resources")),
        namespace: Some(pod.key.namespace.clone()),
        annotations: Some([(ANNOTATION.to_owned(), "true".to_owned())].into()),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    let spec =
        ResourceClaimSpec { devices: Some(DeviceClaim { requests: Some(requests), ..Default::default() }) };
    Some((ResourceClaim { metadata, spec, status: None }, mappings))
}
