//! DefaultPreemption: finds the node on which the fewest and least important victims make room for a pod.
//!
//! Upstream: `pkg/scheduler/framework/preemption` and `plugins/defaultpreemption`.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use skiff_kube::Object;
use skiff_kube::api::policy::v1::PodDisruptionBudget;
use skiff_kube::labels::{MAX_REQUIREMENTS, Selector};

use crate::algorithm::Cycle;
use crate::framework::{NodeInfo, PodInfo};

/// Of more nodes with victims, no further ones are tried. Upstream: `minCandidateNodesAbsolute`.
const MAX_CANDIDATES: usize = 100;

/// A node, and the pods to evict from it.
#[derive(Debug)]
pub(crate) struct PreemptionCandidate {
    pub(crate) node: String,
    pub(crate) victims: Vec<Arc<PodInfo>>,
    /// How many of them are beyond a PodDisruptionBudget.
    pdb_violations: usize,
}

/// A parsed PodDisruptionBudget (PDB).
pub(crate) struct Budget {
    namespace: String,
    selector: Selector,
    disruptions_allowed: i32,
    /// The names of the pods that it has counted as disrupted already.
    disrupted: HashSet<String>,
}

impl Budget {
    /// `None` if it protects no pod from preemption, as with an empty selector.
    pub(crate) fn new(budget: PodDisruptionBudget) -> Option<Budget> {
        let (namespace, status) = (budget.namespace().to_owned(), budget.status.unwrap_or_default());
        let selector = budget.spec?.selector?;
        let requirements = selector.match_labels.iter().flatten().count()
            + selector.match_expressions.iter().flatten().count();
        if requirements > MAX_REQUIREMENTS {
            return None;
        }
        Some(Budget {
            namespace,
            selector: Selector::new(&selector).ok().filter(|selector| !selector.is_empty())?,
            disruptions_allowed: status.disruptions_allowed.unwrap_or(0),
            disrupted: status.disrupted_pods.unwrap_or_default().into_keys().collect(),
        })
    }

    fn covers(&self, pod: &PodInfo) -> bool {
        pod.key.namespace == self.namespace
            && self.selector.matches(|key| pod.label(key))
            && !self.disrupted.contains(&pod.key.name)
    }
}

/// The best candidate among `nodes`. Upstream: `pickOneNodeForPreemption`.
pub(crate) fn find_candidate(
    cycle: &Cycle<'_>,
    nodes: &[String],
    budgets: &[Budget],
) -> Option<PreemptionCandidate> {
    let (mut candidates, mut within_budgets) = (Vec::new(), false);
    for candidate in nodes.iter().filter_map(|name| select_victims(cycle, cycle.cache.node(name)?, budgets)) {
        within_budgets |= candidate.pdb_violations == 0;
        candidates.push(candidate);
        if within_budgets && candidates.len() >= MAX_CANDIDATES {
            break;
        }
    }
    candidates.into_iter().min_by_key(|PreemptionCandidate { victims, pdb_violations, .. }| {
        let highest = victims.iter().map(|victim| victim.priority).max();
        // Shifted, or more victims of negative priority would have a lower sum.
        let sum: i64 = victims.iter().map(|victim| i64::from(victim.priority) - i64::from(i32::MIN)).sum();
        let most_important = victims.iter().filter(|victim| Some(victim.priority) == highest);
        // Ties go to the node whose victims started last.
        (
            *pdb_violations,
            highest,
            sum,
            victims.len(),
            Reverse(most_important.map(|victim| victim.started).min()),
        )
    })
}

/// Upstream: `SelectVictimsOnNode`.
fn select_victims(cycle: &Cycle<'_>, node: &NodeInfo, budgets: &[Budget]) -> Option<PreemptionCandidate> {
    let mut victims: Vec<_> =
        node.pods.values().filter(|other| other.priority < cycle.pod.priority).cloned().collect();
    if victims.is_empty() {
        return None;
    }
    let mut node = node.clone();
    victims.iter().for_each(|victim| node.remove_pod(&victim.uid));
    cycle.filter(&node, &victims).ok()?;
    victims.sort_by_cached_key(|victim| (Reverse(victim.priority), victim.started, victim.uid.clone()));
    let mut allowed: Vec<i32> = budgets.iter().map(|budget| budget.disruptions_allowed).collect();
    let (violating, others): (Vec<_>, Vec<_>) = victims.iter().cloned().partition(|victim| {
        let covering = budgets.iter().zip(&mut allowed).filter(|(budget, _)| budget.covers(victim));
        covering.fold(false, |violates, (_, allowed)| {
            *allowed = allowed.saturating_sub(1);
            violates || *allowed < 0
        })
    });
    // Reprieve the pods that still fit: first those that a PDB protects, then by importance.
    let mut is_reprieved = |pod: &Arc<PodInfo>| {
        node.add_pod(pod.clone());
        victims.retain(|victim| victim.uid != pod.uid);
        let fits = cycle.filter(&node, &victims).is_ok();
        if !fits {
            node.remove_pod(&pod.uid);
            victims.push(pod.clone());
        }
        fits
    };
    let pdb_violations = violating.iter().filter(|pod| !is_reprieved(pod)).count();
    others.iter().for_each(|pod| _ = is_reprieved(pod));
    Some(PreemptionCandidate { node: node.name, victims, pdb_violations })
}
