//! `ObjectMeta`. The API server itself sets the namespace, UID, generation, timestamps and managedFields.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use skiff_apimachinery::field::ErrorType;
use skiff_kube::meta::{ObjectMeta, OwnerReference};

use super::{validate_annotations, validate_labels};
use crate::kind::ratcheted;
use crate::prelude::*;

const ORPHAN: &str = "orphan";
const FOREGROUND_DELETION: &str = "foregroundDeletion";

/// Validates `name` and `generateName`.
pub(crate) fn validate_name(metadata: &ObjectMeta, format: NameFormat, errors: &mut ErrorList) {
    let prefix = metadata.generate_name.text();
    if !prefix.is_empty() {
        // A suffix follows, so the prefix may end in a dash.
        let completed = match prefix.strip_suffix('-') {
            Some(start) if !start.is_empty() => {
                format!("{}a", &start[..start.floor_char_boundary(start.len() - 1)])
            }
            _ => prefix.to_owned(),
        };
        errors.invalid_each("metadata.generateName", prefix, format(&completed));
    }
    match metadata.name.text() {
        "" => errors.required("metadata.name", "name or generateName is required"),
        name => errors.invalid_each("metadata.name", name, format(name)),
    }
}

/// Validates labels, annotations, ownerReferences and finalizers.
pub(crate) fn validate_object_meta(metadata: &ObjectMeta, standard_finalizers: bool, errors: &mut ErrorList) {
    let path = Path::new("metadata");
    validate_labels(metadata.labels.as_ref(), &path.child("labels"), errors);
    validate_annotations(metadata.annotations.as_ref(), &path.child("annotations"), errors);
    validate_owner_references(metadata.owner_references.items(), &path.child("ownerReferences"), errors);
    let finalizers = metadata.finalizers.items();
    for finalizer in finalizers {
        errors.invalid_each("metadata.finalizers", finalizer, validation::qualified_name(finalizer));
    }
    if [ORPHAN, FOREGROUND_DELETION].iter().all(|policy| finalizers.iter().any(|name| name == policy)) {
        let detail = format!("finalizer {ORPHAN} and {FOREGROUND_DELETION} cannot be both set");
        errors.invalid("metadata.finalizers", finalizers, detail);
    }
    if standard_finalizers {
        path.each("finalizers", finalizers)
            .for_each(|(path, name)| validate_standard_finalizer(name, &path, errors));
    }
}

/// The same for an update, which may not add finalizers to a terminating object.
pub(crate) fn validate_object_meta_update(
    metadata: &ObjectMeta,
    old: &ObjectMeta,
    standard_finalizers: bool,
    errors: &mut ErrorList,
) {
    validate_name(metadata, validation::path_segment_name, errors);
    validate_object_meta(metadata, standard_finalizers, errors);
    if old.deletion_timestamp.is_none() {
        return;
    }
    let [new, old] =
        [metadata, old].map(|metadata| metadata.finalizers.items().iter().collect::<BTreeSet<_>>());
    let added: Vec<String> = new.difference(&old).map(|name| format!("{name:?}")).collect();
    if !added.is_empty() {
        let rule = "no new finalizers can be added if the object is being deleted";
        let detail = format!("{rule}, found new finalizers []string{{{}}}", added.join(", "));
        errors.forbidden("metadata.finalizers", detail);
    }
}

/// Validates the metadata of an object that has no [`crate::Kind`]; `old` is set for an update.
pub fn validate_custom_metadata(
    object: &Value,
    old: Option<&Value>,
    name: fn(&str) -> Vec<String>,
) -> ErrorList {
    let decode = |object: &Value| {
        ObjectMeta::deserialize(&object["metadata"]).or_else(|_| {
            let mut repaired = object["metadata"].clone();
            skiff_kube::repair(&mut repaired);
            ObjectMeta::deserialize(&repaired)
        })
    };
    let mut errors = ErrorList::default();
    match (decode(object), old.map(decode).transpose()) {
        (Ok(new), Ok(None)) => {
            validate_name(&new, name, &mut errors);
            validate_object_meta(&new, false, &mut errors);
        }
        (Ok(new), Ok(Some(old))) => {
            errors =
                ratcheted(&new, &old, |new, errors| validate_object_meta_update(new, &old, false, errors));
        }
        (Err(error), _) | (_, Err(error)) => errors.add(ErrorType::Invalid, "metadata", error),
    }
    errors
}

/// Validates a finalizer that must have a domain, unless Kubernetes defines it.
pub fn validate_finalizer_name(name: &str, path: &Path, errors: &mut ErrorList) {
    errors.invalid_each(path, name, validation::qualified_name(name));
    validate_standard_finalizer(name, path, errors);
}

fn validate_standard_finalizer(name: &str, path: &Path, errors: &mut ErrorList) {
    if !name.contains('/') && !["kubernetes", ORPHAN, FOREGROUND_DELETION].contains(&name) {
        errors.invalid(path, name, "name is neither a standard finalizer name nor is it fully qualified");
    }
}

fn validate_owner_references(references: &[OwnerReference], path: &Path, errors: &mut ErrorList) {
    for reference in references {
        let OwnerReference { api_version, kind, name, uid, .. } = reference;
        let version = api_version.split_once('/').map_or(api_version.as_str(), |(_, version)| version);
        if version.is_empty() || version.contains('/') {
            errors.invalid(path.child("apiVersion"), api_version, "version must not be empty");
        }
        for (field, value) in [("kind", kind), ("name", name), ("uid", uid)] {
            if value.is_empty() {
                errors.invalid(path.child(field), value, "must not be empty");
            }
        }
        if api_version == "v1" && kind == "Event" {
            errors.invalid(path, reference, "/v1, Kind=Event is disallowed from being an owner");
        }
    }
    let controllers = references.iter().filter(|reference| reference.controller == Some(true));
    let mut names = controllers.map(|reference| format!("{}/{}", reference.kind, reference.name));
    if let (Some(first), Some(second)) = (names.next(), names.next()) {
        let rule = "Only one reference can have Controller set to true";
        errors.invalid(
            path,
            references,
            format!("{rule}. Found \"true\" in references for {first} and {second}"),
        );
    }
}
