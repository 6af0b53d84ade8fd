//! The group and the names of a CRD.
//!
//! Upstream: `ValidateCustomResourceDefinitionNames`.

use std::fmt::Display;

use skiff_schema::Schemas;

use super::v1::CustomResourceDefinitionNames;
use crate::prelude::*;

/// Whether built-in kinds use a group.
pub fn is_builtin_group(group: &str) -> bool {
    Schemas::builtin().iter().any(|schema| schema.gvk.group == group)
}

pub(super) fn validate_group(group: &str, errors: &mut ErrorList) {
    let problems = validation::dns1123_subdomain(group);
    if group.is_empty() {
        errors.required("spec.group", "");
    } else if !problems.is_empty() {
        errors.invalid("spec.group", group, problems.join(","));
    } else if !group.contains('.') {
        errors.invalid("spec.group", group, "should be a domain with at least one dot");
    }
}

pub(super) fn validate_label(name: &str, path: impl Display, errors: &mut ErrorList) {
    let problems = validation::dns1035_label(name);
    if !problems.is_empty() {
        errors.invalid(path, name, problems.join(","));
    }
}

pub(super) fn validate_kind(kind: &str, path: impl Display, errors: &mut ErrorList) {
    let problems = validation::dns1035_label(&kind.to_lowercase());
    if !problems.is_empty() {
        errors.invalid(
            path,
            kind,
            format!("may have mixed case, but should otherwise match: {}", problems.join(",")),
        );
    }
}

fn single_names(names: &CustomResourceDefinitionNames) -> [(&'static str, &str); 4] {
    [
        ("plural", &names.plural),
        ("singular", names.singular.text()),
        ("kind", &names.kind),
        ("listKind", names.list_kind.text()),
    ]
}

/// Validates `spec.names`.
pub(super) fn validate_requested(names: &CustomResourceDefinitionNames, errors: &mut ErrorList) {
    let path = Path::new("spec.names");
    for (field, _) in single_names(names).into_iter().filter(|(_, name)| name.is_empty()) {
        errors.required(path.child(field), "");
    }
    validate(names, &path, errors);
}

/// Validates the names that are set.
pub(super) fn validate(names: &CustomResourceDefinitionNames, path: &Path, errors: &mut ErrorList) {
    for (field, name) in single_names(names).into_iter().filter(|(_, name)| !name.is_empty()) {
        match field {
            "kind" | "listKind" => validate_kind(name, path.child(field), errors),
            _ => validate_label(name, path.child(field), errors),
        }
    }
    path.items("shortNames", &names.short_names).for_each(|(path, name)| validate_label(name, path, errors));
    if !names.kind.is_empty() && names.kind == names.list_kind.text() {
        errors.invalid(path.child("listKind"), &names.kind, "kind and listKind may not be the same");
    }
    path.items("categories", &names.categories).for_each(|(path, name)| validate_label(name, path, errors));
}
