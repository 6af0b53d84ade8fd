//! Validation of environment variables, and of references to the downward API.
//!
//! Upstream: `ValidateEnv` and `ValidateEnvFrom` in `pkg/apis/core/validation`.

use std::collections::HashMap;

use skiff_kube::core::{
    Container, EnvVarSource, FileKeySelector, ObjectFieldSelector, PodSpec, ResourceFieldSelector,
};
use skiff_kube::quantity::nanos;

use super::{containers, validate_format};
use crate::core::volume::validate_path_no_backsteps;
use crate::prelude::*;

const ENV_FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
const VOLUME_FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];
/// Known to the downward API, but supported nowhere.
const OTHER_FIELDS: &[&str] = &["spec.restartPolicy", "spec.schedulerName", "status.phase"];
const RESOURCE_FIELDS: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const BYTE_DIVISORS: [&str; 13] =
    ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];
const ONLY_ONE: &str = "may not have more than one field specified at a time";

/// Validates `env` and `envFrom` of the container at `path`.
pub(super) fn validate(container: &Container, path: &Path, errors: &mut ErrorList) {
    for (path, variable) in path.items("env", &container.env) {
        errors.required_valid(path.child("name"), &variable.name, validation::relaxed_env_var_name);
        if let Some(source) = &variable.value_from {
            validate_value_from(source, variable.value.text(), &path.child("valueFrom"), errors);
        }
    }
    for (item, source) in path.items("envFrom", &container.env_from) {
        validate_format(&item, "prefix", &source.prefix, validation::relaxed_env_var_name, errors);
        if let Some(config_map) = &source.config_map_ref {
            errors.required_valid(item.child("configMapRef.name"), &config_map.name, name_prefix);
        }
        if let Some(secret) = &source.secret_ref {
            errors.required_valid(item.child("secretRef.name"), &secret.name, name_prefix);
        }
        let detail = match (&source.config_map_ref, &source.secret_ref) {
            (None, None) => "must specify one of: `configMapRef` or `secretRef`",
            (Some(_), Some(_)) => ONLY_ONE,
            _ => continue,
        };
        errors.invalid(path.child("envFrom"), "", detail);
    }
}

/// Upstream checks the names in `envFrom` as it does a `generateName`, so they may end in a dash.
fn name_prefix(name: &str) -> Vec<String> {
    match name.strip_suffix('-').filter(|start| !start.is_empty()) {
        Some(start) => validation::dns1123_subdomain(&format!("{start}a")),
        None => validation::dns1123_subdomain(name),
    }
}

fn validate_value_from(source: &EnvVarSource, value: &str, path: &Path, errors: &mut ErrorList) {
    let mut sources = 0;
    let mut source_path = |name| {
        sources += 1;
        path.child(name)
    };
    if let Some(selector) = &source.field_ref {
        validate_field_ref(selector, ENV_FIELDS, &source_path("fieldRef"), errors);
    }
    if let Some(selector) = &source.resource_field_ref {
        let path = source_path("resourceFieldRef");
        validate_resource_field(&selector.resource, &path, errors);
        validate_divisor(selector, &path, errors);
    }
    if let Some(selector) = &source.config_map_key_ref {
        validate_key_ref(&selector.name, &selector.key, &source_path("configMapKeyRef"), errors);
    }
    if let Some(selector) = &source.secret_key_ref {
        validate_key_ref(&selector.name, &selector.key, &source_path("secretKeyRef"), errors);
    }
    if let Some(selector) = &source.file_key_ref {
        validate_file_key_ref(selector, &source_path("fileKeyRef"), errors);
    }
    let detail = match sources {
        0 => {
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
        }
        _ if !value.is_empty() => "may not be specified when `value` is not empty",
        1 => return,
        _ => ONLY_ONE,
    };
    errors.invalid(path, "", detail);
}

fn validate_key_ref(name: &str, key: &str, path: &Path, errors: &mut ErrorList) {
    errors.invalid_each(path.child("name"), name, validation::dns1123_subdomain(name));
    errors.required_valid(path.child("key"), key, validation::config_map_key);
}

fn validate_file_key_ref(selector: &FileKeySelector, path: &Path, errors: &mut ErrorList) {
    errors.required_valid(path.child("key"), &selector.key, validation::relaxed_env_var_name);
    errors.required_valid(path.child("volumeName"), &selector.volume_name, validation::dns1123_label);
    match selector.path.as_str() {
        "" => errors.required(path.child("path"), ""),
        file => validate_path_no_backsteps(file, &path.child("path"), errors),
    }
}

/// Every `fileKeyRef` of the spec at `path` names an emptyDir volume.
pub(super) fn validate_file_volumes(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let volumes: HashMap<_, _> = spec.volumes.items().iter().map(|volume| (&volume.name, volume)).collect();
    for (path, container) in containers::all(spec, path) {
        for (path, variable) in path.items("env", &container.env) {
            let selector = variable.value_from.as_ref().and_then(|source| source.file_key_ref.as_ref());
            let Some(FileKeySelector { volume_name: name, .. }) = selector else { continue };
            let path = path.child("valueFrom.fileKeyRef.volumeName");
            match volumes.get(name).map(|volume| &volume.empty_dir) {
                None => errors.not_found(path, name),
                Some(None) => errors.invalid(path, name, "referenced volume must be of type emptyDir"),
                Some(Some(_)) => {}
            }
        }
    }
}

/// Upstream: `validateObjectFieldSelector`, with the fields that a downwardAPI volume supports.
pub(crate) fn validate_volume_field_ref(selector: &ObjectFieldSelector, path: &Path, errors: &mut ErrorList) {
    validate_field_ref(selector, VOLUME_FIELDS, path, errors);
}

fn validate_field_ref(
    selector: &ObjectFieldSelector,
    supported: &[&str],
    path: &Path,
    errors: &mut ErrorList,
) {
    let (version, written) = (selector.api_version.text(), selector.field_path.as_str());
    let field = if written == "spec.host" { "spec.nodeName" } else { written };
    let subscripted = field.strip_suffix("']").and_then(|field| field.split_once("['"));
    let problem = match subscripted.filter(|(map, _)| !map.is_empty()) {
        _ if version.is_empty() => return errors.required(path.child("apiVersion"), ""),
        _ if field.is_empty() => return errors.required(path.child("fieldPath"), ""),
        _ if version != "v1" => format!("unsupported pod version: {version}"),
        Some((map @ ("metadata.labels" | "metadata.annotations"), key)) => {
            let key = if map == "metadata.labels" { key.to_owned() } else { key.to_lowercase() };
            return errors.invalid_each(path, &key, validation::qualified_name(&key));
        }
        Some(_) => format!("field label does not support subscript: {field}"),
        None if [ENV_FIELDS, VOLUME_FIELDS, OTHER_FIELDS].iter().any(|known| known.contains(&field)) => {
            return errors.one_of(path.child("fieldPath"), field, supported);
        }
        None => format!("field label not supported: {field}"),
    };
    errors.invalid(path.child("fieldPath"), written, format!("error converting fieldPath: {problem}"));
}

/// Upstream: `validateContainerResourceFieldSelector`, for a downwardAPI volume.
pub(crate) fn validate_volume_resource_field_ref(
    selector: &ResourceFieldSelector,
    path: &Path,
    errors: &mut ErrorList,
) {
    match selector.container_name.text() {
        "" => errors.required(path.child("containerName"), ""),
        _ => validate_resource_field(&selector.resource, path, errors),
    }
    validate_divisor(selector, path, errors);
}

/// The resource that `limits.cpu` or `requests.cpu` names.
fn resource_of(field: &str) -> &str {
    field.strip_prefix("limits.").or(field.strip_prefix("requests.")).unwrap_or_default()
}

fn validate_resource_field(field: &str, path: &Path, errors: &mut ErrorList) {
    if !super::resources::is_huge_pages(resource_of(field)) {
        errors.required_one_of(path.child("resource"), field, RESOURCE_FIELDS);
    }
}

fn validate_divisor(selector: &ResourceFieldSelector, path: &Path, errors: &mut ErrorList) {
    let Some(divisor) = selector.divisor.as_ref().filter(|divisor| nanos(divisor) != 0) else { return };
    let bytes = |resource| (&BYTE_DIVISORS[..], ", ", resource);
    let (supported, separator, resource) = match resource_of(&selector.resource) {
        "cpu" => (&["1m", "1"][..], " and ", "cpu"),
        "memory" => bytes("memory"),
        "ephemeral-storage" => bytes("local ephemeral storage"),
        name if super::resources::is_huge_pages(name) => bytes("hugepages"),
        _ => return,
    };
    if !supported.contains(&divisor.0.as_str()) {
        let supported = supported.join(separator);
        let detail = format!("only divisor's values {supported} are supported with the {resource} resource");
        errors.invalid(path.child("divisor"), &selector.resource, detail);
    }
}
