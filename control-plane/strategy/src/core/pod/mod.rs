//! Pods and pod templates.

use skiff_kube::core::{ObjectFieldSelector, PodTemplateSpec, ResourceFieldSelector};
use skiff_kube::{Quantity, ResourceList};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];

/// Sets the defaults of a pod template.
pub(crate) fn set_template_defaults(_template: &mut PodTemplateSpec) {}

/// Drops the fields of disabled features. Upstream: `DropDisabledTemplateFields`.
pub(crate) fn drop_disabled_template_fields(_template: &mut PodTemplateSpec, _old: Option<&PodTemplateSpec>) {
}

/// Upstream: `ValidatePodTemplateSpec`.
pub(crate) fn validate_template(_template: &PodTemplateSpec, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `GetWarningsForPodTemplate`.
pub(crate) fn template_warnings(
    _template: &PodTemplateSpec,
    _old: Option<&PodTemplateSpec>,
    _path: &Path,
) -> Vec<String> {
    Vec::new()
}

/// Upstream: `validateObjectFieldSelector`, with the fields that a downwardAPI volume supports.
pub(crate) fn validate_volume_field_ref(
    _selector: &ObjectFieldSelector,
    _path: &Path,
    _errors: &mut ErrorList,
) {
}

/// Upstream: `validateContainerResourceFieldSelector`, for a downwardAPI volume.
pub(crate) fn validate_volume_resource_field_ref(
    _selector: &ResourceFieldSelector,
    _path: &Path,
    _errors: &mut ErrorList,
) {
}

/// Rounds quantities up to milli units. Upstream: `SetDefaults_ResourceList`.
pub(crate) fn set_resource_list_defaults(_list: &mut Option<ResourceList>) {}

/// Upstream: `validateResourceName`.
pub(crate) fn validate_resource_name(_name: &str, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `ValidateContainerResourceName`.
pub(crate) fn validate_container_resource_name(_name: &str, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `ValidateResourceQuantityValue`.
pub(crate) fn validate_resource_quantity(
    _name: &str,
    _quantity: &Quantity,
    _path: &Path,
    _errors: &mut ErrorList,
) {
}

/// Upstream: `validateOverhead`.
pub(crate) fn validate_overhead(_overhead: &ResourceList, _path: &Path, _errors: &mut ErrorList) {}

/// Upstream: `IsExtendedResourceName`.
pub(crate) fn is_extended_resource_name(_name: &str) -> bool {
    false
}
