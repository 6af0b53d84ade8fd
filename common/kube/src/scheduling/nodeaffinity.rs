//! `nodeSelector` and node affinity. Upstream: `component-helpers/scheduling/corev1/nodeaffinity`.

use std::collections::BTreeMap;

use crate::core::{Node, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};
use crate::{Cached, Object};

/// What selectors see of a node.
pub trait NodeLabels {
    /// Its name.
    fn name(&self) -> &str;
    /// One of its labels.
    fn label(&self, key: &str) -> Option<&str>;
}

/// A name and labels.
impl NodeLabels for (&str, &BTreeMap<String, String>) {
    fn name(&self) -> &str {
        self.0
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.1.get(key).map(String::as_str)
    }
}

impl NodeLabels for Node {
    fn name(&self) -> &str {
        Object::name(self)
    }

    fn label(&self, key: &str) -> Option<&str> {
        Object::label(self, key)
    }
}

impl NodeLabels for Cached<Node> {
    fn name(&self) -> &str {
        (**self).name()
    }

    fn label(&self, key: &str) -> Option<&str> {
        (**self).label(key)
    }
}

fn requirement_matches(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let is_listed = || value.is_some_and(|value| values.iter().any(|listed| listed == value));
    let numbers = || Some((value?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
    match requirement.operator.as_str() {
        "In" => is_listed(),
        "NotIn" => !is_listed(),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers().is_some_and(|(value, limit)| value > limit),
        "Lt" => numbers().is_some_and(|(value, limit)| value < limit),
        _ => false,
    }
}

/// Whether a node meets all requirements of a term. An empty term matches no node.
pub fn term_matches(term: &NodeSelectorTerm, node: &dyn NodeLabels) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    !(expressions.is_empty() && fields.is_empty())
        && expressions.iter().all(|expression| requirement_matches(expression, node.label(&expression.key)))
        && fields
            .iter()
            .all(|field| field.key == "metadata.name" && requirement_matches(field, Some(node.name())))
}

/// A pod's `nodeSelector` and required node affinity.
#[derive(Clone, Debug, Default)]
pub struct RequiredNodeAffinity {
    labels: BTreeMap<String, String>,
    terms: Option<NodeSelector>,
}

impl RequiredNodeAffinity {
    /// From a `nodeSelector` and a node affinity.
    pub fn new(node_selector: Option<&BTreeMap<String, String>>, affinity: Option<&NodeAffinity>) -> Self {
        RequiredNodeAffinity {
            labels: node_selector.cloned().unwrap_or_default(),
            terms: affinity
                .and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.clone()),
        }
    }

    /// That of a pod.
    pub fn of(spec: &PodSpec) -> Self {
        let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        RequiredNodeAffinity::new(spec.node_selector.as_ref(), affinity)
    }

    /// The only node that can match, if a single term names it, as that of a DaemonSet's pod does.
    pub fn only_node(&self) -> Option<&str> {
        let [term] = self.terms.as_ref()?.node_selector_terms.as_slice() else { return None };
        term.match_fields.iter().flatten().find_map(|field| match field.values.as_deref() {
            Some([name]) if field.key == "metadata.name" && field.operator == "In" => Some(name.as_str()),
            _ => None,
        })
    }

    /// Whether the pod may run on a node.
    pub fn matches(&self, node: &dyn NodeLabels) -> bool {
        let any_term =
            |terms: &NodeSelector| terms.node_selector_terms.iter().any(|term| term_matches(term, node));
        self.labels.iter().all(|(key, value)| node.label(key) == Some(value))
            && self.terms.as_ref().is_none_or(any_term)
    }
}

/// The sum of the weights of the preferred terms that a node matches.
pub fn preferred_score(affinity: &NodeAffinity, node: &dyn NodeLabels) -> i64 {
    let preferred = affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten();
    preferred.filter(|term| term_matches(&term.preference, node)).map(|term| i64::from(term.weight)).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_term_must_be_met_as_a_whole() {
        let affinity: NodeAffinity = serde_json::from_value(json!({
            "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [
                {},
                { "matchExpressions": [
                    { "key": "zone", "operator": "In", "values": ["a", "b"] },
                    { "key": "cores", "operator": "Gt", "values": ["3"] },
                ] },
                { "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["n9"] }] },
            ] },
            "preferredDuringSchedulingIgnoredDuringExecution": [
                { "weight": 5, "preference": { "matchExpressions": [{ "key": "zone", "operator": "Exists" }] } },
                { "weight": 7, "preference": { "matchExpressions": [{ "key": "zone", "operator": "NotIn", "values": ["a"] }] } },
            ],
        }))
        .unwrap();
        let node = |name: &str, zone: &str, cores: &str| {
            let labels = serde_json::from_value(json!({ "zone": zone, "cores": cores })).unwrap();
            let node = (name, &labels);
            (
                RequiredNodeAffinity::new(None, Some(&affinity)).matches(&node),
                preferred_score(&affinity, &node),
            )
        };
        assert_eq!(node("n1", "a", "4"), (true, 5));
        assert_eq!(node("n1", "a", "3"), (false, 5));
        assert_eq!(node("n1", "c", "8"), (false, 12));
        assert_eq!(node("n9", "c", "1"), (true, 12));
        let selector = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
        assert!(!RequiredNodeAffinity::new(Some(&selector), None).matches(&("n1", &BTreeMap::new())));
    }
}
