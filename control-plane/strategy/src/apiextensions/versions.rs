//! `spec.versions` of a CRD.
//!
//! Upstream validates its internal type, in which a schema, subresources, printer columns or selectable fields that
//! all versions share are fields of `spec`. The paths in errors follow that.
//!
//! Upstream: `validateCustomResourceDefinitionSpec`.

use std::collections::{HashMap, HashSet};

use skiff_schema::validate::Node;

use super::names::validate_label;
use super::v1::{CustomResourceColumnDefinition, CustomResourceSubresourceScale, SelectableField};
use super::{CrdVersion, schema};
use crate::prelude::*;

const MAX_SELECTABLE_FIELDS: usize = 8;
const MAX_DEPRECATION_WARNING_BYTES: usize = 256;
const COLUMN_TYPES: &str = "boolean,date,integer,number,string";
const COLUMN_FORMATS: &str = "byte,date,date-time,double,float,int32,int64,password";

/// Validates the names and flags of the versions.
pub(super) fn validate(versions: &[CrdVersion], errors: &mut ErrorList) {
    let spec = Path::new("spec");
    for (path, version) in spec.each("versions", versions) {
        if version.root().is_none() {
            errors.required(path.child("schema.openAPIV3Schema"), "");
        }
        validate_label(&version.name, path.child("name"), errors);
        validate_deprecation_warning(version, &path.child("deprecationWarning"), errors);
    }
    let shown =
        || (!versions.is_empty()).then(|| versions.iter().map(|version| &version.name).collect::<Vec<_>>());
    if versions.iter().map(|version| &version.name).collect::<HashSet<_>>().len() < versions.len() {
        errors.invalid("spec.versions", shown(), "must contain unique version names");
    }
    if versions.iter().filter(|version| version.storage).count() != 1 {
        errors.invalid("spec.versions", shown(), "must have exactly one version marked as storage version");
    }
    if let Some(first) = versions.first().filter(|first| !first.name.is_empty()) {
        validate_label(&first.name, "spec.version", errors);
    }
}

/// Validates what versions may share.
pub(super) fn validate_contents(versions: &[CrdVersion], old: &[CrdVersion], errors: &mut ErrorList) {
    let shares_schema = is_shared(versions, |version| &version.schema);
    validate_schemas(versions, old, shares_schema, errors);
    for (path, version) in located(versions, is_shared(versions, |version| &version.subresources)) {
        if let Some(scale) = version.scale() {
            validate_scale(scale, &path.child("subresources.scale"), errors);
        }
    }
    for (path, version) in
        located(versions, is_shared(versions, |version| &version.additional_printer_columns))
    {
        for (path, column) in path.items("additionalPrinterColumns", &version.additional_printer_columns) {
            validate_column(column, &path, errors);
        }
    }
    let shares_fields = is_shared(versions, |version| &version.selectable_fields);
    for (path, version) in located(versions, shares_fields) {
        let (path, fields) = (path.child("selectableFields"), version.selectable_fields.items());
        // Upstream looks for the schema only beside the fields.
        match version.root().filter(|_| shares_fields == shares_schema) {
            _ if fields.is_empty() => {}
            Some(root) => validate_selectable_fields(fields, root, &path, errors),
            None if shares_fields => {
                errors.invalid(path, "", "may only be set when validations.schema is included")
            }
            None => errors.invalid(
                path,
                "",
                "may only be set when `version.schema.openAPIV3Schema` is not included",
            ),
        }
    }
}

fn is_shared<T: PartialEq>(versions: &[CrdVersion], field: impl Fn(&CrdVersion) -> &T) -> bool {
    versions.windows(2).all(|pair| field(&pair[0]) == field(&pair[1]))
}

/// The versions whose field is validated, each with the path of the field's parent.
fn located(versions: &[CrdVersion], is_shared: bool) -> Vec<(Path, &CrdVersion)> {
    let spec = Path::new("spec");
    match versions.first() {
        Some(first) if is_shared => vec![(spec, first)],
        _ => spec.each("versions", versions).collect(),
    }
}

fn validate_schemas(versions: &[CrdVersion], old: &[CrdVersion], is_shared: bool, errors: &mut ErrorList) {
    let old: HashMap<&str, Node<'_>> =
        old.iter().filter_map(|old| Some((old.name.as_str(), old.root()?))).collect();
    for (path, version) in located(versions, is_shared) {
        let Some(root) = version.root() else { continue };
        let path = path.child(if is_shared { "validation" } else { "schema" }).child("openAPIV3Schema");
        if version.has_status() || is_shared && versions.iter().any(CrdVersion::has_status) {
            schema::validate_root_with_status(root, &path, errors);
        }
        schema::validate(root, old.get(version.name.as_str()).copied(), &path, errors);
    }
}

fn validate_deprecation_warning(version: &CrdVersion, path: &Path, errors: &mut ErrorList) {
    let Some(warning) = &version.deprecation_warning else { return };
    if version.deprecated != Some(true) {
        return errors.invalid(path, warning, "can only be set for deprecated versions");
    }
    if warning.len() > MAX_DEPRECATION_WARNING_BYTES {
        errors.invalid(path, warning, format!("must be <= {MAX_DEPRECATION_WARNING_BYTES} characters long"));
    } else if warning.is_empty() {
        errors.invalid(path, warning, "must not be an empty string");
    }
    if let Some(index) = warning.find(|c: char| c.is_control() || c.is_whitespace() && c != ' ') {
        let rule = "must only contain printable UTF-8 characters";
        errors.invalid(path, warning, format!("{rule}; non-printable character found at index {index}"));
    }
}

/// Returns whether it is valid.
fn validate_json_path(json_path: &str, path: &Path, errors: &mut ErrorList) -> bool {
    if json_path.is_empty() {
        errors.required(path, "");
    } else if !json_path.starts_with('.') {
        errors.invalid(path, json_path, "must be a simple json path starting with .");
    }
    json_path.starts_with('.')
}

fn validate_scale(scale: &CustomResourceSubresourceScale, path: &Path, errors: &mut ErrorList) {
    let selector = Some(scale.label_selector_path.text()).filter(|selector| !selector.is_empty());
    for (field, json_path, prefixes, under) in [
        ("specReplicasPath", Some(scale.spec_replicas_path.as_str()), &[".spec."][..], ".spec"),
        ("statusReplicasPath", Some(scale.status_replicas_path.as_str()), &[".status."], ".status"),
        ("labelSelectorPath", selector, &[".spec.", ".status."], "either .spec or .status"),
    ] {
        if let Some(json_path) = json_path
            && validate_json_path(json_path, &path.child(field), errors)
            && !prefixes.iter().any(|prefix| json_path.starts_with(prefix))
        {
            errors.invalid(path.child(field), json_path, format!("should be a json path under {under}"));
        }
    }
}

fn validate_column(column: &CustomResourceColumnDefinition, path: &Path, errors: &mut ErrorList) {
    if column.name.is_empty() {
        errors.required(path.child("name"), "");
    }
    if column.type_.is_empty() {
        errors.required(path.child("type"), format!("must be one of {COLUMN_TYPES}"));
    }
    for (field, value, supported) in
        [("type", column.type_.as_str(), COLUMN_TYPES), ("format", column.format.text(), COLUMN_FORMATS)]
    {
        if !value.is_empty() && !supported.split(',').any(|supported| supported == value) {
            errors.invalid(path.child(field), value, format!("must be one of {supported}"));
        }
    }
    validate_json_path(&column.json_path, &path.child("JSONPath"), errors);
}

fn validate_selectable_fields(
    fields: &[SelectableField],
    root: Node<'_>,
    path: &Path,
    errors: &mut ErrorList,
) {
    let mut seen = HashSet::new();
    for (index, SelectableField { json_path }) in fields.iter().enumerate() {
        let path = path.index(index).child("jsonPath");
        match schema::resolve(root, json_path, false) {
            _ if json_path.is_empty() => errors.required(path, ""),
            Err(error) => errors.invalid(path, json_path, format!("is an invalid path: {error}")),
            Ok(field) => {
                if json_path.split('.').nth(1) == Some("metadata") {
                    errors.invalid(&path, json_path, "must not point to fields in metadata");
                }
                if !matches!(field.map(Node::type_), Some("string" | "boolean" | "integer")) {
                    let detail = "must point to a field of type string, boolean or integer. Enum string fields and \
                                  strings with formats are allowed.";
                    errors.invalid(&path, json_path, detail);
                }
                if !seen.insert(json_path) {
                    errors.duplicate(path, json_path);
                }
            }
        }
    }
    if seen.len() > MAX_SELECTABLE_FIELDS {
        errors.too_many(path, seen.len(), MAX_SELECTABLE_FIELDS);
    }
}
