//! `metav1.Condition`.

use std::collections::HashSet;

use skiff_kube::meta::Condition;

use crate::prelude::*;

const MAX_REASON_BYTES: usize = 1 << 10;
const MAX_MESSAGE_BYTES: usize = 32 << 10;

/// Validates a list of conditions at `path`.
pub fn validate_conditions(conditions: &[Condition], path: &Path, errors: &mut ErrorList) {
    let mut types = HashSet::new();
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        if !types.insert(&condition.type_) {
            errors.duplicate(path.child("type"), &condition.type_);
        }
        errors.invalid_each(
            path.child("type"),
            &condition.type_,
            validation::qualified_name(&condition.type_),
        );
        errors.one_of(path.child("status"), &condition.status, &["False", "True", "Unknown"]);
        if let Some(generation) = condition.observed_generation.filter(|generation| *generation < 0) {
            errors.invalid(
                path.child("observedGeneration"),
                generation,
                "must be greater than or equal to zero",
            );
        }
        if skiff_kube::is_zero_time(condition.last_transition_time.0) {
            errors.required(path.child("lastTransitionTime"), "");
        }
        errors.required_valid(path.child("reason"), &condition.reason, reason);
        if condition.reason.len() > MAX_REASON_BYTES {
            errors.too_long(path.child("reason"), MAX_REASON_BYTES);
        }
        if condition.message.len() > MAX_MESSAGE_BYTES {
            errors.too_long(path.child("message"), MAX_MESSAGE_BYTES);
        }
    }
}

fn reason(text: &str) -> Vec<String> {
    if text.starts_with(|c: char| c.is_ascii_alphabetic())
        && !text.ends_with([',', ':'])
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c))
    {
        return Vec::new();
    }
    let rule = "a condition reason must start with alphabetic character, optionally followed by a string of \
                alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'";
    let examples = ["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"];
    vec![validation::regex_error(rule, "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?", &examples)]
}
