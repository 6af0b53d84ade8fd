//! Label selectors as objects hold them. Upstream: `labels.Selector` and `metav1.LabelSelectorAsSelector`.

use std::collections::BTreeMap;

use skiff_apimachinery::selector::labels::{Operator, Requirement};

use crate::Error;
use crate::meta::LabelSelector;

/// The most requirements of a Service's or a PodDisruptionBudget's selector that controllers and the scheduler parse. One
/// takes some 30 times its JSON, so the largest selector would take 70 MiB for each copy.
pub const MAX_REQUIREMENTS: usize = 1000;

/// Requirements that labels must all meet. The default selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector(Vec<Requirement>);

impl Selector {
    /// From `matchLabels` and `matchExpressions`; an unknown operator is an error.
    pub fn new(selector: &LabelSelector) -> Result<Selector, Error> {
        let Selector(mut requirements) =
            selector.match_labels.as_ref().map(Selector::from_set).unwrap_or_default();
        for expression in selector.match_expressions.iter().flatten() {
            let values = expression.values.iter().flatten().cloned().collect();
            let operator = match expression.operator.as_str() {
                "In" => Operator::In(values),
                "NotIn" => Operator::NotIn(values),
                "Exists" => Operator::Exists,
                "DoesNotExist" => Operator::DoesNotExist,
                other => {
                    return Err(Error::bad_request(format!(
                        "{other:?} is not a valid label selector operator"
                    )));
                }
            };
            requirements.push(Requirement { key: expression.key.clone(), operator });
        }
        Ok(Selector(requirements))
    }

    /// From labels that must be equal, as a Service or a ReplicationController has them.
    pub fn from_set(labels: &BTreeMap<String, String>) -> Selector {
        let equals = |(key, value): (&String, &String)| Requirement {
            key: key.clone(),
            operator: Operator::In([value.clone()].into()),
        };
        Selector(labels.iter().map(equals).collect())
    }

    /// From a parsed query.
    pub fn from_requirements(requirements: Vec<Requirement>) -> Selector {
        Selector(requirements)
    }

    /// The labels for which it allows one value. Upstream: `RequiresExactMatch`.
    pub(crate) fn required_labels(&self) -> Vec<(&str, &str)> {
        let labels = self.0.iter().filter_map(|requirement| match &requirement.operator {
            Operator::In(values) if values.len() == 1 => {
                Some((requirement.key.as_str(), values.first()?.as_str()))
            }
            _ => None,
        });
        labels.collect()
    }

    /// Whether it has no requirement, and so selects everything.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it selects the labels that a function looks up.
    pub fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|requirement| requirement.matches(label(&requirement.key)))
    }

    /// Whether it selects these labels.
    pub fn matches_set(&self, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.matches(|key| labels?.get(key).map(String::as_str))
    }
}

/// A selector as a query has it: `app=a,tier in (b,c)`. Upstream: `metav1.FormatLabelSelector`.
pub fn format(selector: &LabelSelector) -> String {
    let labels = selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}={value}"));
    let expressions = selector.match_expressions.iter().flatten().map(|expression| {
        let (key, values) = (&expression.key, expression.values.as_deref().unwrap_or_default().join(","));
        match expression.operator.as_str() {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "Exists" => key.clone(),
            _ => format!("!{key}"),
        }
    });
    let mut parts: Vec<String> = labels.chain(expressions).collect();
    parts.sort();
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_and_expressions_must_all_match() {
        let mut written: LabelSelector = serde_json::from_value(json!({"matchLabels": {"app": "a"}, "matchExpressions": [
            {"key": "n", "operator": "In", "values": ["4", "5"]}, {"key": "old", "operator": "DoesNotExist"}]}))
        .unwrap();
        let selector = Selector::new(&written).unwrap();
        assert_eq!(selector.required_labels(), [("app", "a")]);
        let matches = |labels| selector.matches_set(Some(&serde_json::from_value(labels).unwrap()));
        assert!(matches(json!({"app": "a", "n": "5"})));
        assert!(
            !matches(json!({"app": "a", "n": "6"})) && !matches(json!({"app": "a", "n": "5", "old": ""}))
        );
        assert_eq!(format(&written), "!old,app=a,n in (4,5)");
        written.match_expressions.as_mut().unwrap()[0].operator = "in".to_owned();
        assert_eq!(Selector::new(&written).unwrap_err().code(), Some(400));
    }
}
