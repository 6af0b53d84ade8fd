//! The API group `policy`: PodDisruptionBudgets.
//!
//! Upstream: `pkg/apis/policy/validation`.

use skiff_kube::api::policy::v1::PodDisruptionBudget;

use crate::apps::{validate_counts, validate_share};
use crate::meta::{validate_conditions, validate_label_selector};
use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<PodDisruptionBudget>()];

impl Strategy for PodDisruptionBudget {
    const NAME: NameFormat = validation::path_segment_name;
    const STANDARD_FINALIZERS: bool = false;

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        let path = Path::new("spec");
        if spec.min_available.is_some() && spec.max_unavailable.is_some() {
            errors.invalid(&path, spec, "minAvailable and maxUnavailable cannot be both set");
        }
        validate_share(spec.min_available.as_ref(), &path.child("minAvailable"), errors);
        validate_share(spec.max_unavailable.as_ref(), &path.child("maxUnavailable"), errors);
        validate_label_selector(spec.selector.as_ref(), &path.child("selector"), errors);
        if let Some(policy) = &spec.unhealthy_pod_eviction_policy {
            errors.one_of(
                path.child("unhealthyPodEvictionPolicy"),
                policy,
                &["AlwaysAllow", "IfHealthyBudget"],
            );
        }
    }

    fn validate_subresource(&self, _: &Self, _: Subresource, errors: &mut ErrorList) {
        let Some(status) = &self.status else { return };
        let path = Path::new("status");
        validate_conditions(status.conditions.items(), &path.child("conditions"), errors);
        let counts = [
            ("disruptionsAllowed", status.disruptions_allowed),
            ("currentHealthy", status.current_healthy),
            ("desiredHealthy", status.desired_healthy),
            ("expectedPods", status.expected_pods),
        ];
        validate_counts(&path, &counts, errors);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::assert_errors;

    #[test]
    fn a_budget_has_one_bound() {
        let budget = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: a}, spec: {minAvailable: 1}}";
        assert_errors(
            budget,
            &[
                ("{spec: {maxUnavailable: 1}}", "spec: FieldValueInvalid"),
                ("{spec: {minAvailable: 101%}}", "spec.minAvailable: FieldValueInvalid"),
                ("{spec: {minAvailable: '1'}}", "spec.minAvailable: FieldValueInvalid"),
                (
                    "{spec: {unhealthyPodEvictionPolicy: Never}}",
                    "spec.unhealthyPodEvictionPolicy: FieldValueNotSupported",
                ),
            ],
        );
    }
}
