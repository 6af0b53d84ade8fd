//! `spec.successPolicy`. Upstream: `pkg/controller/job/success_policy.go`.

use skiff_kube::api::batch::v1::JobSpec;

use super::indexes::Indexes;

/// The position of the first rule that the completed indexes meet.
pub(super) fn matching_rule(spec: &JobSpec, completed: &Indexes) -> Option<usize> {
    spec.success_policy.as_ref()?.rules.iter().position(|rule| {
        let listed = rule.succeeded_indexes.as_deref().map(|text| Indexes::parse(text, u64::MAX));
        let count =
            listed.as_ref().map_or(completed.len(), |all| all.len() - all.difference(completed).len());
        match (rule.succeeded_count.and_then(|count| u64::try_from(count).ok()), &listed) {
            (Some(required), _) => count >= required,
            (None, Some(all)) => !all.is_empty() && count == all.len(),
            (None, None) => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn a_rule_has_indexes_a_count_or_both() {
        let rules =
            |rules: Value| from_value::<JobSpec>(json!({ "successPolicy": { "rules": rules } })).unwrap();
        let completed = Indexes::from_iter([1, 2, 5]);
        let first = |rule: Value| matching_rule(&rules(json!([rule])), &completed).is_some();
        assert!(first(json!({ "succeededIndexes": "1-2" })));
        assert!(!first(json!({ "succeededIndexes": "1-3" })));
        assert!(first(json!({ "succeededIndexes": "1-3", "succeededCount": 2 })));
        assert!(!first(json!({ "succeededIndexes": "3-5", "succeededCount": 2 })));
        assert!(first(json!({ "succeededCount": 3 })) && !first(json!({ "succeededCount": 4 })));
        assert!(!first(json!({})) && !first(json!({ "succeededIndexes": "" })));
        assert!(!first(json!({ "succeededIndexes": "0-1999999999" })));
        let two = rules(json!([{ "succeededCount": 9 }, { "succeededIndexes": "5" }]));
        assert_eq!(matching_rule(&two, &completed), Some(1));
        assert_eq!(matching_rule(&JobSpec::default(), &completed), None);
    }
}
