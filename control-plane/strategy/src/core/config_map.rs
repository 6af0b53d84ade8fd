//! ConfigMaps, and the rules that Secrets share with them.
//!
//! Upstream: `ValidateConfigMap` in `pkg/apis/core/validation`.

use skiff_kube::core::ConfigMap;

use crate::prelude::*;

/// Maximum total size of the values.
pub(super) const MAX_DATA_BYTES: usize = 1 << 20;

impl Strategy for ConfigMap {
    fn validate(&self, errors: &mut ErrorList) {
        let mut size = 0;
        for (key, value) in self.data.iter().flatten() {
            validate_key("data", key, errors);
            if self.binary_data.as_ref().is_some_and(|binary| binary.contains_key(key)) {
                errors.invalid(Path::new("data").key(key), key, "duplicate of key present in binaryData");
            }
            size += value.len();
        }
        for (key, value) in self.binary_data.iter().flatten() {
            validate_key("binaryData", key, errors);
            size += value.0.len();
        }
        if size > MAX_DATA_BYTES {
            errors.too_long("[]", MAX_DATA_BYTES);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        if old.immutable == Some(true) {
            let changes = [
                ("immutable", self.immutable != old.immutable),
                ("data", self.data != old.data),
                ("binaryData", self.binary_data != old.binary_data),
            ];
            forbid_changes(&changes, errors);
        }
        self.validate(errors);
    }
}

/// Validates a key of the map in `field`.
pub(super) fn validate_key(field: &str, key: &str, errors: &mut ErrorList) {
    errors.invalid_each(Path::new(field).key(key), key, validation::config_map_key(key));
}

/// Reports the fields of an immutable object that changed.
pub(super) fn forbid_changes(changes: &[(&str, bool)], errors: &mut ErrorList) {
    for (field, _) in changes.iter().filter(|(_, changed)| *changed) {
        errors.forbidden(field, "field is immutable when `immutable` is set");
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    #[test]
    fn keys_are_file_names_and_values_are_bounded() {
        let half = "x".repeat(1 << 19);
        assert_errors(
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {.a-B_c: ''}}",
            &[
                ("{data: {..a: x}}", "data[..a]: FieldValueInvalid"),
                ("{binaryData: {a/b: eA==}}", "binaryData[a/b]: FieldValueInvalid"),
                ("{data: {a: x}, binaryData: {a: eA==}}", "data[a]: FieldValueInvalid"),
                (&format!("{{data: {{a: {half}, b: {half}}}}}"), ""),
                (
                    &format!("{{data: {{a: {half}, b: {half}}}, binaryData: {{c: eA==}}}}"),
                    "[]: FieldValueTooLong",
                ),
            ],
        );
    }

    #[test]
    fn only_the_metadata_of_an_immutable_one_changes() {
        let stored = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, immutable: true, data: {a: x}}";
        assert_eq!(update(stored, "{metadata: {labels: {a: b}}}").errors, [""; 0]);
        assert_eq!(
            update(stored, "{immutable: false, data: {a: z}}").errors,
            ["immutable: FieldValueForbidden", "data: FieldValueForbidden"]
        );
    }
}
