//! PersistentVolume. Upstream: `pkg/registry/core/persistentvolume`.

use skiff_kube::core::{
    NodeSelectorRequirement, PersistentVolume, PersistentVolumeSpec, PersistentVolumeStatus,
    VolumeNodeAffinity,
};

use super::claim::class_annotation_warning;
use super::claim_spec::{
    STORAGE, VOLUME_MODES, storage, validate_access_modes, validate_basic_resource, validate_class_name,
    validate_positive,
};
use super::defaults::set_persistent_source_defaults;
use super::in_tree::iscsi_interface_problems;
use super::paths::is_root;
use super::source::{Field, field, validate_one_source};
use super::warnings::removed_plugin_warnings;
use crate::core::scheduling::{node_selector_term_warnings, validate_node_selector};
use crate::prelude::*;

const MOUNT_OPTIONS_ANNOTATION: &str = "volume.beta.kubernetes.io/mount-options";
const WITHOUT_MOUNT_OPTIONS: &[&str] =
    &["hostPath", "flocker", "fc", "flexVolume", "portworxVolume", "scaleIO", "local", "storageos", "csi"];
/// The beta node labels, each with the label that may replace it in a node affinity.
const GA_LABELS: &[(&str, &str)] = &[
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
];

impl Strategy for PersistentVolume {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default().phase.default_to("Pending");
        let spec = self.spec.get_or_insert_default();
        spec.persistent_volume_reclaim_policy.default_to("Retain");
        spec.volume_mode.get_or_insert_with(|| "Filesystem".into());
        set_persistent_source_defaults(spec);
    }

    fn prepare_for_create(&mut self) {
        self.status = Some(PersistentVolumeStatus {
            phase: Some("Pending".into()),
            last_phase_transition_time: Some(skiff_kube::now()),
            ..Default::default()
        });
    }

    fn prepare_for_subresource(&mut self, old: &Self, _subresource: Subresource) {
        let (Some(status), Some(old)) = (&mut self.status, &old.status) else { return };
        let time = &mut status.last_phase_transition_time;
        if time.is_none() {
            time.clone_from(&old.last_phase_transition_time);
        }
        if status.phase != old.phase && *time == old.last_phase_transition_time {
            *time = Some(skiff_kube::now());
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        validate_spec(spec, self.metadata.name.text(), &Path::new("spec"), errors);
        if has_mount_options_annotation(self)
            && sources(spec).iter().flatten().all(|(name, _)| WITHOUT_MOUNT_OPTIONS.contains(name))
        {
            let path = Path::new("metadata.annotations").child(MOUNT_OPTIONS_ANNOTATION);
            errors.forbidden(path, "may not specify mount options for this volume type");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        let (Some(spec), Some(old)) = (&self.spec, &old.spec) else { return };
        let mut source = source_only(spec);
        if let Some(csi) = &mut source.csi
            && old.csi.as_ref().is_some_and(|old| old.controller_expand_secret_ref.is_none())
        {
            csi.controller_expand_secret_ref = None;
        }
        if source != source_only(old) {
            errors.forbidden(
                "spec.persistentvolumesource",
                "spec.persistentvolumesource is immutable after creation",
            );
        }
        errors.immutable("volumeMode", &spec.volume_mode, &old.volume_mode);
        if old.node_affinity.as_ref().is_some_and(|old| !is_same_affinity(spec.node_affinity.as_ref(), old)) {
            let rule = "field is immutable, except for updating from beta label to GA";
            errors.invalid("nodeAffinity", &spec.node_affinity, rule);
        }
        if old.volume_attributes_class_name.is_some() && spec.volume_attributes_class_name.is_none() {
            errors
                .forbidden("spec.volumeAttributesClassName", "update from non-nil value to nil is forbidden");
        }
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::from_iter(class_annotation_warning(&self.metadata));
        if has_mount_options_annotation(self) {
            let advice = "deprecated since v1.31; use \"mountOptions\" attribute instead";
            warnings.push(format!("metadata.annotations[{MOUNT_OPTIONS_ANNOTATION}]: {advice}"));
        }
        warnings.extend(self.spec.iter().flat_map(spec_warnings));
        warnings
    }
}

fn has_mount_options_annotation(volume: &PersistentVolume) -> bool {
    volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(MOUNT_OPTIONS_ANNOTATION))
}

/// The sources in upstream's order, which decides which of two is forbidden.
fn sources(spec: &PersistentVolumeSpec) -> [Field<'_>; 22] {
    [
        field("hostPath", &spec.host_path),
        field("gcePersistentDisk", &spec.gce_persistent_disk),
        field("awsElasticBlockStore", &spec.aws_elastic_block_store),
        field("glusterfs", &spec.glusterfs),
        field("flocker", &spec.flocker),
        field("nfs", &spec.nfs),
        field("rbd", &spec.rbd),
        field("quobyte", &spec.quobyte),
        field("cephfs", &spec.cephfs),
        field("iscsi", &spec.iscsi),
        field("cinder", &spec.cinder),
        field("fc", &spec.fc),
        field("flexVolume", &spec.flex_volume),
        field("azureFile", &spec.azure_file),
        field("vsphereVolume", &spec.vsphere_volume),
        field("photonPersistentDisk", &spec.photon_persistent_disk),
        field("portworxVolume", &spec.portworx_volume),
        field("azureDisk", &spec.azure_disk),
        field("scaleIO", &spec.scale_io),
        field("local", &spec.local),
        field("storageos", &spec.storageos),
        field("csi", &spec.csi),
    ]
}

fn source_only(spec: &PersistentVolumeSpec) -> PersistentVolumeSpec {
    PersistentVolumeSpec {
        access_modes: None,
        capacity: None,
        claim_ref: None,
        mount_options: None,
        node_affinity: None,
        persistent_volume_reclaim_policy: None,
        storage_class_name: None,
        volume_attributes_class_name: None,
        volume_mode: None,
        ..spec.clone()
    }
}

/// Whether an affinity is the old one, in which GA labels may have replaced beta labels.
fn is_same_affinity(affinity: Option<&VolumeNodeAffinity>, old: &VolumeNodeAffinity) -> bool {
    fn requirements(affinity: &mut VolumeNodeAffinity) -> impl Iterator<Item = &mut NodeSelectorRequirement> {
        let terms = affinity.required.iter_mut().flat_map(|selector| &mut selector.node_selector_terms);
        terms.flat_map(|term| {
            term.match_expressions.items_mut().iter_mut().chain(term.match_fields.items_mut())
        })
    }
    let (Some(mut affinity), mut old) = (affinity.cloned(), old.clone()) else { return false };
    for (new, old) in requirements(&mut affinity).zip(requirements(&mut old)) {
        if GA_LABELS.contains(&(&old.key, &new.key)) {
            old.key.clone_from(&new.key);
        }
    }
    affinity == old
}

fn validate_spec(spec: &PersistentVolumeSpec, name: &str, path: &Path, errors: &mut ErrorList) {
    validate_access_modes(spec.access_modes.items(), "", path, errors);
    validate_capacity(spec, &path.child("capacity"), errors);
    let policy = spec.persistent_volume_reclaim_policy.text();
    errors.one_of(path.child("persistentVolumeReclaimPolicy"), policy, &["Delete", "Recycle", "Retain"]);
    let required = path.child("nodeAffinity.required");
    match spec.node_affinity.as_ref().map(|affinity| &affinity.required) {
        None => {}
        Some(None) => errors.required(required, "must specify required node constraints"),
        Some(Some(selector)) => validate_node_selector(selector, &required, errors),
    }
    validate_source(spec, name, path, errors);
    validate_class_name(spec.storage_class_name.text(), &path.child("storageClassName"), errors);
    errors.one_of(path.child("volumeMode"), spec.volume_mode.text(), VOLUME_MODES);
    if let Some(class) = &spec.volume_attributes_class_name {
        let class_path = path.child("volumeAttributesClassName");
        if class.is_empty() {
            errors.required(&class_path, "an empty string is disallowed");
        }
        validate_class_name(class, &class_path, errors);
        if spec.csi.is_none() {
            errors.required(path.child("csi"), "has to be specified when using volumeAttributesClassName");
        }
    }
}

fn validate_capacity(spec: &PersistentVolumeSpec, path: &Path, errors: &mut ErrorList) {
    let count = spec.capacity.as_ref().map_or(0, |capacity| capacity.len());
    if count == 0 {
        errors.required(path, "");
    }
    if count > 1 || storage(&spec.capacity).is_none() {
        errors.not_supported(path, &spec.capacity, &[STORAGE]);
    }
    for (name, size) in spec.capacity.iter().flatten() {
        validate_basic_resource(size, &path.key(name), errors);
        validate_positive(size, &path.key(name), errors);
    }
}

fn validate_source(spec: &PersistentVolumeSpec, name: &str, path: &Path, errors: &mut ErrorList) {
    match (validate_one_source(&sources(spec), path, errors), &spec.iscsi) {
        (Some("local"), _) if spec.node_affinity.is_none() => {
            errors.required(path.child("nodeAffinity"), "Local volume requires node affinity");
        }
        (Some("iscsi"), Some(iscsi)) => {
            let problems = iscsi_interface_problems(name, &iscsi.target_portal, &iscsi.initiator_name);
            errors.invalid_each(path.child("iscsi.targetportal"), &iscsi.target_portal, problems);
        }
        _ => {}
    }
    let is_recycled = spec.persistent_volume_reclaim_policy.text() == "Recycle";
    if is_recycled && spec.host_path.as_ref().is_some_and(|host_path| is_root(&host_path.path)) {
        let rule = "may not be 'recycle' for a hostPath mount of '/'";
        errors.forbidden(path.child("persistentVolumeReclaimPolicy"), rule);
    }
}

/// Validates the spec that CSI migration makes of a pod's volume, in a VolumeAttachment.
pub(crate) fn validate_inline_volume_spec(spec: &PersistentVolumeSpec, path: &Path, errors: &mut ErrorList) {
    let unset = "may not be specified";
    let policy = spec.persistent_volume_reclaim_policy.text();
    let is_block = spec.volume_mode.as_ref().is_some_and(|mode| mode != "Filesystem");
    let forbidden = [
        ("claimRef", spec.claim_ref.is_some(), unset),
        ("capacity", spec.capacity.is_some(), unset),
        ("persistentVolumeReclaimPolicy", !["", "Retain"].contains(&policy), "may only be Retain"),
        ("nodeAffinity", spec.node_affinity.is_some(), unset),
        ("storageClassName", spec.storage_class_name.is_some(), unset),
        ("volumeMode", is_block, "may not specify volumeMode other than Filesystem"),
    ];
    for (name, _, rule) in forbidden.iter().filter(|(_, is_broken, _)| *is_broken) {
        errors.forbidden(path.child(name), format!("{rule} in the context of inline volumes"));
    }
    if spec.csi.is_none() {
        errors.required(path.child("csi"), "has to be specified in the context of inline volumes");
    }
    validate_access_modes(spec.access_modes.items(), "", path, errors);
    validate_source(spec, "", path, errors);
}

fn spec_warnings(spec: &PersistentVolumeSpec) -> Vec<String> {
    let (path, mut warnings) = (Path::new("spec"), Vec::new());
    if spec.persistent_volume_reclaim_policy.text() == "Recycle" {
        let warning = "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the \
                       recommended approach is to use dynamic provisioning.";
        warnings.push(warning.to_owned());
    }
    for selector in spec.node_affinity.iter().flat_map(|affinity| &affinity.required) {
        for (path, term) in
            path.each("nodeAffinity.required.nodeSelectorTerms", &selector.node_selector_terms)
        {
            warnings.extend(node_selector_term_warnings(term, &path));
        }
    }
    let plugins = [
        ("cephfs", spec.cephfs.is_some()),
        ("photonPersistentDisk", spec.photon_persistent_disk.is_some()),
        ("scaleIO", spec.scale_io.is_some()),
        ("storageOS", spec.storageos.is_some()),
        ("glusterfs", spec.glusterfs.is_some()),
        ("rbd", spec.rbd.is_some()),
    ];
    warnings.extend(removed_plugin_warnings(&plugins, &path));
    warnings
}
