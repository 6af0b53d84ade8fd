//! The defaults of volume sources and claims.

use skiff_kube::core::{
    AzureDiskVolumeSource, DownwardAPIVolumeFile, HostPathVolumeSource, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PersistentVolumeSpec, Volume,
};

use super::pod_volumes::sources;
use crate::core::pod::{default_pull_policy, set_resource_list_defaults};
use crate::prelude::*;

const FILE_MODE: i32 = 0o644;
const TOKEN_SECONDS: i64 = 3600;

/// Sets the defaults of the sources that a pod's volume and a PersistentVolume have under the same field names.
macro_rules! set_shared_source_defaults {
    ($volume:expr) => {
        $volume.host_path.iter_mut().for_each(set_host_path_defaults);
        $volume.azure_disk.iter_mut().for_each(set_azure_disk_defaults);
        if let Some(iscsi) = &mut $volume.iscsi {
            iscsi.iscsi_interface.default_to("default");
        }
        if let Some(rbd) = &mut $volume.rbd {
            rbd.pool.default_to("rbd");
            rbd.user.default_to("admin");
            rbd.keyring.default_to("/etc/ceph/keyring");
        }
        if let Some(scale_io) = &mut $volume.scale_io {
            scale_io.storage_mode.default_to("ThinProvisioned");
            scale_io.fs_type.default_to("xfs");
        }
    };
}

fn set_host_path_defaults(host_path: &mut HostPathVolumeSource) {
    host_path.type_.get_or_insert_default();
}

fn set_azure_disk_defaults(disk: &mut AzureDiskVolumeSource) {
    disk.caching_mode.get_or_insert_with(|| "ReadWrite".into());
    disk.fs_type.get_or_insert_with(|| "ext4".into());
    disk.kind.get_or_insert_with(|| "Shared".into());
    disk.read_only.get_or_insert(false);
}

fn set_downward_api_defaults(files: &mut [DownwardAPIVolumeFile]) {
    files
        .iter_mut()
        .flat_map(|file| &mut file.field_ref)
        .for_each(|field| field.api_version.default_to("v1"));
}

/// Sets the defaults of a pod's volume; one without a source is an emptyDir.
pub(crate) fn set_volume_defaults(volume: &mut Volume) {
    if sources(volume).iter().all(Option::is_none) {
        volume.empty_dir = Some(Default::default());
    }
    set_shared_source_defaults!(volume);
    if let Some(image) = &mut volume.image {
        image.pull_policy.default_to(default_pull_policy(image.reference.text()));
    }
    if let Some(secret) = &mut volume.secret {
        secret.default_mode.get_or_insert(FILE_MODE);
    }
    if let Some(config_map) = &mut volume.config_map {
        config_map.default_mode.get_or_insert(FILE_MODE);
    }
    if let Some(downward) = &mut volume.downward_api {
        downward.default_mode.get_or_insert(FILE_MODE);
        set_downward_api_defaults(downward.items.items_mut());
    }
    if let Some(projected) = &mut volume.projected {
        projected.default_mode.get_or_insert(FILE_MODE);
        for source in projected.sources.items_mut() {
            if let Some(downward) = &mut source.downward_api {
                set_downward_api_defaults(downward.items.items_mut());
            }
            if let Some(token) = &mut source.service_account_token {
                token.expiration_seconds.get_or_insert(TOKEN_SECONDS);
            }
        }
    }
    if let Some(template) = volume.ephemeral.as_mut().and_then(|source| source.volume_claim_template.as_mut())
    {
        set_claim_spec_defaults(&mut template.spec);
    }
}

/// Sets the defaults that the spec of a PersistentVolume also gets inside a VolumeAttachment.
pub(crate) fn set_persistent_source_defaults(spec: &mut PersistentVolumeSpec) {
    set_resource_list_defaults(&mut spec.capacity);
    set_shared_source_defaults!(spec);
}

fn set_claim_spec_defaults(spec: &mut PersistentVolumeClaimSpec) {
    spec.volume_mode.get_or_insert_with(|| "Filesystem".into());
    if let Some(resources) = &mut spec.resources {
        set_resource_list_defaults(&mut resources.limits);
        set_resource_list_defaults(&mut resources.requests);
    }
}

/// Sets the defaults of a claim, or of a StatefulSet's claim template.
pub(crate) fn set_claim_defaults(claim: &mut PersistentVolumeClaim) {
    set_claim_spec_defaults(claim.spec.get_or_insert_default());
    let status = claim.status.get_or_insert_default();
    status.phase.default_to("Pending");
    set_resource_list_defaults(&mut status.capacity);
    set_resource_list_defaults(&mut status.allocated_resources);
}
