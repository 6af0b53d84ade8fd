//! PostFilter: nominates an unschedulable pod to a node, and preempts its victims there.
//!
//! Upstream: `Evaluator.Preempt` in `pkg/scheduler/framework/preemption`.

use std::sync::Arc;

use futures::FutureExt;
use skiff_kube::ObjectKey;
use skiff_kube::recovery::recover;

use super::{Outcome, Scheduler};
use crate::algorithm::{Cycle, Preemption};
use crate::config::Profile;
use crate::framework::PodInfo;
use crate::nominator::Nomination;
use crate::preemption::{self, Budget, PreemptionCandidate};
use crate::queue::QueuedPod;

impl Scheduler {
    /// Whether a nominated pod only waits for its victims to terminate. Upstream: `PodEligibleToPreemptOthers`.
    pub(super) fn awaits_victims(&self, pod: &PodInfo, resolvable: &[String]) -> bool {
        self.nominator.get(&pod.uid).is_some_and(|Nomination { node, victims, .. }| {
            let mut pods = self.cache.node(node).into_iter().flat_map(|node| node.pods.values());
            // The victims of an earlier leader's nomination are not known.
            let is_victim = |other: &Arc<PodInfo>| match victims.as_slice() {
                [] => other.is_terminating && other.priority < pod.priority,
                victims => victims.contains(&other.uid),
            };
            resolvable.contains(node) && pods.any(is_victim)
        })
    }

    /// Ends a pod's nomination, and looks for victims on `nodes`.
    pub(super) fn preempt(&mut self, queued: &QueuedPod, nodes: &[String], profile: &Profile) -> Preemption {
        if self.nominator.remove(&queued.pod.uid) {
            self.queue.requeue(|_| true);
        }
        let mut pods =
            nodes.iter().filter_map(|name| self.cache.node(name)).flat_map(|node| node.pods.values());
        if !pods.any(|other| other.priority < queued.pod.priority) {
            return Preemption::NoCandidate;
        }
        let budgets = self.budgets.list("");
        let budgets: Vec<Budget> =
            budgets.iter().filter_map(|budget| Budget::new(budget.decode().ok()?)).collect();
        let namespaces = |name: &str| self.namespaces.get(&ObjectKey::new("", name));
        let cycle = Cycle::new(&queued.pod, &self.cache, &self.nominator, &namespaces, profile);
        let Some(candidate) = preemption::find_candidate(&cycle, nodes, &budgets) else {
            return Preemption::NoCandidate;
        };
        self.nominate_and_preempt(queued.clone(), candidate);
        Preemption::Nominated
    }

    fn nominate_and_preempt(&mut self, queued: QueuedPod, mut candidate: PreemptionCandidate) {
        if self.nominator.remove_lower(&candidate.node, queued.pod.priority) {
            self.queue.requeue(|_| true);
        }
        let victims = candidate.victims.iter().map(|victim| victim.uid.clone()).collect();
        self.nominator.add(Nomination { pod: queued.pod.clone(), node: candidate.node.clone(), victims });
        // A victim in PreBind has not started, so it returns to the queue and is not deleted.
        candidate.victims.retain(|victim| {
            let Some(prebind) = self.stop_waiting(&victim.uid) else { return true };
            self.writes.push(std::future::ready(Outcome::Failed(prebind.queued)).boxed());
            false
        });
        let writer = self.writer.clone();
        let preempt = async move {
            match recover(writer.preempt(&queued.pod, &candidate)).await {
                Ok(()) => Outcome::Done,
                Err(_) => Outcome::Failed(queued),
            }
        };
        self.writes.push(preempt.boxed());
    }
}
