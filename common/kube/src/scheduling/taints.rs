//! Taints and tolerations. Upstream: `Toleration.ToleratesTaint` and `FindMatchingUntoleratedTaint`.

use crate::core::{Taint, Toleration};

/// The effect that makes the scheduler avoid a node.
pub const PREFER_NO_SCHEDULE: &str = "PreferNoSchedule";
/// The effect that keeps new pods off a node.
pub const NO_SCHEDULE: &str = "NoSchedule";
/// The effect that also evicts the pods on it.
pub const NO_EXECUTE: &str = "NoExecute";

/// A taint without a value.
pub fn taint(key: &str, effect: &str) -> Taint {
    Taint { key: key.to_owned(), effect: effect.to_owned(), ..Taint::default() }
}

/// Whether two taints have the same key and effect.
pub fn same_taint(one: &Taint, other: &Taint) -> bool {
    one.key == other.key && one.effect == other.effect
}

/// Whether a toleration matches a taint.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    fn text(field: &Option<String>) -> &str {
        field.as_deref().unwrap_or_default()
    }
    let (key, effect) = (text(&toleration.key), text(&toleration.effect));
    (key.is_empty() || key == taint.key)
        && (effect.is_empty() || effect == taint.effect)
        && match text(&toleration.operator) {
            "Exists" => true,
            "" | "Equal" => !key.is_empty() && text(&toleration.value) == text(&taint.value),
            _ => false,
        }
}

/// The first taint with one of these effects that no toleration matches.
pub fn first_untolerated<'a>(
    taints: &'a [Taint],
    tolerations: &[Toleration],
    effects: &[&str],
) -> Option<&'a Taint> {
    let mut taints = taints.iter().filter(|taint| effects.contains(&taint.effect.as_str()));
    taints.find(|taint| !tolerations.iter().any(|toleration| tolerates(toleration, taint)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn key_value_and_effect_must_match() {
        let taint = Taint { value: Some("1".to_owned()), ..taint("a", NO_SCHEDULE) };
        let matches = |toleration: Value| tolerates(&serde_json::from_value(toleration).unwrap(), &taint);
        assert!(matches(json!({ "operator": "Exists" })));
        assert!(matches(json!({ "key": "a", "operator": "Exists", "effect": "NoSchedule" })));
        assert!(matches(json!({ "key": "a", "value": "1" })));
        assert!(!matches(json!({ "key": "a", "value": "2" })) && !matches(json!({ "key": "a" })));
        assert!(!matches(json!({ "key": "a", "operator": "Exists", "effect": "NoExecute" })));
        assert!(!matches(json!({})), "an empty key needs the operator Exists");
    }
}
