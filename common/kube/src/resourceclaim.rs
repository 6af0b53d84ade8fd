//! What the scheduler, the controllers and the kubelet share about ResourceClaims.
//!
//! Upstream: `k8s.io/dynamic-resource-allocation/resourceclaim`.

use crate::Object;
use crate::api::resource::v1::{
    AllocationResult, DeviceRequestAllocationResult, DeviceTaint, DeviceToleration, ResourceClaim,
    ResourceClaimConsumerReference,
};
use crate::core::{Pod, PodExtendedResourceClaimStatus, PodResourceClaim, PodResourceClaimStatus};
use crate::ownership::controller_of;

/// Keeps an allocated claim from being removed.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The most entries of `status.reservedFor`.
pub const MAX_CONSUMERS: usize = 256;
/// A pod with more entries in `spec.resourceClaims` is not scheduled.
pub const MAX_POD_CLAIMS: usize = 256;

/// The `generateName` of a claim for a pod. Both parts are shortened, so that the name has at most 63 characters.
pub fn generate_name(pod: &str, entry: &str) -> String {
    const ROOM: usize = 56;
    let total = (pod.len() + entry.len()).max(ROOM);
    let [pod, entry] = [pod, entry].map(|part| {
        part[..part.floor_char_boundary((part.len() * ROOM / total).max(1))].trim_end_matches('.')
    });
    format!("{pod}-{entry}-")
}

/// The ResourceClaim of an entry in a pod's `spec.resourceClaims`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimName {
    /// The entry names it.
    Named(String),
    /// It was created for the pod, which must be its owner.
    Generated(String),
    /// It is yet to be created from its template.
    Pending,
    /// The pod's status says that none is needed.
    Unneeded,
}

impl ClaimName {
    /// From an entry, and the pod's `status.resourceClaimStatuses`.
    pub fn new(entry: &PodResourceClaim, statuses: &[PodResourceClaimStatus]) -> ClaimName {
        match (&entry.resource_claim_name, statuses.iter().find(|status| status.name == entry.name)) {
            (Some(name), _) => ClaimName::Named(name.clone()),
            (None, Some(status)) => {
                status.resource_claim_name.clone().map_or(ClaimName::Unneeded, ClaimName::Generated)
            }
            (None, None) => ClaimName::Pending,
        }
    }

    /// The name, if there is a claim.
    pub fn name(&self) -> Option<&str> {
        match self {
            ClaimName::Named(name) | ClaimName::Generated(name) => Some(name),
            ClaimName::Pending | ClaimName::Unneeded => None,
        }
    }
}

/// The claim that the scheduler has created for a pod's extended resources.
pub fn extended(pod: &Pod) -> Option<&PodExtendedResourceClaimStatus> {
    pod.status.as_ref()?.extended_resource_claim_status.as_ref()
}

/// Whether a pod gets an extended resource from a claim, rather than from the node's allocatable amount.
pub fn backs_extended_resource(pod: &Pod, resource: &str) -> bool {
    extended(pod)
        .is_some_and(|claim| claim.request_mappings.iter().any(|mapping| mapping.resource_name == resource))
}

/// Its `status.allocation`.
pub fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

/// The devices of an allocation.
pub fn results(allocation: &AllocationResult) -> &[DeviceRequestAllocationResult] {
    allocation.devices.as_ref().and_then(|devices| devices.results.as_deref()).unwrap_or_default()
}

/// Its `status.reservedFor`.
pub fn consumers(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// Whether a pod may use it.
pub fn is_reserved_for(claim: &ResourceClaim, pod_uid: &str) -> bool {
    consumers(claim).iter().any(|consumer| consumer.uid == pod_uid)
}

/// Adds a pod to its consumers, unless it is one.
pub fn reserve(claim: &mut ResourceClaim, pod_name: &str, pod_uid: &str) {
    if !is_reserved_for(claim, pod_uid) {
        let (resource, name, uid) = ("pods".to_owned(), pod_name.to_owned(), pod_uid.to_owned());
        let consumer = ResourceClaimConsumerReference { api_group: None, resource, name, uid };
        claim.status.get_or_insert_default().reserved_for.get_or_insert_default().push(consumer);
    }
}

/// Whether it was created for a pod.
pub fn is_for_pod(claim: &ResourceClaim, pod_uid: &str) -> bool {
    controller_of(claim.meta()).is_some_and(|owner| owner.uid == pod_uid)
}

/// Whether it has the [`FINALIZER`].
pub fn has_finalizer(claim: &ResourceClaim) -> bool {
    claim.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER)
}

/// Whether a toleration matches a device's taint.
pub fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    let covers =
        |own: &Option<String>, other: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == other);
    covers(&toleration.effect, &taint.effect)
        && covers(&toleration.key, &taint.key)
        && (toleration.operator.as_deref() == Some("Exists")
            || toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default())
}
