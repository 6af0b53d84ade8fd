//! The volumes of pods, PersistentVolumes and PersistentVolumeClaims.
//!
//! Upstream: their parts of `pkg/apis/core`, `pkg/api/persistentvolume` and `pkg/api/persistentvolumeclaim`.

mod claim;
mod claim_spec;
mod defaults;
mod in_tree;
mod paths;
mod persistent_volume;
mod pod_volumes;
mod projected;
mod source;
#[cfg(test)]
mod tests;
mod warnings;

use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};

pub(crate) use self::claim_spec::{claim_spec_warnings, validate_claim_spec, validate_template_metadata};
pub(crate) use self::defaults::{set_claim_defaults, set_persistent_source_defaults, set_volume_defaults};
pub(crate) use self::paths::{validate_local_descending_path, validate_path_no_backsteps};
pub(crate) use self::persistent_volume::validate_inline_volume_spec;
pub(crate) use self::pod_volumes::validate_volumes;
pub(crate) use self::projected::validate_token_expiration;
pub(crate) use self::source::validate_csi_driver_name;
pub(crate) use self::warnings::volume_warnings;
use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<PersistentVolume>(), kind::<PersistentVolumeClaim>()];
