//! The spec of a PersistentVolumeClaim, which ephemeral volumes and StatefulSets embed.

use skiff_kube::core::{PersistentVolumeClaimSpec, TypedLocalObjectReference, TypedObjectReference};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Quantity, ResourceList, quantity};

use super::source::require;
use crate::meta::{validate_annotations, validate_label_selector, validate_labels};
use crate::prelude::*;

pub(super) const STORAGE: &str = "storage";
pub(super) const VOLUME_MODES: &[&str] = &["Block", "Filesystem"];
const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// The `storage` of a resource list.
pub(super) fn storage(list: &Option<ResourceList>) -> Option<&Quantity> {
    list.as_ref()?.get(STORAGE)
}

pub(super) fn requested_storage(spec: &PersistentVolumeClaimSpec) -> Option<&Quantity> {
    storage(&spec.resources.as_ref()?.requests)
}

pub(super) fn validate_positive(size: &Quantity, path: &Path, errors: &mut ErrorList) {
    if quantity::nanos(size) <= 0 {
        errors.invalid(path, size, "must be greater than zero");
    }
}

/// Upstream: `validateBasicResource`.
pub(super) fn validate_basic_resource(size: &Quantity, path: &Path, errors: &mut ErrorList) {
    if quantity::nanos(size) < 0 {
        errors.invalid(path, quantity::value(size), "must be a valid resource quantity");
    }
}

/// Validates the `accessModes` of the spec at `path`; `if_empty` is the detail of the error if there are none.
pub(super) fn validate_access_modes(modes: &[String], if_empty: &str, path: &Path, errors: &mut ErrorList) {
    let path = path.child("accessModes");
    if modes.is_empty() {
        errors.required(&path, if_empty);
    }
    modes.iter().for_each(|mode| errors.one_of(&path, mode, ACCESS_MODES));
    let used: Vec<_> = ACCESS_MODES.iter().filter(|known| modes.iter().any(|mode| mode == *known)).collect();
    if used.len() > 1 && used.contains(&&"ReadWriteOncePod") {
        errors.forbidden(path, "may not use ReadWriteOncePod with other access modes");
    }
}

/// Validates the name of a StorageClass or VolumeAttributesClass, which may be empty.
pub(super) fn validate_class_name(name: &str, path: &Path, errors: &mut ErrorList) {
    if !name.is_empty() {
        errors.invalid_each(path, name, validation::dns1123_subdomain(name));
    }
}

/// A `dataSourceRef` without its namespace.
pub(super) fn local_reference(source: &TypedObjectReference) -> TypedLocalObjectReference {
    let TypedObjectReference { api_group, kind, name, .. } = source.clone();
    TypedLocalObjectReference { api_group, kind, name }
}

fn validate_data_source(source: &TypedLocalObjectReference, path: &Path, errors: &mut ErrorList) {
    require(&[("name", &source.name), ("kind", &source.kind)], path, errors);
    match source.api_group.text() {
        "" if source.kind == "PersistentVolumeClaim" => {}
        "" => errors.invalid(
            path,
            &source.kind,
            "must be 'PersistentVolumeClaim' when referencing the default apiGroup",
        ),
        group => errors.invalid_each(path.child("apiGroup"), group, validation::dns1123_subdomain(group)),
    }
}

fn validate_data_sources(spec: &PersistentVolumeClaimSpec, path: &Path, errors: &mut ErrorList) {
    if let Some(source) = &spec.data_source {
        validate_data_source(source, &path.child("dataSource"), errors);
    }
    let Some(reference) = &spec.data_source_ref else { return };
    let (local, namespace) = (local_reference(reference), reference.namespace.text());
    validate_data_source(&local, &path.child("dataSourceRef"), errors);
    if !namespace.is_empty() {
        errors.invalid_each(
            path.child("dataSourceRef.namespace"),
            namespace,
            validation::dns1123_label(namespace),
        );
    }
    let rule = match &spec.data_source {
        Some(_) if !namespace.is_empty() => "may not be specified when dataSourceRef.namespace is specified",
        Some(source) if *source != local => "must match dataSourceRef",
        _ => return,
    };
    // Upstream passes the path of dataSource as the value, which prints as an empty object.
    errors.invalid(path, serde_json::Map::new(), rule);
}

/// Upstream: `ValidatePersistentVolumeClaimSpec`.
pub(crate) fn validate_claim_spec(spec: &PersistentVolumeClaimSpec, path: &Path, errors: &mut ErrorList) {
    validate_access_modes(spec.access_modes.items(), "at least 1 access mode is required", path, errors);
    validate_label_selector(spec.selector.as_ref(), &path.child("selector"), errors);
    let size_path = path.child("resources").key(STORAGE);
    match requested_storage(spec) {
        None => errors.required(size_path, ""),
        Some(size) => validate_positive(size, &size_path, errors),
    }
    validate_class_name(spec.storage_class_name.text(), &path.child("storageClassName"), errors);
    if let Some(mode) = &spec.volume_mode {
        errors.one_of(path.child("volumeMode"), mode, VOLUME_MODES);
    }
    validate_data_sources(spec, path, errors);
    validate_class_name(
        spec.volume_attributes_class_name.text(),
        &path.child("volumeAttributesClassName"),
        errors,
    );
}

/// Upstream: `GetWarningsForPersistentVolumeClaimSpec`.
pub(crate) fn claim_spec_warnings(spec: &PersistentVolumeClaimSpec, path: &Path) -> Vec<String> {
    let lists = spec.resources.iter().flat_map(|of| [("requests", &of.requests), ("limits", &of.limits)]);
    let warnings = lists.filter_map(|(name, list)| {
        let size = storage(list).filter(|size| quantity::nanos(size) % 1_000_000_000 != 0)?;
        let path = path.child("resources").child(name).key(STORAGE);
        Some(format!("{path}: fractional byte value {:?} is invalid, must be an integer", size.0))
    });
    warnings.collect()
}

/// Validates the metadata of a claim template, which has only labels and annotations.
/// Upstream: `ValidateTemplateObjectMeta`.
pub(crate) fn validate_template_metadata(metadata: Option<&ObjectMeta>, path: &Path, errors: &mut ErrorList) {
    let Some(metadata) = metadata else { return };
    validate_annotations(metadata.annotations.as_ref(), &path.child("annotations"), errors);
    validate_labels(metadata.labels.as_ref(), &path.child("labels"), errors);
    let others = [
        ("name", metadata.name.is_some()),
        ("generateName", metadata.generate_name.is_some()),
        ("namespace", metadata.namespace.is_some()),
        ("selfLink", metadata.self_link.is_some()),
        ("uID", metadata.uid.is_some()),
        ("resourceVersion", metadata.resource_version.is_some()),
        ("generation", metadata.generation.is_some()),
        ("creationTimestamp", metadata.creation_timestamp.is_some()),
        ("deletionTimestamp", metadata.deletion_timestamp.is_some()),
        ("deletionGracePeriodSeconds", metadata.deletion_grace_period_seconds.is_some()),
        ("ownerReferences", metadata.owner_references.is_some()),
        ("finalizers", metadata.finalizers.is_some()),
        ("managedFields", metadata.managed_fields.is_some()),
    ];
    for (name, _) in others.iter().filter(|(_, is_set)| *is_set) {
        errors.forbidden(path.child(name), "cannot be set");
    }
}
