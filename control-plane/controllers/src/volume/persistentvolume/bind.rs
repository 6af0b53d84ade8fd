//! The writes of the PersistentVolume controller. Upstream: `bind`, `unbindVolume` and the status updates of
//! `pv_controller.go`.

use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimStatus};
use skiff_kube::storage::{self, BIND_COMPLETED, BOUND_BY_CONTROLLER};
use skiff_kube::{Error, Lister, Object, Patch, Quantity, quantity};

use super::PersistentVolumeController;
use crate::volume::{PRE_RESIZE_CAPACITY, claim_uid, volume_key, volume_phase};

/// Writes a change unless the object has changed since it was read. Unlike [`ReconcileContext::modify`] it does not
/// retry: the decision rested on what was read.
pub(super) async fn update<K: Object>(
    context: &ReconcileContext,
    lister: &Lister<K>,
    old: &K,
    subresource: &str,
    change: impl FnOnce(&mut K),
) -> Result<K, Error> {
    let mut new = old.clone();
    change(&mut new);
    let Some(patch) = Patch::between(old, &new) else { return Ok(new) };
    let written = context.write(lister, lister.resource().patch(&old.key(), subresource, &patch)).await?;
    // As in the cache, so that the next patch has only what changes.
    let mut written = K::decode(&written)?;
    written.metadata_mut().managed_fields = None;
    Ok(written)
}

pub(super) fn annotate(object: &mut impl Object, key: &str, value: &str) {
    object.metadata_mut().annotations.get_or_insert_default().insert(key.to_owned(), value.to_owned());
}

impl PersistentVolumeController {
    /// Binds a volume and a claim to each other, or completes that.
    pub(super) async fn bind(
        &self,
        context: &ReconcileContext,
        volume: &PersistentVolume,
        claim: &PersistentVolumeClaim,
    ) -> Result<(), Error> {
        let volume = self.set_claim_ref(context, volume, claim).await?;
        let volume = self.set_volume_phase(context, volume, "Bound", None).await?;
        let complete = |claim: &mut PersistentVolumeClaim| {
            if volume_key(claim).is_none() {
                claim.spec.get_or_insert_default().volume_name = Some(volume.name().to_owned());
                annotate(claim, BOUND_BY_CONTROLLER, "yes");
            }
            if claim.annotation(BIND_COMPLETED).is_none() {
                annotate(claim, BIND_COMPLETED, "yes");
            }
        };
        let claim = update(context, &self.claims, claim, "", complete).await?;
        let bound =
            |claim: &mut PersistentVolumeClaim| set_bound(claim.status.get_or_insert_default(), &volume);
        update(context, &self.claims, &claim, "status", bound).await.map(drop)
    }

    /// The step of a binding that decides it.
    pub(super) async fn set_claim_ref(
        &self,
        context: &ReconcileContext,
        volume: &PersistentVolume,
        claim: &PersistentVolumeClaim,
    ) -> Result<PersistentVolume, Error> {
        let take = |volume: &mut PersistentVolume| {
            let is_reserved = storage::is_bound_to_claim(volume, claim);
            if !is_reserved {
                annotate(volume, BOUND_BY_CONTROLLER, "yes");
            }
            if !is_reserved || claim_uid(volume).is_none() {
                volume.spec.get_or_insert_default().claim_ref = Some(claim.versioned_reference());
            }
        };
        update(context, &self.volumes, volume, "", take).await
    }

    /// Frees a volume whose claim got another. A user's `claimRef` stays, as a reservation.
    pub(super) async fn unbind(
        &self,
        context: &ReconcileContext,
        volume: &PersistentVolume,
    ) -> Result<(), Error> {
        let free = |volume: &mut PersistentVolume| {
            let chosen = volume.metadata.annotations.as_mut().and_then(|all| all.remove(BOUND_BY_CONTROLLER));
            let reference = &mut volume.spec.get_or_insert_default().claim_ref;
            match chosen {
                Some(_) => *reference = None,
                None => reference.iter_mut().for_each(|reference| reference.uid = None),
            }
        };
        let volume = update(context, &self.volumes, volume, "", free).await?;
        self.set_volume_phase(context, volume, "Available", None).await.map(drop)
    }

    pub(super) async fn set_volume_phase(
        &self,
        context: &ReconcileContext,
        volume: PersistentVolume,
        phase: &str,
        message: Option<&str>,
    ) -> Result<PersistentVolume, Error> {
        if volume_phase(&volume) == phase {
            return Ok(volume);
        }
        let set = |volume: &mut PersistentVolume| {
            let status = volume.status.get_or_insert_default();
            (status.phase, status.message) = (Some(phase.to_owned()), message.map(str::to_owned));
        };
        update(context, &self.volumes, &volume, "status", set).await
    }

    /// Sets the phase of a claim that has no volume: Pending or Lost.
    pub(super) async fn set_unbound(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        phase: &str,
    ) -> Result<(), Error> {
        let set = |claim: &mut PersistentVolumeClaim| {
            let status = claim.status.get_or_insert_default();
            status.phase = Some(phase.to_owned());
            (status.access_modes, status.capacity, status.current_volume_attributes_class_name) =
                (None, None, None);
        };
        update(context, &self.claims, claim, "status", set).await.map(drop)
    }
}

fn set_bound(status: &mut PersistentVolumeClaimStatus, volume: &PersistentVolume) {
    let Some(spec) = &volume.spec else { return };
    status.access_modes.clone_from(&spec.access_modes);
    // From then on the capacity and the attributes class are the resizer's and the kubelet's to report.
    let previous = status.phase.replace("Bound".to_owned());
    if previous.as_deref() == Some("Pending") {
        status.current_volume_attributes_class_name.clone_from(&spec.volume_attributes_class_name);
    }
    if previous.as_deref() != Some("Bound") {
        status.capacity.clone_from(&spec.capacity);
        let before = volume.annotation(PRE_RESIZE_CAPACITY).map(|size| Quantity(size.to_owned()));
        if let Some(size) = before.filter(quantity::is_valid) {
            status.capacity.get_or_insert_default().insert("storage".to_owned(), size);
        }
    }
}
