//! Warnings about deprecated node labels, and about selectors that match nothing.

use skiff_kube::core::{NodeAffinity, NodeSelectorTerm, PodSpec};

use super::affinity::pod_terms;
use super::{PREFERRED, REQUIRED};
use crate::prelude::*;

/// The message about a deprecated node label. Upstream: `GetNodeLabelDeprecatedMessage`.
pub(crate) fn deprecated_node_label(key: &str) -> Option<String> {
    let replaced = |since: &str, by: &str| format!("deprecated since {since}; use \"{by}\" instead");
    Some(match key {
        "beta.kubernetes.io/arch" => replaced("v1.14", "kubernetes.io/arch"),
        "beta.kubernetes.io/os" => replaced("v1.14", "kubernetes.io/os"),
        "beta.kubernetes.io/instance-type" => replaced("v1.17", "node.kubernetes.io/instance-type"),
        "failure-domain.beta.kubernetes.io/region" => replaced("v1.17", "topology.kubernetes.io/region"),
        "failure-domain.beta.kubernetes.io/zone" => replaced("v1.17", "topology.kubernetes.io/zone"),
        "app.kubernetes.io/created-by" => "deprecated since v1.9".into(),
        "scheduler.alpha.kubernetes.io/preferAvoidPods" => {
            "deprecated since v1.22; use Taints and Tolerations instead".into()
        }
        "node-role.kubernetes.io/master" => "use \"node-role.kubernetes.io/control-plane\" instead".into(),
        _ => return None,
    })
}

/// The warnings about nodeSelector, affinity and spread constraints of the pod spec at `path`.
pub(crate) fn scheduling_warnings(spec: &PodSpec, path: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, _) in spec.node_selector.iter().flatten() {
        let message = deprecated_node_label(key);
        warnings.extend(message.map(|message| format!("{}: {message}", path.child("nodeSelector").key(key))));
    }
    if let Some(affinity) = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref()) {
        node_affinity_warnings(affinity, &path.child("affinity.nodeAffinity"), &mut warnings);
    }
    let null_selector =
        |path: &Path| format!("{path}.labelSelector: a null labelSelector results in matching no pod");
    for (path, constraint) in path.items("topologySpreadConstraints", &spec.topology_spread_constraints) {
        warnings.extend(deprecated_key(&constraint.topology_key, &path, "topologyKey"));
        warnings.extend(constraint.label_selector.is_none().then(|| null_selector(&path)));
    }
    let terms = spec.affinity.iter().flat_map(|affinity| pod_terms(affinity, &path.child("affinity")));
    warnings.extend(
        terms.filter(|term| term.term.label_selector.is_none()).map(|term| null_selector(&term.path)),
    );
    warnings
}

/// The warnings about the keys of the term at `path`. Upstream: `GetWarningsForNodeSelectorTerm`.
pub(crate) fn node_selector_term_warnings(term: &NodeSelectorTerm, path: &Path) -> Vec<String> {
    let requirements = path.items("matchExpressions", &term.match_expressions);
    requirements.filter_map(|(path, requirement)| deprecated_key(&requirement.key, &path, "key")).collect()
}

fn node_affinity_warnings(affinity: &NodeAffinity, path: &Path, warnings: &mut Vec<String>) {
    if let Some(selector) = &affinity.required_during_scheduling_ignored_during_execution {
        for (path, term) in path.child(REQUIRED).each("nodeSelectorTerms", &selector.node_selector_terms) {
            warnings.extend(node_selector_term_warnings(term, &path));
        }
    }
    for (path, term) in path.items(PREFERRED, &affinity.preferred_during_scheduling_ignored_during_execution)
    {
        for (path, requirement) in
            path.items("preference.matchExpressions", &term.preference.match_expressions)
        {
            warnings.extend(deprecated_key(&requirement.key, &path, "key"));
            for (path, value) in path.items("values", &requirement.values) {
                let problems = validation::label_value(value);
                warnings
                    .extend(problems.iter().map(|problem| format!("{path}: {value} is invalid, {problem}")));
            }
        }
    }
}

fn deprecated_key(key: &str, parent: &Path, field: &str) -> Option<String> {
    deprecated_node_label(key).map(|message| format!("{parent}.{field}: {key} is {message}"))
}
