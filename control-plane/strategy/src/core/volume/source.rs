//! Volume sources: the rule that a volume has exactly one, and the local, NFS and CSI ones.

use skiff_kube::core::{
    CSIPersistentVolumeSource, CSIVolumeSource, EmptyDirVolumeSource, HostPathVolumeSource,
    ImageVolumeSource, LocalVolumeSource, NFSVolumeSource, PersistentVolumeClaimVolumeSource,
};
use skiff_kube::quantity;

use super::paths::validate_path_no_backsteps;
use crate::prelude::*;

const MAX_DRIVER_NAME_BYTES: usize = 63;
const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

/// A volume source of a pod or a PersistentVolume.
pub(super) trait Source {
    fn validate(&self, path: &Path, errors: &mut ErrorList);

    /// Whether it is accepted after another source.
    fn may_follow(&self) -> bool {
        false
    }
}

/// A source that is set, with the name of its field.
pub(super) type Field<'a> = Option<(&'static str, &'a dyn Source)>;

pub(super) fn field<'a>(name: &'static str, source: &'a Option<impl Source>) -> Field<'a> {
    source.as_ref().map(|source| (name, source as &dyn Source))
}

/// Validates the first source, forbids the others, and returns the name of the first. The misspelt paths are
/// upstream's.
pub(super) fn validate_one_source(
    fields: &[Field],
    path: &Path,
    errors: &mut ErrorList,
) -> Option<&'static str> {
    let mut first = None;
    for &(name, source) in fields.iter().flatten() {
        if first.is_none() || source.may_follow() {
            first.get_or_insert(name);
            source.validate(
                &path.child(if name == "gcePersistentDisk" { "persistentDisk" } else { name }),
                errors,
            );
            continue;
        }
        let name = match name {
            "cephfs" => "cephFS",
            "downwardAPI" => "downwarAPI",
            name => name,
        };
        errors.forbidden(path.child(name), "may not specify more than 1 volume type");
    }
    if first.is_none() {
        errors.required(path, "must specify a volume type");
    }
    first
}

/// Adds `Required` for each named field whose value is empty.
pub(super) fn require(fields: &[(&str, &str)], path: &Path, errors: &mut ErrorList) {
    for (name, _) in fields.iter().filter(|(_, value)| value.is_empty()) {
        errors.required(path.child(name), "");
    }
}

/// Validates the name of a CSI driver, which may have capitals. Upstream: `ValidateCSIDriverName`.
pub(crate) fn validate_csi_driver_name(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.len() > MAX_DRIVER_NAME_BYTES {
        errors.too_long(path, MAX_DRIVER_NAME_BYTES);
    }
    errors.required_valid(path, name, |name| validation::dns1123_subdomain(&name.to_lowercase()));
}

impl Source for EmptyDirVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        if self.size_limit.as_ref().is_some_and(|limit| quantity::nanos(limit) < 0) {
            errors.forbidden(path.child("sizeLimit"), "SizeLimit field must be a valid resource quantity");
        }
    }
}

impl Source for HostPathVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        if self.path.is_empty() {
            return errors.required(path.child("path"), "");
        }
        validate_path_no_backsteps(&self.path, &path.child("path"), errors);
        errors.one_of(path.child("type"), self.type_.text(), HOST_PATH_TYPES);
    }
}

impl Source for LocalVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("path", &self.path)], path, errors);
        validate_path_no_backsteps(&self.path, &path.child("path"), errors);
    }
}

impl Source for ImageVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let policies = ["Always", "IfNotPresent", "Never"];
        errors.required_one_of(path.child("pullPolicy"), self.pull_policy.text(), &policies);
    }
}

impl Source for PersistentVolumeClaimVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("claimName", &self.claim_name)], path, errors);
    }
}

impl Source for NFSVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("server", &self.server), ("path", &self.path)], path, errors);
        if !self.path.starts_with('/') {
            errors.invalid(path.child("path"), &self.path, "must be an absolute path");
        }
    }
}

impl Source for CSIVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_csi_driver_name(&self.driver, &path.child("driver"), errors);
        match self.node_publish_secret_ref.as_ref().map(|secret| secret.name.as_str()) {
            None => {}
            Some("") => errors.required(path.child("nodePublishSecretRef.name"), ""),
            Some(name) => errors.invalid_each(path.child("name"), name, validation::dns1123_subdomain(name)),
        }
    }
}

impl Source for CSIPersistentVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_csi_driver_name(&self.driver, &path.child("driver"), errors);
        require(&[("volumeHandle", &self.volume_handle)], path, errors);
        // Upstream does not validate nodeStageSecretRef.
        for (name, secret) in [
            ("controllerPublishSecretRef", &self.controller_publish_secret_ref),
            ("controllerExpandSecretRef", &self.controller_expand_secret_ref),
            ("nodePublishSecretRef", &self.node_publish_secret_ref),
            ("nodeExpandSecretRef", &self.node_expand_secret_ref),
        ] {
            let Some(secret) = secret else { continue };
            let path = path.child(name);
            errors.required_valid(path.child("name"), secret.name.text(), validation::dns1123_subdomain);
            errors.required_valid(
                path.child("namespace"),
                secret.namespace.text(),
                validation::dns1123_label,
            );
        }
    }
}
