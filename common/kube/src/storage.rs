//! What the volume controllers, the scheduler, provisioners and the kubelet agree on about claims and volumes.
//!
//! Upstream: `k8s.io/component-helpers/storage`.

use crate::api::storage::v1::StorageClass;
use crate::core::{PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use crate::{Object, ResourceList, quantity};

/// On a claim: the binder has finished binding it.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// On a claim or volume: a controller, not a user, chose its counterpart.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// On a volume: the provisioner that created it, and will delete it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// On a claim: the node that the scheduler chose, for the provisioner.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// On a claim: the provisioner that is to create its volume.
pub const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The older name of [`STORAGE_PROVISIONER`].
pub const BETA_STORAGE_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// The older form of `storageClassName`, which it overrides.
pub const BETA_STORAGE_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
/// On a class: `true` makes it the default.
pub const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// That annotation, and its older name.
pub const DEFAULT_CLASS_ANNOTATIONS: &[&str] =
    &[IS_DEFAULT_CLASS, "storageclass.beta.kubernetes.io/is-default-class"];
/// The provisioner of a class whose volumes are all created by hand.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// The name of a claim's class; empty for none.
pub fn claim_class(claim: &PersistentVolumeClaim) -> &str {
    let field = || claim.spec.as_ref()?.storage_class_name.as_deref();
    claim.annotation(BETA_STORAGE_CLASS).or_else(field).unwrap_or_default()
}

/// The name of a volume's class; empty for none.
pub fn volume_class(volume: &PersistentVolume) -> &str {
    let field = || volume.spec.as_ref()?.storage_class_name.as_deref();
    volume.annotation(BETA_STORAGE_CLASS).or_else(field).unwrap_or_default()
}

/// Whether a class is annotated as the default.
pub fn is_default_class(class: &StorageClass) -> bool {
    DEFAULT_CLASS_ANNOTATIONS.iter().any(|key| class.annotation(key) == Some("true"))
}

/// Whether the claims of a class are bound only once a pod that uses them is scheduled.
pub fn waits_for_first_consumer(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

/// The bytes that a claim requests.
pub fn requested_bytes(claim: &PersistentVolumeClaim) -> i64 {
    storage_bytes(claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()))
}

/// The bytes that a volume has.
pub fn capacity_bytes(volume: &PersistentVolume) -> i64 {
    storage_bytes(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()))
}

/// The resource `storage` of a list, in bytes; 0 where it has none.
pub fn storage_bytes(list: Option<&ResourceList>) -> i64 {
    list.and_then(|list| list.get("storage")).map_or(0, quantity::value)
}

/// Whether a volume's `claimRef` names a claim. One without a UID reserves it for any claim of that name.
pub fn is_bound_to_claim(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()).is_some_and(|reference| {
        reference.name.as_deref() == Some(claim.name())
            && reference.namespace.as_deref() == Some(claim.namespace())
            && ["", claim.uid()].contains(&reference.uid.as_deref().unwrap_or_default())
    })
}

/// The name of the claim behind a pod's volume: its own, or that of a generic ephemeral volume.
pub fn claim_name(pod: &Pod, volume: &Volume) -> Option<String> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => Some(source.claim_name.clone()),
        (None, Some(_)) => Some(format!("{}-{}", pod.name(), volume.name)),
        (None, None) => None,
    }
}

/// Whether the claim of a generic ephemeral volume was created for this pod. It must use no other.
pub fn is_for_pod(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    claim.namespace() == pod.namespace()
        && owners.any(|owner| owner.controller == Some(true) && owner.uid == pod.uid())
}
