//! Reconciles a volume. Upstream: `syncVolume` and `reclaimVolume` of `pv_controller.go`.

use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::storage::PROVISIONED_BY;
use skiff_kube::{Error, Object};

use super::{PersistentVolumeController, matching};
use crate::volume::{claim_key, claim_uid, optional, volume_key, volume_phase};

/// Of the names of upstream's built-in volume plugins, none of which provisions, deletes or recycles here.
pub(super) const IN_TREE_PREFIX: &str = "kubernetes.io/";
/// On a volume of a built-in plugin: the CSI driver that has taken it over.
const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";

fn reclaim_policy(volume: &PersistentVolume) -> &str {
    volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()).unwrap_or("Retain")
}

fn is_released(volume: &PersistentVolume) -> bool {
    matches!(volume_phase(volume), "Released" | "Failed")
}

/// The reason and message of the event for a volume whose reclaim policy nothing will carry out.
fn reclaim_failure(volume: &PersistentVolume) -> Option<(&'static str, String)> {
    if volume.annotation(MIGRATED_TO).is_some_and(|driver| !driver.is_empty()) {
        return None;
    }
    let is_csi = volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some());
    match (reclaim_policy(volume), volume.annotation(PROVISIONED_BY).unwrap_or_default()) {
        ("Retain", _) => None,
        ("Recycle", _) => {
            Some(("VolumeFailedRecycle", "No recycler plugin found for the volume!".to_owned()))
        }
        ("Delete", "") if !is_csi => {
            let (name, why) = (volume.name(), "no deletable volume plugin matched");
            Some((
                "VolumeFailedDelete",
                format!("error getting deleter volume plugin for volume {name:?}: {why}"),
            ))
        }
        ("Delete", plugin) if plugin.starts_with(IN_TREE_PREFIX) => {
            Some(("VolumeFailedDelete", format!("no volume plugin matched name: {plugin}")))
        }
        ("Delete", _) => None,
        _ => Some((
            "VolumeUnknownReclaimPolicy",
            "Volume has unrecognized PersistentVolumeReclaimPolicy".to_owned(),
        )),
    }
}

impl PersistentVolumeController {
    pub(super) async fn sync_volume(
        &self,
        context: &ReconcileContext,
        volume: PersistentVolume,
    ) -> Result<(), Error> {
        if claim_uid(&volume).is_none() {
            return self.set_volume_phase(context, volume, "Available", None).await.map(drop);
        }
        let Some(claim) = self.claim_of(context, &volume).await? else {
            return self.release(context, volume).await;
        };
        match volume_key(&claim) {
            None if !matching::has_volume_mode(&volume, &claim) => {
                let (why, target) = ("due to incompatible volumeMode.", "to requested PersistentVolumeClaim");
                let message = format!("Cannot bind PersistentVolume {target} {:?} {why}", claim.name());
                context.warning(&volume, "VolumeMismatch", message);
                let message = format!("Cannot bind PersistentVolume {:?} {target} {why}", volume.name());
                context.warning(&claim, "VolumeMismatch", message);
                Ok(())
            }
            // The claim's reconcile completes the binding.
            None => Ok(()),
            Some(key) if key == volume.key() => {
                self.set_volume_phase(context, volume, "Bound", None).await.map(drop)
            }
            // It was provisioned for a claim that has found another meanwhile.
            Some(_) if volume.annotation(PROVISIONED_BY).is_some() && reclaim_policy(&volume) == "Delete" => {
                self.release(context, volume).await
            }
            Some(_) => self.unbind(context, &volume).await,
        }
    }

    /// The claim with the UID in a volume's `claimRef`; `None` if it is gone.
    async fn claim_of(
        &self,
        context: &ReconcileContext,
        volume: &PersistentVolume,
    ) -> Result<Option<PersistentVolumeClaim>, Error> {
        let Some(key) = claim_key(volume) else { return Ok(None) };
        let is_own = |claim: &PersistentVolumeClaim| claim_uid(volume) == Some(claim.uid());
        let cached = self.claims.get_decoded(&key)?.filter(is_own);
        if cached.is_some() || is_released(volume) {
            return Ok(cached);
        }
        // A released volume may be deleted with its data, so the cache is not enough.
        Ok(optional(context.get_live(&self.claims, &key).await)?.filter(is_own))
    }

    /// Marks a volume Released, on which its provisioner deletes it if the reclaim policy says so.
    async fn release(&self, context: &ReconcileContext, mut volume: PersistentVolume) -> Result<(), Error> {
        if !is_released(&volume) {
            volume = self.set_volume_phase(context, volume, "Released", None).await?;
        }
        if volume_phase(&volume) != "Failed"
            && let Some((reason, message)) = reclaim_failure(&volume)
        {
            let volume = self.set_volume_phase(context, volume, "Failed", Some(&message)).await?;
            context.warning(&volume, reason, message);
        }
        Ok(())
    }
}
