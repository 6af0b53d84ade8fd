//! Tolerations, of pods and RuntimeClasses.

use skiff_kube::core::Toleration;

use crate::prelude::*;

/// The effects of a node's taint.
const TAINT_EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Upstream: `ValidateTolerations`.
pub(crate) fn validate_tolerations(tolerations: &[Toleration], path: &Path, errors: &mut ErrorList) {
    for (index, toleration) in tolerations.iter().enumerate() {
        validate_toleration(toleration, &path.index(index), errors);
    }
}

fn validate_toleration(toleration: &Toleration, path: &Path, errors: &mut ErrorList) {
    let (key, operator) = (toleration.key.text(), toleration.operator.text());
    let (value, effect) = (toleration.value.text(), toleration.effect.text());
    let operator_path = path.child("operator");
    if !key.is_empty() {
        errors.invalid_each(path.child("key"), key, validation::qualified_name(key));
    } else if operator != "Exists" {
        let detail =
            "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        errors.invalid(&operator_path, operator, detail);
    }
    if toleration.toleration_seconds.is_some() && effect != "NoExecute" {
        errors.invalid(
            path.child("effect"),
            effect,
            "effect must be 'NoExecute' when `tolerationSeconds` is set",
        );
    }
    match operator {
        "" | "Equal" => {
            let problems = validation::label_value(value);
            if !problems.is_empty() {
                errors.invalid(operator_path, value, problems.join(";"));
            }
        }
        "Exists" if value.is_empty() => {}
        "Exists" => errors.invalid(operator_path, value, "value must be empty when `operator` is 'Exists'"),
        // Upstream lists these two although TaintTolerationComparisonOperators is off.
        "Lt" | "Gt" => errors.not_supported(operator_path, operator, &["Equal", "Exists", "Lt", "Gt"]),
        _ => errors.not_supported(operator_path, operator, &["Equal", "Exists"]),
    }
    if !effect.is_empty() {
        errors.one_of(path.child("effect"), effect, TAINT_EFFECTS);
    }
}
