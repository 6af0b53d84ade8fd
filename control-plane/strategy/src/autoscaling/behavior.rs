//! How fast a HorizontalPodAutoscaler scales.

use skiff_kube::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerBehavior};
use skiff_kube::quantity;

use crate::prelude::*;

const MAX_PERIOD_SECONDS: i32 = 1800;
const MAX_WINDOW_SECONDS: i32 = 3600;
const NOT_POSITIVE: &str = "must be greater than zero";

/// The window for scaling down has no default here: it is the controller's setting.
pub(super) fn set_defaults(behavior: &mut HorizontalPodAutoscalerBehavior) {
    let up = behavior.scale_up.get_or_insert_default();
    up.stabilization_window_seconds.get_or_insert(0);
    set_rule_defaults(up, &[("Pods", 4), ("Percent", 100)]);
    set_rule_defaults(behavior.scale_down.get_or_insert_default(), &[("Percent", 100)]);
}

fn set_rule_defaults(rules: &mut HPAScalingRules, policies: &[(&str, i32)]) {
    let policy = |&(type_, value): &(&str, i32)| HPAScalingPolicy {
        type_: type_.to_owned(),
        value,
        period_seconds: 15,
    };
    rules.select_policy.get_or_insert_with(|| "Max".to_owned());
    rules.policies.get_or_insert_with(|| policies.iter().map(policy).collect());
}

pub(super) fn validate(behavior: &HorizontalPodAutoscalerBehavior, errors: &mut ErrorList) {
    for (field, rules) in [("scaleUp", &behavior.scale_up), ("scaleDown", &behavior.scale_down)] {
        if let Some(rules) = rules {
            validate_rules(rules, &Path::new("spec.behavior").child(field), errors);
        }
    }
}

fn validate_rules(rules: &HPAScalingRules, path: &Path, errors: &mut ErrorList) {
    let (window, window_path) =
        (rules.stabilization_window_seconds.unwrap_or(0), path.child("stabilizationWindowSeconds"));
    if window < 0 {
        errors.invalid(window_path, window, "must be greater than or equal to zero");
    } else if window > MAX_WINDOW_SECONDS {
        errors.invalid(window_path, window, format!("must be less than or equal to {MAX_WINDOW_SECONDS}"));
    }
    errors.one_of(path.child("selectPolicy"), rules.select_policy.text(), &["Disabled", "Max", "Min"]);
    if rules.policies.items().is_empty() {
        errors.required(path.child("policies"), "must specify at least one Policy");
    }
    for (path, policy) in path.items("policies", &rules.policies) {
        errors.one_of(path.child("type"), &policy.type_, &["Percent", "Pods"]);
        if policy.value <= 0 {
            errors.invalid(path.child("value"), policy.value, NOT_POSITIVE);
        }
        let (path, period) = (path.child("periodSeconds"), policy.period_seconds);
        if period <= 0 {
            errors.invalid(path, period, NOT_POSITIVE);
        } else if period > MAX_PERIOD_SECONDS {
            errors.invalid(path, period, format!("must be less than or equal to {MAX_PERIOD_SECONDS}"));
        }
    }
    if let Some(tolerance) = rules.tolerance.as_ref().filter(|tolerance| quantity::nanos(tolerance) < 0) {
        errors.invalid(path.child("tolerance"), tolerance, "must be greater than or equal to 0");
    }
}
