//! Labels, annotations and label selectors.

use std::collections::BTreeMap;

use skiff_kube::meta::LabelSelector;

use crate::prelude::*;

/// Maximum total size of the keys and values of annotations.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

/// Validates the keys and values of labels.
pub fn validate_labels(labels: Option<&BTreeMap<String, String>>, path: &Path, errors: &mut ErrorList) {
    for (key, value) in labels.into_iter().flatten() {
        errors.invalid_each(path, key, validation::qualified_name(key));
        errors.invalid_each(path, value, validation::label_value(value));
    }
}

/// Validates the keys and the size of annotations.
pub fn validate_annotations(
    annotations: Option<&BTreeMap<String, String>>,
    path: &Path,
    errors: &mut ErrorList,
) {
    let mut size = 0;
    for (key, value) in annotations.into_iter().flatten() {
        errors.invalid_each(path, key, validation::qualified_name(&key.to_lowercase()));
        size += key.len() + value.len();
    }
    if size > MAX_ANNOTATION_BYTES {
        errors.too_long(path, MAX_ANNOTATION_BYTES);
    }
}

/// Validates a label selector; an absent one is valid.
pub fn validate_label_selector(selector: Option<&LabelSelector>, path: &Path, errors: &mut ErrorList) {
    let Some(selector) = selector else { return };
    validate_labels(selector.match_labels.as_ref(), &path.child("matchLabels"), errors);
    for (path, requirement) in path.items("matchExpressions", &selector.match_expressions) {
        match (requirement.operator.as_str(), requirement.values.items()) {
            ("In" | "NotIn", []) => {
                errors.required(path.child("values"), "must be specified when `operator` is 'In' or 'NotIn'");
            }
            ("In" | "NotIn", _) | ("Exists" | "DoesNotExist", []) => {}
            ("Exists" | "DoesNotExist", _) => errors.forbidden(
                path.child("values"),
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            ),
            (operator, _) => {
                errors.invalid(path.child("operator"), operator, "not a valid selector operator")
            }
        }
        errors.invalid_each(
            path.child("key"),
            &requirement.key,
            validation::qualified_name(&requirement.key),
        );
        for (path, value) in path.items("values", &requirement.values) {
            errors.invalid_each(path, value, validation::label_value(value));
        }
    }
}
