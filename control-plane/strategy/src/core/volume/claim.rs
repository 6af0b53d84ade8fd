//! PersistentVolumeClaim. Upstream: `pkg/registry/core/persistentvolumeclaim`.

use skiff_kube::core::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus, TypedLocalObjectReference,
    TypedObjectReference,
};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Quantity, quantity};

use super::claim_spec::{
    STORAGE, claim_spec_warnings, local_reference, requested_storage, storage, validate_basic_resource,
    validate_claim_spec,
};
use super::defaults::set_claim_defaults;
use crate::prelude::*;

const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
const RESIZE_STATUSES: &[&str] = &[
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

impl Strategy for PersistentVolumeClaim {
    fn set_defaults(&mut self) {
        set_claim_defaults(self);
    }

    fn prepare_for_create(&mut self) {
        self.status =
            Some(PersistentVolumeClaimStatus { phase: Some("Pending".into()), ..Default::default() });
        prepare_data_sources(self.spec.get_or_insert_default(), None);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        prepare_data_sources(self.spec.get_or_insert_default(), old.spec.as_ref());
    }

    fn validate(&self, errors: &mut ErrorList) {
        self.spec.iter().for_each(|spec| validate_claim_spec(spec, &Path::new("spec"), errors));
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        // A stored claim may have only one of its two data source fields.
        let [spec, old_spec] = [self, old].map(|claim| {
            let mut spec = claim.spec.clone().unwrap_or_default();
            mirror_data_sources(&mut spec);
            spec
        });
        validate_claim_spec(&spec, &Path::new("spec"), errors);
        if old_spec.data_source_ref.as_ref().is_some_and(|source| source.api_group.is_some()) {
            // Upstream then skips the format of the group; a change of it is forbidden below.
            errors.retain(|error| !error.field.ends_with(".apiGroup"));
        }
        let status = old.status.clone().unwrap_or_default();
        let may_set_class = validate_class_update([&self.metadata, &old.metadata], &spec, &old_spec, errors);
        if !is_allowed_change(spec.clone(), old_spec.clone(), status.phase.text() == "Bound", may_set_class) {
            let rule = "spec is immutable after creation except resources.requests and volumeAttributesClassName \
                        for bound claims";
            errors.forbidden("spec", rule);
        }
        // A request may shrink only to recover from a failed expansion.
        let [size, old_size, capacity] =
            [requested_storage(&spec), requested_storage(&old_spec), storage(&status.capacity)]
                .map(|size| size.map_or(0, quantity::nanos));
        if size < old_size && size <= capacity {
            errors.forbidden("spec.resources.requests.storage", "field can not be less than status.capacity");
        }
        errors.immutable("volumeMode", &spec.volume_mode, &old_spec.volume_mode);
        let class = &spec.volume_attributes_class_name;
        let is_removed = *class != old_spec.volume_attributes_class_name && class.text().is_empty();
        if is_removed && status.current_volume_attributes_class_name.is_some() {
            let value = if class.is_none() { "nil" } else { "empty string" };
            let rule = format!(
                "update to {value} is forbidden when status.currentVolumeAttributesClassName is not nil"
            );
            errors.forbidden("spec.volumeAttributesClassName", rule);
        }
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        self.status.iter().for_each(|status| validate_status(status, errors));
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let spec = self.spec.iter().flat_map(|spec| claim_spec_warnings(spec, &Path::new("spec")));
        class_annotation_warning(&self.metadata).into_iter().chain(spec).collect()
    }
}

fn class_annotation(metadata: &ObjectMeta) -> Option<&String> {
    metadata.annotations.as_ref()?.get(CLASS_ANNOTATION)
}

pub(super) fn class_annotation_warning(metadata: &ObjectMeta) -> Option<String> {
    let advice = "deprecated since v1.8; use \"storageClassName\" attribute instead";
    class_annotation(metadata).map(|_| format!("metadata.annotations[{CLASS_ANNOTATION}]: {advice}"))
}

/// Drops a `dataSourceRef` into another namespace (CrossNamespaceVolumeDataSource is off), and a lone `dataSource`
/// of a kind that the field never supported.
fn prepare_data_sources(spec: &mut PersistentVolumeClaimSpec, old: Option<&PersistentVolumeClaimSpec>) {
    if old.is_none_or(|old| old.data_source_ref.is_none()) {
        spec.data_source_ref.take_if(|source| !source.namespace.text().is_empty());
        if spec.data_source_ref.is_none() && old.is_none_or(|old| old.data_source.is_none()) {
            let supported = [("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot")];
            spec.data_source.take_if(|source| !supported.contains(&(source.api_group.text(), &source.kind)));
        }
    }
    mirror_data_sources(spec);
}

/// Fills `dataSource` from `dataSourceRef`, or the reverse. Upstream: `NormalizeDataSources`.
fn mirror_data_sources(spec: &mut PersistentVolumeClaimSpec) {
    match (&spec.data_source, &spec.data_source_ref) {
        (Some(source), None) => {
            let TypedLocalObjectReference { api_group, kind, name } = source.clone();
            spec.data_source_ref = Some(TypedObjectReference { api_group, kind, name, namespace: None });
        }
        (None, Some(source)) if source.namespace.text().is_empty() => {
            spec.data_source = Some(local_reference(source))
        }
        _ => {}
    }
}

/// Validates a change of the class annotation, and returns whether the update may set `storageClassName`: it may
/// once, and only to the annotation's value if there is one.
fn validate_class_update(
    metadata: [&ObjectMeta; 2],
    spec: &PersistentVolumeClaimSpec,
    old_spec: &PersistentVolumeClaimSpec,
    errors: &mut ErrorList,
) -> bool {
    let [annotation, old_annotation] = metadata.map(class_annotation);
    let added = spec.storage_class_name.as_ref().filter(|_| old_spec.storage_class_name.is_none());
    let is_moved_to_field = added.is_some() && added == old_annotation && annotation.is_none();
    if !is_moved_to_field {
        let [new, old] = [annotation, old_annotation].map(|value| value.map_or("", String::as_str));
        errors.immutable(format_args!("metadata.annotations.{CLASS_ANNOTATION}"), new, old);
    }
    added.is_some() && (old_annotation.is_none() || added == old_annotation)
}

/// Whether two specs differ only in what binding and expansion may change.
fn is_allowed_change(
    mut spec: PersistentVolumeClaimSpec,
    mut old: PersistentVolumeClaimSpec,
    is_bound: bool,
    may_set_class: bool,
) -> bool {
    if old.volume_name.text().is_empty() {
        spec.volume_name.clone_from(&old.volume_name);
    }
    if may_set_class {
        spec.storage_class_name = None;
    }
    for spec in [&mut spec, &mut old] {
        let resources = spec.resources.get_or_insert_default();
        if is_bound {
            spec.volume_attributes_class_name = None;
            resources.requests.as_mut().map(|requests| requests.remove(STORAGE));
        }
        // Quantities compare by amount: 1Gi is 1073741824.
        for size in [&mut resources.requests, &mut resources.limits]
            .into_iter()
            .flatten()
            .flat_map(|list| list.values_mut())
        {
            *size = Quantity(quantity::nanos(size).to_string());
        }
    }
    spec == old
}

fn validate_status(status: &PersistentVolumeClaimStatus, errors: &mut ErrorList) {
    for (name, size) in status.capacity.iter().flatten() {
        validate_basic_resource(size, &Path::new("status.capacity").key(name), errors);
    }
    let path = Path::new("status.allocatedResourceStatuses");
    for (name, resize) in status.allocated_resource_statuses.iter().flatten() {
        validate_resource_key(name, &path, errors);
        if !RESIZE_STATUSES.contains(&resize.as_str()) {
            errors.not_supported(&path, name, RESIZE_STATUSES);
        }
    }
    let path = Path::new("status.allocatedResources");
    for (name, size) in status.allocated_resources.iter().flatten() {
        if validate_resource_key(name, &path, errors) {
            validate_basic_resource(size, &path.key(name), errors);
        }
    }
}

/// Validates a resource name that is `storage` or has a vendor's domain, and returns whether it is valid.
fn validate_resource_key(name: &str, path: &Path, errors: &mut ErrorList) -> bool {
    let problems = validation::qualified_name(name);
    if !problems.is_empty() {
        errors.invalid_each(path, name, problems);
        return false;
    }
    let is_supported = name == STORAGE || (name.contains('/') && !name.contains("kubernetes.io/"));
    if !is_supported {
        errors.not_supported(path, name, &[STORAGE]);
    }
    is_supported
}
