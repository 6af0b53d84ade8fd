//! What a job says about when enough has succeeded: `spec.successPolicy`.

use serde_json::Value;

use super::indexes::Indexes;

/// The number of the first rule that is met, where these places are done.
pub(super) fn met(job: &Value, done: &Indexes) -> Option<usize> {
    let rules = job["spec"]["successPolicy"]["rules"].as_array()?;
    rules.iter().position(|rule| {
        let among = rule["succeededIndexes"].as_str().map(|text| Indexes::parse(text, u64::MAX));
        let count = among.as_ref().map_or(done.len(), |among| among.len() - among.difference(done).len());
        match (rule["succeededCount"].as_u64(), &among) {
            (Some(enough), _) => count >= enough,
            (None, Some(all)) => !all.is_empty() && count == all.len(),
            (None, None) => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rule_names_places_a_number_or_both() {
        let rules = |rules: Value| json!({ "spec": { "successPolicy": { "rules": rules } } });
        let done = Indexes::from_iter([1, 2, 5]);
        let first = |rule: Value| met(&rules(json!([rule])), &done).is_some();
        assert!(first(json!({ "succeededIndexes": "1-2" })));
        assert!(!first(json!({ "succeededIndexes": "1-3" })));
        assert!(first(json!({ "succeededIndexes": "1-3", "succeededCount": 2 })));
        assert!(!first(json!({ "succeededIndexes": "3-5", "succeededCount": 2 })));
        assert!(first(json!({ "succeededCount": 3 })) && !first(json!({ "succeededCount": 4 })));
        assert!(!first(json!({})) && !first(json!({ "succeededIndexes": "" })));
        assert!(!first(json!({ "succeededIndexes": "0-1999999999" })));
        let two = rules(json!([{ "succeededCount": 9 }, { "succeededIndexes": "5" }]));
        assert_eq!(met(&two, &done), Some(1));
        assert_eq!(met(&json!({ "spec": {} }), &done), None);
    }
}
