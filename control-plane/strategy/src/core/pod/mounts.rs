//! Validation of a container's volume mounts and block devices.
//!
//! Upstream: `ValidateVolumeMounts` and `ValidateVolumeDevices` in `pkg/apis/core/validation`.

use std::collections::{HashMap, HashSet};

use skiff_kube::core::{Container, Volume, VolumeMount};

use super::validate_enum;
use crate::core::volume::validate_local_descending_path;
use crate::prelude::*;

/// The valid volumes of a pod, by name.
pub(super) type Volumes<'a> = HashMap<&'a str, &'a Volume>;

/// Validates `volumeMounts` and `volumeDevices` of the container at `path`.
pub(super) fn validate(container: &Container, volumes: &Volumes, path: &Path, errors: &mut ErrorList) {
    validate_mounts(container, volumes, path, errors);
    validate_devices(container, volumes, path, errors);
}

fn validate_mounts(container: &Container, volumes: &Volumes, path: &Path, errors: &mut ErrorList) {
    let devices = container.volume_devices.items().iter();
    let (device_names, device_paths): (HashSet<_>, HashSet<_>) =
        devices.map(|device| (&device.name, &device.device_path)).unzip();
    let is_privileged =
        container.security_context.as_ref().and_then(|context| context.privileged) == Some(true);
    let (list, mut mount_paths) = (path.child("volumeMounts"), HashSet::new());
    for (path, mount) in path.items("volumeMounts", &container.volume_mounts) {
        let VolumeMount { name, mount_path, .. } = mount;
        if name.is_empty() {
            errors.required(path.child("name"), "");
        }
        if !volumes.contains_key(name.as_str()) {
            errors.not_found(path.child("name"), name);
        }
        if mount_path.is_empty() {
            errors.required(path.child("mountPath"), "");
        }
        if !mount_paths.insert(mount_path) {
            errors.invalid(path.child("mountPath"), mount_path, "must be unique");
        }
        if device_names.contains(name) {
            errors.invalid(path.child("name"), name, "must not already exist in volumeDevices");
        }
        if device_paths.contains(mount_path) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.invalid(path.child("mountPath"), mount_path, detail);
        }
        // From here on, upstream mostly leaves the index out of the paths.
        if let Some(sub_path) = &mount.sub_path {
            validate_local_descending_path(sub_path, &list.child("subPath"), errors);
        }
        if let Some(expression) = &mount.sub_path_expr {
            if mount.sub_path.is_some() {
                let detail = "subPathExpr and subPath are mutually exclusive";
                errors.invalid(path.child("subPathExpr"), expression, detail);
            }
            validate_local_descending_path(expression, &list.child("subPathExpr"), errors);
        }
        validate_modes(mount, is_privileged, &list, errors);
    }
}

fn validate_modes(mount: &VolumeMount, is_privileged: bool, path: &Path, errors: &mut ErrorList) {
    let (propagation, recursive) = (&mount.mount_propagation, &mount.recursive_read_only);
    validate_enum(
        path,
        "mountPropagation",
        propagation,
        &["Bidirectional", "HostToContainer", "None"],
        errors,
    );
    if propagation.text() == "Bidirectional" && !is_privileged {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.forbidden(path.child("mountPropagation"), detail);
    }
    validate_enum(path, "recursiveReadOnly", recursive, &["Disabled", "Enabled", "IfPossible"], errors);
    if matches!(recursive.text(), "Enabled" | "IfPossible") {
        let path = path.child("recursiveReadOnly");
        if mount.read_only != Some(true) {
            errors.forbidden(&path, "may only be specified when readOnly is true");
        }
        if propagation.as_ref().is_some_and(|mode| mode != "None") {
            errors.forbidden(&path, "may only be specified when mountPropagation is None or not specified");
        }
    }
}

fn validate_devices(container: &Container, volumes: &Volumes, path: &Path, errors: &mut ErrorList) {
    if container.volume_devices.is_none() {
        return;
    }
    let mounts = container.volume_mounts.items().iter();
    let (mount_names, mount_paths): (HashSet<_>, HashSet<_>) =
        mounts.map(|mount| (&mount.name, &mount.mount_path)).unzip();
    let (mut names, mut paths) = (HashSet::new(), HashSet::new());
    for (path, device) in path.items("volumeDevices", &container.volume_devices) {
        let (name, name_field) = (&device.name, path.child("name"));
        let (device_path, path_field) = (&device.device_path, path.child("devicePath"));
        if name.is_empty() {
            errors.required(&name_field, "");
        } else if !names.insert(name) {
            errors.invalid(&name_field, name, "must be unique");
        }
        match volumes.get(name.as_str()) {
            None => errors.not_found(&name_field, name),
            Some(Volume { persistent_volume_claim: None, ephemeral: None, .. }) => {
                let detail =
                    "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.invalid(&name_field, name, detail);
            }
            Some(_) => {}
        }
        if device_path.is_empty() {
            errors.required(&path_field, "");
        }
        if device_path.split('/').any(|segment| segment == "..") {
            errors.invalid(&path_field, device_path, "can not contain backsteps ('..')");
        } else if !paths.insert(device_path) {
            errors.invalid(&path_field, device_path, "must be unique");
        }
        if mount_names.contains(name) {
            errors.invalid(&name_field, name, "must not already exist in volumeMounts");
        }
        if mount_paths.contains(device_path) {
            errors.invalid(&path_field, device_path, "must not already exist as a path in volumeMounts");
        }
    }
}
