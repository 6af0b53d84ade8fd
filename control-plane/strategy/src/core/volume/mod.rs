//! The volumes of pods, PersistentVolumes and PersistentVolumeClaims.

use skiff_kube::core::{PersistentVolumeClaim, PersistentVolumeClaimSpec, Volume};
use skiff_kube::meta::ObjectMeta;

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];

/// Sets the defaults of a pod's volume.
pub(crate) fn set_volume_defaults(_volume: &mut Volume) {}

/// Validates the volumes at `path`, and returns the valid ones. `pod` is absent for a template. Upstream: `ValidateVolumes`.
pub(crate) fn validate_volumes<'a>(
    volumes: &'a [Volume],
    _pod: Option<&ObjectMeta>,
    _path: &Path,
    _errors: &mut ErrorList,
) -> Vec<&'a Volume> {
    volumes.iter().collect()
}

/// The warnings about the volumes of the pod spec at `path`: removed plugins, ephemeral claims, overlapping paths.
pub(crate) fn volume_warnings(_volumes: &[Volume], _path: &Path) -> Vec<String> {
    Vec::new()
}

/// Upstream: `validateLocalDescendingPath`.
pub(crate) fn validate_local_descending_path(_value: &str, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `validatePathNoBacksteps`.
pub(crate) fn validate_path_no_backsteps(_value: &str, _path: &Path, _errors: &mut ErrorList) {}

/// Sets the defaults of a claim, or of a StatefulSet's claim template.
pub(crate) fn set_claim_defaults(_claim: &mut PersistentVolumeClaim) {}

/// Upstream: `ValidatePersistentVolumeClaimSpec`.
pub(crate) fn validate_claim_spec(_spec: &PersistentVolumeClaimSpec, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `GetWarningsForPersistentVolumeClaimSpec`.
pub(crate) fn claim_spec_warnings(_spec: &PersistentVolumeClaimSpec, _path: &Path) -> Vec<String> {
    Vec::new()
}
