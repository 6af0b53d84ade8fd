//! The volumes of a pod. Upstream: `ValidateVolumes`.

use std::collections::HashSet;

use skiff_kube::core::{EphemeralVolumeSource, Volume};
use skiff_kube::meta::ObjectMeta;

use super::claim_spec::{validate_claim_spec, validate_template_metadata};
use super::in_tree::iscsi_interface_problems;
use super::source::{Field, Source, field, require, validate_one_source};
use crate::prelude::*;

/// The sources in upstream's order, which decides which of two is forbidden.
pub(super) fn sources(volume: &Volume) -> [Field<'_>; 30] {
    [
        field("emptyDir", &volume.empty_dir),
        field("hostPath", &volume.host_path),
        field("gitRepo", &volume.git_repo),
        field("gcePersistentDisk", &volume.gce_persistent_disk),
        field("awsElasticBlockStore", &volume.aws_elastic_block_store),
        field("secret", &volume.secret),
        field("nfs", &volume.nfs),
        field("iscsi", &volume.iscsi),
        field("glusterfs", &volume.glusterfs),
        field("flocker", &volume.flocker),
        field("persistentVolumeClaim", &volume.persistent_volume_claim),
        field("rbd", &volume.rbd),
        field("cinder", &volume.cinder),
        field("cephfs", &volume.cephfs),
        field("quobyte", &volume.quobyte),
        field("downwardAPI", &volume.downward_api),
        field("fc", &volume.fc),
        field("flexVolume", &volume.flex_volume),
        field("configMap", &volume.config_map),
        field("azureFile", &volume.azure_file),
        field("vsphereVolume", &volume.vsphere_volume),
        field("photonPersistentDisk", &volume.photon_persistent_disk),
        field("portworxVolume", &volume.portworx_volume),
        field("azureDisk", &volume.azure_disk),
        field("storageos", &volume.storageos),
        field("projected", &volume.projected),
        field("scaleIO", &volume.scale_io),
        field("csi", &volume.csi),
        field("ephemeral", &volume.ephemeral),
        field("image", &volume.image),
    ]
}

/// Validates the volumes at `path`, and returns the valid ones. `pod` is absent for a template.
pub(crate) fn validate_volumes<'a>(
    volumes: &'a [Volume],
    pod: Option<&ObjectMeta>,
    path: &Path,
    errors: &mut ErrorList,
) -> Vec<&'a Volume> {
    let ephemeral: HashSet<&str> = volumes
        .iter()
        .filter(|volume| volume.ephemeral.is_some())
        .map(|volume| volume.name.as_str())
        .collect();
    let pod_name = pod.map(|pod| pod.name.text()).filter(|name| !name.is_empty());
    let is_generated = |claim: &str| {
        let volume = pod_name.and_then(|pod| claim.strip_prefix(pod)?.strip_prefix('-'));
        volume.is_some_and(|volume| ephemeral.contains(volume))
    };
    let (mut names, mut valid) = (HashSet::new(), Vec::new());
    for (index, volume) in volumes.iter().enumerate() {
        if errors.is_full() {
            break;
        }
        let (path, mut found) = (path.index(index), ErrorList::default());
        validate_volume(volume, pod, &path, &mut found);
        if names.contains(&volume.name) {
            found.duplicate(path.child("name"), &volume.name);
        }
        if found.is_empty() {
            names.insert(&volume.name);
            valid.push(volume);
        }
        errors.extend(found);
        if let Some(claim) =
            volume.persistent_volume_claim.as_ref().filter(|claim| is_generated(&claim.claim_name))
        {
            let rule = "must not reference a PVC that gets created for an ephemeral volume";
            errors.invalid(path.child("persistentVolumeClaim.claimName"), &claim.claim_name, rule);
        }
    }
    valid
}

fn validate_volume(volume: &Volume, pod: Option<&ObjectMeta>, path: &Path, errors: &mut ErrorList) {
    let (name, name_path) = (&volume.name, path.child("name"));
    match (validate_one_source(&sources(volume), path, errors), pod.map(|pod| pod.name.text())) {
        (Some("ephemeral"), Some(pod)) if !pod.is_empty() && !name.is_empty() => {
            let claim = format!("{pod}-{name}");
            for problem in validation::dns1123_subdomain(&claim) {
                errors.invalid(&name_path, name, format!("PVC name {claim:?}: {problem}"));
            }
        }
        (Some("image"), Some(_)) => {
            let reference = volume.image.as_ref().map_or("", |image| image.reference.text());
            require(&[("image.reference", reference)], path, errors);
        }
        _ => {}
    }
    if let Some(iscsi) = &volume.iscsi {
        let problems = iscsi_interface_problems(name, &iscsi.target_portal, &iscsi.initiator_name);
        errors.invalid_each(&name_path, name, problems);
    }
    errors.required_valid(name_path, name, validation::dns1123_label);
}

impl Source for EphemeralVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let path = path.child("volumeClaimTemplate");
        let Some(template) = &self.volume_claim_template else { return errors.required(path, "") };
        validate_template_metadata(template.metadata.as_ref(), &path.child("metadata"), errors);
        validate_claim_spec(&template.spec, &path.child("spec"), errors);
    }
}
