//! A StatefulSet's pods by ordinal: which to create and delete, and its status.
//!
//! Upstream: `pkg/controller/statefulset/stateful_set_control.go`.

use std::collections::BTreeMap;
use std::ops::Range;

use skiff_kube::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec, StatefulSetStatus};
use skiff_kube::{IntOrString, Object, now_seconds};

use crate::history::{CONTROLLER_REVISION_HASH, History};
use crate::util::int_or_percent::{Round, scaled};
use crate::util::pod::PodSummary;
use crate::util::pod_control::BURST_REPLICAS;
use crate::util::{count, nonzero};

/// What one reconcile sees of a StatefulSet.
pub(super) struct StatefulSetState<'a> {
    pub(super) pods: BTreeMap<u64, PodSummary>,
    /// The ordinals that should have a pod; pods with others are condemned.
    pub(super) ordinals: Range<u64>,
    /// The revision of all pods before the rollout.
    current: &'a ControllerRevision,
    /// The revision of all pods after it.
    update: &'a ControllerRevision,
    /// Pods with lower ordinals keep the current revision.
    partition: u64,
    /// Missing pods with lower ordinals are created with the current revision.
    first_updated: u64,
    /// RollingUpdate, not OnDelete.
    rolling: bool,
    /// `None` where the spec has none.
    max_unavailable: Option<i64>,
    /// `podManagementPolicy: Parallel`.
    parallel: bool,
    collision_count: i32,
    pub(super) min_ready_seconds: i64,
    pub(super) now: i64,
}

/// The ordinals of the pods to create and to delete next.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) create: Vec<u64>,
    /// Replicas that have failed or succeeded.
    pub(super) terminal: Vec<u64>,
    /// `None` while a scale-down would have to wait for the replicas that stay.
    pub(super) condemned: Option<Vec<u64>>,
    /// Replicas that the rolling update replaces.
    pub(super) outdated: Vec<u64>,
}

/// The number at the end of a pod's name.
pub(super) fn ordinal(set: &StatefulSet, pod: &str) -> Option<u64> {
    pod.strip_prefix(set.name())?.strip_prefix('-')?.parse().ok()
}

fn has_revision(pod: &PodSummary, revision: &ControllerRevision) -> bool {
    pod.cached.label(CONTROLLER_REVISION_HASH) == Some(revision.name())
}

/// How many pods a rolling update may take down at once: a percentage is rounded down, but not to zero.
fn max_unavailable(value: &IntOrString, replicas: i32) -> i64 {
    scaled(value, replicas.into(), Round::Down).unwrap_or(1).max(1)
}

impl<'a> StatefulSetState<'a> {
    pub(super) fn new(
        set: &StatefulSet,
        spec: &StatefulSetSpec,
        history: &'a History,
        pods: Vec<PodSummary>,
    ) -> Self {
        let unsigned = |field: Option<i32>| field.and_then(|value| u64::try_from(value).ok());
        let start = unsigned(spec.ordinals.as_ref().and_then(|ordinals| ordinals.start)).unwrap_or(0);
        let strategy = spec.update_strategy.clone().unwrap_or_default();
        let rolling = strategy.type_.as_deref() != Some("OnDelete");
        let not_updated = match &strategy.rolling_update {
            Some(update) => update.partition,
            // Without a partition, the status tells how far the rollout has come.
            None => set.status.as_ref().filter(|_| rolling).and_then(|status| status.current_replicas),
        };
        let update = strategy.rolling_update.unwrap_or_default();
        let current = set.status.as_ref().and_then(|status| status.current_revision.as_deref());
        StatefulSetState {
            pods: pods.into_iter().filter_map(|pod| Some((ordinal(set, pod.name())?, pod))).collect(),
            ordinals: start..start + unsigned(spec.replicas).unwrap_or(1),
            current: history.old.iter().find(|old| Some(old.name()) == current).unwrap_or(&history.update),
            update: &history.update,
            partition: start + unsigned(update.partition).unwrap_or(0),
            first_updated: start + unsigned(not_updated).unwrap_or(0),
            rolling,
            max_unavailable: update
                .max_unavailable
                .map(|value| max_unavailable(&value, spec.replicas.unwrap_or(1))),
            parallel: spec.pod_management_policy.as_deref() == Some("Parallel"),
            collision_count: history.collision_count,
            min_ready_seconds: spec.min_ready_seconds.unwrap_or(0).into(),
            now: now_seconds(),
        }
    }

    fn is_available(&self, pod: &PodSummary) -> bool {
        pod.is_active() && pod.phase() == "Running" && pod.is_available(self.min_ready_seconds, self.now)
    }

    /// The revision of a new pod.
    pub(super) fn revision_for(&self, ordinal: u64) -> &ControllerRevision {
        if ordinal < self.first_updated { self.current } else { self.update }
    }

    /// Whether an old revision must be kept.
    pub(super) fn is_live(&self, revision: &ControllerRevision) -> bool {
        revision.name() == self.current.name() || self.pods.values().any(|pod| has_revision(pod, revision))
    }

    /// First every replica is created and available, from the lowest ordinal up; then condemned pods are deleted,
    /// from the highest down; then outdated ones are replaced, from the highest down.
    pub(super) fn plan(&self) -> Plan {
        let mut plan = Plan::default();
        for ordinal in self.ordinals.clone() {
            let available = match self.pods.get(&ordinal) {
                // The next reconcile creates the rest.
                None if plan.create.len() >= BURST_REPLICAS => break,
                None => {
                    plan.create.push(ordinal);
                    false
                }
                Some(pod) if pod.is_terminal() && !pod.is_deleting() => {
                    plan.terminal.push(ordinal);
                    false
                }
                Some(pod) => self.is_available(pod),
            };
            if !available && !self.parallel {
                return plan;
            }
        }
        let condemned = || self.pods.iter().filter(|(ordinal, _)| !self.ordinals.contains(ordinal));
        let first_unavailable =
            condemned().find(|(_, pod)| !self.is_available(pod)).map(|(ordinal, _)| ordinal);
        let due = plan.condemned.insert(Vec::new());
        for (ordinal, pod) in condemned().rev() {
            // An unavailable pod waits for the unavailable ones below it.
            let is_due = self.parallel || self.is_available(pod) || first_unavailable == Some(ordinal);
            if is_due && !pod.is_deleting() {
                due.push(*ordinal);
            }
            if !self.parallel {
                return plan;
            }
        }
        if self.rolling && due.is_empty() && plan.create.is_empty() && plan.terminal.is_empty() {
            plan.outdated = self.rolling_update();
        }
        plan
    }

    /// The outdated pods to delete next, once every replica has a pod.
    fn rolling_update(&self) -> Vec<u64> {
        let replicas = || self.pods.range(self.ordinals.clone());
        // Only a `maxUnavailable` in the spec counts the pods that the rollout has not reached.
        let mut spare = self.max_unavailable.map_or(1, |max| {
            max - i64::from(count(replicas().filter(|(_, pod)| !self.is_available(pod)).count()))
        });
        let (mut outdated, mut updating) = (Vec::new(), 0);
        for (&ordinal, pod) in replicas().rev().take_while(|(ordinal, _)| **ordinal >= self.partition) {
            let available = self.is_available(pod);
            if !has_revision(pod, self.update) && !pod.is_deleting() && (!available || spare > 0) {
                outdated.push(ordinal);
                spare -= i64::from(available);
                updating += 1;
            } else if !available {
                updating += 1;
            }
            if updating >= self.max_unavailable.unwrap_or(1) {
                break;
            }
        }
        outdated
    }

    /// The pods that the rolling update has just deleted are `replaced`. Were they still counted as current, their
    /// successors could get the current revision again.
    pub(super) fn status(&self, set: &StatefulSet, replaced: &[u64]) -> StatefulSetStatus {
        let number =
            |holds: &dyn Fn(&PodSummary) -> bool| count(self.pods.values().filter(|pod| holds(pod)).count());
        let at =
            |revision: &ControllerRevision| number(&|pod| !pod.is_deleting() && has_revision(pod, revision));
        let (replicas, updated) = (number(&|_| true), at(self.update));
        let is_ready = |pod: &PodSummary| pod.phase() == "Running" && pod.is_ready();
        let ready = number(&is_ready);
        let is_all = |pods: i32| u64::try_from(pods) == Ok(self.ordinals.end - self.ordinals.start);
        let complete = [replicas, updated, ready].into_iter().all(is_all) && self.rolling;
        let current = if complete { self.update } else { self.current };
        let replaced = replaced.iter().filter_map(|ordinal| self.pods.get(ordinal));
        let replaced = count(replaced.filter(|pod| has_revision(pod, current)).count());
        StatefulSetStatus {
            observed_generation: set.metadata.generation,
            replicas,
            ready_replicas: nonzero(ready),
            current_replicas: nonzero(at(current) - replaced),
            updated_replicas: nonzero(updated),
            // Unlike the other counts, it is stored even where it is zero.
            available_replicas: Some(number(&|pod| {
                is_ready(pod) && pod.is_available(self.min_ready_seconds, self.now)
            })),
            current_revision: Some(current.name().to_owned()),
            update_revision: Some(self.update.name().to_owned()),
            collision_count: Some(self.collision_count),
            conditions: set.status.as_ref().and_then(|status| status.conditions.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_max_unavailable_percentage_is_rounded_down_to_at_least_one() {
        let of = |text: &str, replicas| max_unavailable(&IntOrString::String(text.to_owned()), replicas);
        assert_eq!((of("50%", 3), of("25%", 10), of("50%", 4)), (1, 2, 2));
        assert_eq!((of("10%", 3), of("100%", i32::MAX)), (1, i32::MAX.into()));
        assert_eq!(max_unavailable(&IntOrString::Int(3), 5), 3);
    }
}
