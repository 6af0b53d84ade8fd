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

impl Scheduler {
    /// Whether a nominated pod only waits for its victims to terminate. Upstream: `PodEligibleToPreemptOthers`.
    pub(super) fn awaits_victims(&self, pod: &PodInfo, resolvable: &[String]) -> bool {
        self.nominator.get(&pod.uid).is_some_and(|Nomination { node, victims, .. }| {
            let mut pods = self.cache.node(node).into_iter().flat_map(|node| node.pods.values());
            // A pod that terminates for another reason may never end, and is not waited for.
            let is_victim = |other: &Arc<PodInfo>| match other.is_terminating {
                true => other.is_preempted && other.priority < pod.priority,
                false => victims.contains(&other.uid),
            };
            resolvable.contains(node) && pods.any(is_victim)
        })
    }

    /// Looks for victims on `nodes`. Without any, the pod's nomination ends.
    pub(super) fn preempt(&mut self, pod: &Arc<PodInfo>, nodes: &[String], profile: &Profile) -> Preemption {
        let candidate = self.find_candidate(pod, nodes, profile);
        self.end_nomination(&pod.uid, candidate.as_ref().map(|candidate| candidate.node.as_str()));
        let Some(candidate) = candidate else { return Preemption::NoCandidate };
        self.nominate_and_preempt(pod.clone(), candidate);
        Preemption::Nominated
    }

    fn find_candidate(
        &self,
        pod: &PodInfo,
        nodes: &[String],
        profile: &Profile,
    ) -> Option<PreemptionCandidate> {
        let mut pods =
            nodes.iter().filter_map(|name| self.cache.node(name)).flat_map(|node| node.pods.values());
        if !pods.any(|other| other.priority < pod.priority) {
            return None;
        }
        let budgets = self.budgets.list("");
        let budgets: Vec<Budget> =
            budgets.iter().filter_map(|budget| Budget::new(budget.decode().ok()?)).collect();
        let namespaces = |name: &str| self.namespaces.get(&ObjectKey::new("", name));
        let cycle = Cycle::new(pod, &self.cache, &self.nominator, &namespaces, profile);
        preemption::find_candidate(&cycle, nodes, &budgets)
    }

    fn nominate_and_preempt(&mut self, pod: Arc<PodInfo>, mut candidate: PreemptionCandidate) {
        for lower in self.nominator.remove_lower(&candidate.node, pod.priority) {
            self.report_nomination(lower, None);
            self.queue.requeue_for_room();
        }
        let victims = candidate.victims.iter().map(|victim| victim.uid.clone()).collect();
        self.nominator.add(Nomination { pod: pod.clone(), node: candidate.node.clone(), victims });
        // A victim in PreBind has not started, so it returns to the queue and is not deleted.
        candidate.victims.retain(|victim| {
            let Some(prebind) = self.stop_waiting(&victim.uid) else { return true };
            let outcome = Outcome::Error(prebind.queued, "preempted by DefaultPreemption".to_owned());
            self.writes.push(std::future::ready(outcome).boxed());
            false
        });
        let writer = self.writer.clone();
        let preempt = async move {
            let Err(error) = recover(writer.preempt(&pod, &candidate)).await else { return Outcome::Done };
            tracing::warn!(pod = %pod.key, node = candidate.node, %error, "failed to preempt a victim");
            Outcome::PreemptionFailed(pod)
        };
        self.writes.push(preempt.boxed());
    }

    /// The pod stays nominated, or others would take the room that it has made so far and be preempted in turn.
    pub(super) fn on_preemption_failed(&mut self, pod: &PodInfo) {
        if let Some(nomination) = self.nominator.get_mut(&pod.uid) {
            nomination.victims.clear();
        }
        self.queue.retry(&pod.uid);
    }
}
