//! Label selectors: `app=a,tier in (b,c),!old`.
//!
//! Upstream: `k8s.io/apimachinery/pkg/labels`.

use std::str::FromStr;

use serde_json::Value;
use skiff_apimachinery::selector::labels::{self, Operator, Requirement};

use crate::error::{Error, Result};
use crate::object;

/// A parsed label selector.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabelSelector(Vec<Requirement>);

impl LabelSelector {
    /// Whether a set of labels matches.
    pub fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|requirement| requirement.matches(label(&requirement.key)))
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses a `metav1.LabelSelector`: `matchLabels` and `matchExpressions`.
    ///
    /// # Errors
    /// 400 for an unknown operator.
    pub fn from_object(selector: &Value) -> Result<LabelSelector> {
        let mut requirements = Vec::new();
        for (key, value) in
            object::at(selector, "matchLabels").and_then(Value::as_object).into_iter().flatten()
        {
            let values = [value.as_str().unwrap_or_default().to_owned()].into();
            requirements.push(Requirement { key: key.clone(), operator: Operator::In(values) });
        }
        let expressions = object::at(selector, "matchExpressions").and_then(Value::as_array);
        for expression in expressions.into_iter().flatten() {
            let values = expression["values"].as_array().into_iter().flatten();
            let values = values.filter_map(Value::as_str).map(str::to_owned).collect();
            let operator = match object::text(expression, "operator") {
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
            requirements.push(Requirement { key: object::text(expression, "key").to_owned(), operator });
        }
        Ok(LabelSelector(requirements))
    }

    /// Formats a `metav1.LabelSelector` as a string: `app=a,tier in (b,c)`.
    #[must_use]
    pub fn text_of(selector: &Value) -> String {
        let mut parts: Vec<String> = Vec::new();
        for (key, value) in selector["matchLabels"].as_object().into_iter().flatten() {
            parts.push(format!("{key}={}", value.as_str().unwrap_or_default()));
        }
        for expression in selector["matchExpressions"].as_array().into_iter().flatten() {
            let key = object::text(expression, "key");
            let values = expression["values"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let values = values.collect::<Vec<_>>().join(",");
            parts.push(match object::text(expression, "operator") {
                "In" => format!("{key} in ({values})"),
                "NotIn" => format!("{key} notin ({values})"),
                "Exists" => key.to_owned(),
                _ => format!("!{key}"),
            });
        }
        parts.sort();
        parts.join(",")
    }
}

impl FromStr for LabelSelector {
    type Err = Error;

    fn from_str(text: &str) -> Result<LabelSelector> {
        Ok(LabelSelector(labels::parse(text)?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn label(key: &str) -> Option<&'static str> {
        [("app", "a"), ("n", "5"), ("x.io/tier", "")]
            .iter()
            .find(|(name, _)| *name == key)
            .map(|(_, value)| *value)
    }

    #[test]
    fn selectors_mean_what_they_say() {
        let cases = [
            ("", true),
            ("app=a", true),
            ("app == b", false),
            ("app!=b, n", true),
            ("other!=b", true),
            ("app in (b, a),!other", true),
            ("app notin (a)", false),
            ("other notin (a)", true),
            ("other in (a)", false),
            ("n>4,n<6", true),
            ("app>4", false),
            ("x.io/tier", true),
            ("x.io/tier=", true),
            ("! app", false),
        ];
        for (text, matches) in cases {
            let selector: LabelSelector = text.parse().unwrap();
            assert_eq!(selector.matches(label), matches, "{text}");
        }
        for wrong in ["=a", "a b", "a in b", "a in (b", ",", "a=b,", "a=b c", "n>x", "a in (b c)", "ä"] {
            assert_eq!(wrong.parse::<LabelSelector>().unwrap_err().code(), 400, "{wrong}");
        }
    }

    #[test]
    fn objects_hold_the_same() {
        let selector = json!({"matchLabels": {"app": "a"}, "matchExpressions": [
            {"key": "n", "operator": "In", "values": ["4", "5"]}, {"key": "old", "operator": "DoesNotExist"}]});
        assert!(LabelSelector::from_object(&selector).unwrap().matches(label));
    }
}
