//! The API group `scheduling.k8s.io`: PriorityClasses.
//!
//! Upstream: `pkg/apis/scheduling`.

use skiff_kube::api::scheduling::v1::PriorityClass;

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<PriorityClass>()];

/// The names and values of the PriorityClasses that every cluster has.
pub const SYSTEM_PRIORITY_CLASSES: [(&str, i32); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

const MAX_USER_PRIORITY: i32 = 1_000_000_000;

impl Strategy for PriorityClass {
    fn set_defaults(&mut self) {
        self.preemption_policy.get_or_insert_with(|| "PreemptLowerPriority".to_owned());
    }

    fn prepare_for_create(&mut self) {
        self.metadata.generation = Some(1);
    }

    fn validate(&self, errors: &mut ErrorList) {
        if self.metadata.name.text().starts_with("system-") {
            if let Some(problem) = system_class_problem(self) {
                let rule = "priority class names with 'system-' prefix are reserved for system use only";
                errors.forbidden("metadata.name", format!("{rule}. error: {problem}"));
            }
        } else if self.value > Some(MAX_USER_PRIORITY) {
            errors.forbidden(
                "value",
                format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}"),
            );
        }
        errors.required_one_of(
            "preemptionPolicy",
            self.preemption_policy.text(),
            &["PreemptLowerPriority", "Never"],
        );
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        if self.value != old.value {
            errors.forbidden("value", "may not be changed in an update.");
        }
        errors.immutable("preemptionPolicy", &self.preemption_policy, &old.preemption_policy);
    }
}

fn system_class_problem(class: &PriorityClass) -> Option<String> {
    let name = class.metadata.name.text();
    match SYSTEM_PRIORITY_CLASSES.into_iter().find(|(known, _)| *known == name) {
        None => Some(format!("{name} is not a known system priority class")),
        Some((_, value)) if class.value != Some(value) => {
            Some(format!("value of {name} PriorityClass must be {value}"))
        }
        Some(_) => (class.global_default == Some(true))
            .then(|| format!("globalDefault of {name} PriorityClass must be false")),
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    #[test]
    fn high_priorities_are_the_systems_and_none_changes() {
        let class =
            "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: a}, value: 1000000000}";
        assert_errors(
            class,
            &[
                ("{value: 1000000001}", "value: FieldValueForbidden"),
                ("{metadata: {name: system-a}}", "metadata.name: FieldValueForbidden"),
                ("{metadata: {name: system-node-critical}}", "metadata.name: FieldValueForbidden"),
                ("{metadata: {name: system-node-critical}, value: 2000001000}", ""),
            ],
        );
        let errors = update(class, "{value: 1, preemptionPolicy: Never}").errors;
        assert_eq!(errors, ["value: FieldValueForbidden", "preemptionPolicy: FieldValueInvalid"]);
    }
}
