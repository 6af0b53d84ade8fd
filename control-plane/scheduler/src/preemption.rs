//! DefaultPreemption: finds the node on which the fewest and least important victims make room for a pod.
//!
//! Only resources and host ports are freed; inter-pod affinity and topology spread are not evaluated again.
//!
//! Upstream: `pkg/scheduler/framework/preemption` and `plugins/defaultpreemption`.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::Lister;
use skiff_kube::api::policy::v1::PodDisruptionBudget;
use skiff_kube::labels::Selector;
use skiff_kube::meta::LabelSelector;

use crate::algorithm::filter_resolvable;
use crate::cache::Cache;
use crate::framework::{NodeInfo, PodInfo};
use crate::nominator::Nominator;

/// A node, and the pods to evict from it.
#[derive(Debug)]
pub(crate) struct PreemptionCandidate {
    pub(crate) node: String,
    pub(crate) victims: Vec<Arc<PodInfo>>,
}

/// The best candidate among `nodes`. Upstream: `pickOneNodeForPreemption`.
pub(crate) fn find_candidate(
    pod: &PodInfo,
    cache: &Cache,
    nominator: &Nominator,
    nodes: &[String],
    violates_pdb: &dyn Fn(&PodInfo) -> bool,
) -> Option<PreemptionCandidate> {
    if !pod.may_preempt {
        return None;
    }
    let candidates = nodes.iter().filter_map(|name| {
        let node = nominator.with_nominated_pods(pod, cache.node(name)?).into_owned();
        Some(PreemptionCandidate { node: name.clone(), victims: select_victims(pod, node, violates_pdb)? })
    });
    candidates.min_by_key(|PreemptionCandidate { victims, .. }| {
        let priorities = victims.iter().map(|victim| i64::from(victim.priority));
        (
            victims.iter().filter(|victim| violates_pdb(victim)).count(),
            priorities.clone().max(),
            priorities.sum::<i64>(),
            victims.len(),
            // Ties go to the node with the newest victims.
            Reverse(victims.iter().map(|victim| victim.created).min()),
        )
    })
}

/// Upstream: `SelectVictimsOnNode`.
fn select_victims(
    pod: &PodInfo,
    mut node: NodeInfo,
    violates_pdb: &dyn Fn(&PodInfo) -> bool,
) -> Option<Vec<Arc<PodInfo>>> {
    let mut lower: Vec<_> =
        node.pods.values().filter(|other| other.priority < pod.priority).cloned().collect();
    lower.iter().for_each(|other| node.remove_pod(&other.uid));
    if lower.is_empty() || filter_resolvable(pod, &node).is_err() {
        return None;
    }
    // Reprieve the pods that still fit: first those that a PDB protects, then by priority.
    lower.sort_by_cached_key(|other| {
        (Reverse(violates_pdb(other)), Reverse(other.priority), other.created, other.uid.clone())
    });
    let mut victims = Vec::new();
    for other in lower {
        node.add_pod(other.clone());
        if filter_resolvable(pod, &node).is_err() {
            node.remove_pod(&other.uid);
            victims.push(other);
        }
    }
    Some(victims)
}

/// Whether a PodDisruptionBudget that selects a pod allows no disruption now.
pub(crate) fn violates_pdb(budgets: &Lister<PodDisruptionBudget>, pod: &PodInfo) -> bool {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Fields {
        spec: Spec,
        status: Status,
    }
    #[derive(Default, Deserialize)]
    struct Spec {
        selector: Option<LabelSelector>,
    }
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Status {
        disruptions_allowed: Option<i32>,
    }
    budgets.list(&pod.key.namespace).iter().any(|budget| {
        let Ok(Fields { spec, status }) = budget.project() else { return false };
        let selector = spec.selector.and_then(|selector| Selector::new(&selector).ok());
        status.disruptions_allowed.unwrap_or(0) <= 0
            && selector.is_some_and(|selector| selector.matches_set(Some(&pod.labels)))
    })
}
