//! Which volume suits a claim.
//!
//! Upstream: `index.go`, `checkVolumeSatisfyClaim`, and `FindMatchingVolume` of `component-helpers/storage`.

use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::labels::Selector;
use skiff_kube::{Error, Object, storage};

use crate::volume::{claim_ref, claim_uid, volume_phase};

/// Why a volume does not suit a claim.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("the volume is marked for deletion {0:?}")]
    Deleting(String),
    #[error("requested PV is too small")]
    TooSmall,
    #[error("storageClassName does not match")]
    Class,
    #[error("volumeAttributesClassName does not match")]
    AttributesClass,
    #[error("incompatible volumeMode")]
    VolumeMode,
    #[error("incompatible accessMode")]
    AccessMode,
}

pub(super) fn has_volume_mode(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let offered = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    let requested = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    offered.unwrap_or("Filesystem") == requested.unwrap_or("Filesystem")
}

fn access_modes(volume: &PersistentVolume) -> &[String] {
    volume.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default()
}

/// Checks all but the selector, which does not apply to a volume that is named. A `claimRef` overrides the class.
pub(super) fn check(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Result<(), Mismatch> {
    let require = |condition: bool, mismatch: Mismatch| if condition { Ok(()) } else { Err(mismatch) };
    if volume.is_deleting() {
        return Err(Mismatch::Deleting(volume.name().to_owned()));
    }
    require(storage::capacity_bytes(volume) >= storage::requested_bytes(claim), Mismatch::TooSmall)?;
    let is_reserved = storage::is_bound_to_claim(volume, claim);
    require(is_reserved || storage::volume_class(volume) == storage::claim_class(claim), Mismatch::Class)?;
    let offered = volume.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let requested = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_deref());
    require(offered.unwrap_or_default() == requested.unwrap_or_default(), Mismatch::AttributesClass)?;
    require(has_volume_mode(volume, claim), Mismatch::VolumeMode)?;
    let mut modes = claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    require(modes.all(|mode| access_modes(volume).contains(mode)), Mismatch::AccessMode)
}

/// A volume whose `claimRef` names the claim; else the Available one with the fewest access modes and, among
/// those, the smallest.
pub(super) fn best_match(
    claim: &PersistentVolumeClaim,
    volumes: impl Iterator<Item = PersistentVolume>,
) -> Result<Option<PersistentVolume>, Error> {
    let selector =
        claim.spec.as_ref().and_then(|spec| spec.selector.as_ref()).map(Selector::new).transpose()?;
    let is_offered = |volume: &PersistentVolume| match claim_ref(volume) {
        Some(_) => storage::is_bound_to_claim(volume, claim),
        None => {
            volume_phase(volume) == "Available"
                && selector
                    .as_ref()
                    .is_none_or(|selector| selector.matches_set(volume.metadata.labels.as_ref()))
        }
    };
    let suitable = volumes.filter(|volume| is_offered(volume) && check(volume, claim).is_ok());
    Ok(suitable.min_by_key(|volume| {
        let unclaimed = (claim_uid(volume).is_none(), claim_ref(volume).is_none());
        (unclaimed, access_modes(volume).len(), storage::capacity_bytes(volume))
    }))
}
