//! Node selectors, node affinity and tolerations. Upstream: `k8s.io/component-helpers/scheduling/corev1`.

use skiff_kube::Object;
use skiff_kube::core::{Node, NodeSelectorRequirement, NodeSelectorTerm, Pod};
use skiff_kube::pod::spec;

/// Whether a node has what a pod requires.
pub(super) fn matches(pod: &Pod, node: &Node) -> bool {
    let label = |key: &str| node.metadata.labels.as_ref()?.get(key).map(String::as_str);
    let term_matches = |term: &NodeSelectorTerm| {
        let labels = term
            .match_expressions
            .iter()
            .flatten()
            .map(|requirement| holds(requirement, label(&requirement.key)));
        let fields =
            term.match_fields.iter().flatten().map(|requirement| holds(requirement, Some(node.name())));
        // A term without requirements matches no node.
        labels.chain(fields).reduce(|a, b| a && b).unwrap_or(false)
    };
    let affinity = spec(pod).affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required =
        affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    spec(pod).node_selector.iter().flatten().all(|(key, value)| label(key) == Some(value))
        && required.is_none_or(|required| required.node_selector_terms.iter().any(term_matches))
}

fn holds(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let listed = values.iter().any(|listed| Some(listed.as_str()) == value);
    let numbers = || Some((value?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
    match requirement.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers().is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers().is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}

/// Whether a pod tolerates a taint.
pub(super) fn tolerates(pod: &Pod, key: &str, value: Option<&str>, effect: &str) -> bool {
    let covers =
        |own: &Option<String>, taints: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == taints);
    spec(pod).tolerations.iter().flatten().any(|toleration| {
        covers(&toleration.key, key)
            && covers(&toleration.effect, effect)
            && (toleration.operator.as_deref() == Some("Exists")
                || toleration.value.as_deref().unwrap_or_default() == value.unwrap_or_default())
    })
}
