//! What the provisioner reads from claims and volumes, and the marks that it leaves on them.

use std::path::Path;

use skiff_kube::core::{Node, PersistentVolume, PersistentVolumeClaim};
use skiff_kube::scheduling::nodeaffinity::term_matches;
use skiff_kube::{Object, storage};
pub(crate) use skiff_local_path::api::VOLUME_NODE;

use crate::PROVISIONER;

/// On a volume: its node has a record of the directory, unlike for one of rancher/local-path-provisioner.
pub(crate) const RECORDED: &str = "local-path.skiff.io/recorded";
/// On a volume: upstream's, which keeps it until its directory is deleted.
pub(crate) const VOLUME_FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";
/// On a claim: the nodes that were asked for a directory which no volume names yet.
const PENDING_NODES: &str = "local-path.skiff.io/pending-nodes";
/// On a claim, while it has pending nodes.
const CLAIM_FINALIZER: &str = "local-path.skiff.io/provisioning";
/// The most pending nodes of a claim.
pub(crate) const MAX_PENDING: usize = 16;

/// Adds or removes a finalizer. None can be added to an object that is being deleted.
pub(crate) fn set_finalizer(object: &mut impl Object, finalizer: &str, wanted: bool) {
    if !wanted {
        object.metadata_mut().finalizers.iter_mut().for_each(|all| all.retain(|name| name != finalizer));
    } else if !object.is_deleting() && !object.has_finalizer(finalizer) {
        object.metadata_mut().finalizers.get_or_insert_default().push(finalizer.to_owned());
    }
}

pub(crate) fn volume_name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.uid())
}

/// The name of the volume that a claim is bound to.
pub(crate) fn bound_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

pub(crate) fn selected_node(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotation(storage::SELECTED_NODE).filter(|name| !name.is_empty())
}

pub(crate) fn needs_volume(claim: &PersistentVolumeClaim) -> bool {
    let provisioner = claim.annotation(storage::STORAGE_PROVISIONER);
    provisioner.or(claim.annotation(storage::BETA_STORAGE_PROVISIONER)) == Some(PROVISIONER)
        && bound_volume(claim).is_none()
        && !claim.is_deleting()
}

/// Whether a bound claim requests more than it has.
pub(crate) fn has_grown(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| {
        status.phase.as_deref() == Some("Bound")
            && storage::requested_bytes(claim) > storage::storage_bytes(status.capacity.as_ref())
    })
}

pub(crate) fn is_pending(claim: &PersistentVolumeClaim) -> bool {
    claim.has_finalizer(CLAIM_FINALIZER) || claim.annotation(PENDING_NODES).is_some()
}

pub(crate) fn pending_nodes(claim: &PersistentVolumeClaim) -> Vec<String> {
    let names = claim.annotation(PENDING_NODES).unwrap_or_default().split(',');
    names.filter(|name| !name.is_empty()).take(MAX_PENDING).map(str::to_owned).collect()
}

pub(crate) fn set_pending_nodes(claim: &mut PersistentVolumeClaim, nodes: &[String]) {
    set_finalizer(claim, CLAIM_FINALIZER, !nodes.is_empty());
    let annotations = &mut claim.metadata.annotations;
    match nodes {
        [] => annotations.iter_mut().for_each(|all| _ = all.remove(PENDING_NODES)),
        _ => _ = annotations.get_or_insert_default().insert(PENDING_NODES.to_owned(), nodes.join(",")),
    }
}

pub(crate) fn is_provisioned(volume: &PersistentVolume) -> bool {
    volume.annotation(storage::PROVISIONED_BY) == Some(PROVISIONER)
}

pub(crate) fn is_recorded(volume: &PersistentVolume) -> bool {
    volume.annotation(RECORDED).is_some()
}

pub(crate) fn has_delete_policy(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some("Delete")
}

/// Whether a volume's claim is gone, and its directory is to be deleted.
pub(crate) fn is_reclaimable(volume: &PersistentVolume) -> bool {
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Released" | "Failed")) && has_delete_policy(volume) && has_claim(volume)
}

/// Whether a volume is or was bound, and not merely reserved.
fn has_claim(volume: &PersistentVolume) -> bool {
    let uid = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.as_deref());
    uid.is_some_and(|uid| !uid.is_empty())
}

/// Whether a volume should have [`VOLUME_FINALIZER`]. Those of the real provisioner never get it.
pub(crate) fn wants_finalizer(volume: &PersistentVolume) -> bool {
    let present = volume.has_finalizer(VOLUME_FINALIZER);
    has_delete_policy(volume)
        && match volume.is_deleting() {
            true => present && has_claim(volume),
            false => present || is_recorded(volume),
        }
}

pub(crate) fn volume_path(volume: &PersistentVolume) -> Option<&Path> {
    let spec = volume.spec.as_ref()?;
    let local = spec.local.as_ref().map(|local| &local.path);
    local.or(spec.host_path.as_ref().map(|host_path| &host_path.path)).map(Path::new)
}

/// Whether the pods of a node can use a volume.
pub(crate) fn is_accessible(volume: &PersistentVolume, node: &Node) -> bool {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.is_none_or(|required| required.node_selector_terms.iter().any(|term| term_matches(term, node)))
}
