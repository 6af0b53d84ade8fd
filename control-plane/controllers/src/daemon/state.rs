//! A DaemonSet's pods by node: which to create and delete, and its status.
//!
//! Upstream: `podsShouldBeOnNode`, `rollingUpdate` and `updateDaemonSetStatus` in `pkg/controller/daemon`.

use std::collections::{HashMap, HashSet};

use skiff_kube::Cached;
use skiff_kube::api::apps::v1::DaemonSetStatus;
use skiff_kube::core::Node;

use super::placement::Placement;
use crate::history::CONTROLLER_REVISION_HASH;
use crate::util::nonzero;
use crate::util::pod::PodSummary;

/// What one reconcile sees of a DaemonSet.
pub(super) struct DaemonSetState<'a> {
    pub(super) nodes: Vec<(Cached<Node>, Placement)>,
    /// By the name of their target node.
    pub(super) pods: HashMap<String, Vec<&'a PodSummary>>,
    pub(super) min_ready_seconds: i64,
    pub(super) now: i64,
    /// The hash of the DaemonSet's template.
    pub(super) hash: &'a str,
}

/// What to do next.
#[derive(Default)]
pub(super) struct Plan<'a> {
    /// The nodes that need a pod.
    pub(super) create: Vec<&'a str>,
    pub(super) delete: Vec<&'a PodSummary>,
}

impl Plan<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.create.is_empty() && self.delete.is_empty()
    }
}

impl DaemonSetState<'_> {
    fn pods_on(&self, node: &Cached<Node>) -> &[&PodSummary] {
        self.pods.get(node.name()).map_or(&[], Vec::as_slice)
    }

    fn active_on(&self, node: &Cached<Node>) -> Vec<&PodSummary> {
        self.pods_on(node).iter().copied().filter(|pod| pod.is_active()).collect()
    }

    fn is_available(&self, pod: &PodSummary) -> bool {
        pod.is_active() && pod.is_available(self.min_ready_seconds, self.now)
    }

    fn is_updated(&self, pod: &PodSummary) -> bool {
        pod.cached.label(CONTROLLER_REVISION_HASH) == Some(self.hash)
    }

    /// The nodes that should run a pod.
    pub(super) fn desired_nodes(&self) -> impl Iterator<Item = &Cached<Node>> {
        self.nodes.iter().filter(|(_, placement)| placement.should_run).map(|(node, _)| node)
    }

    /// Creates missing pods, and deletes those that are terminal, duplicates, or on a node where they must not
    /// run or that is gone.
    pub(super) fn manage(&self, allows_surge: bool) -> Plan<'_> {
        let mut plan = Plan::default();
        for (node, placement) in &self.nodes {
            let (all, mut active) = (self.pods_on(node), self.active_on(node));
            plan.delete.extend(all.iter().filter(|pod| pod.is_terminal() && !pod.is_deleting()));
            if !placement.should_continue_running {
                plan.delete.extend(active);
            } else if placement.should_run && all.is_empty() {
                plan.create.push(node.name());
            } else {
                // The oldest stays; during a surge, the oldest updated one too.
                active.sort_by_key(|pod| (pod.created(), pod.uid()));
                let (new, old): (Vec<_>, Vec<_>) =
                    active.into_iter().partition(|pod| allows_surge && self.is_updated(pod));
                plan.delete.extend(new.into_iter().skip(1).chain(old.into_iter().skip(1)));
            }
        }
        let nodes: HashSet<&str> = self.nodes.iter().map(|(node, _)| node.name()).collect();
        let stranded = self.pods.iter().filter(|(node, _)| !nodes.contains(node.as_str()));
        plan.delete.extend(stranded.flat_map(|(_, pods)| pods).filter(|pod| pod.is_active()));
        plan
    }

    /// The next step of a rolling update: deletes old pods, or with a surge creates their replacements first.
    pub(super) fn rolling_update(&self, max_unavailable: i64, max_surge: i64) -> Plan<'_> {
        let (mut plan, mut candidates) = (Plan::default(), Vec::new());
        let (mut surging, mut unavailable) = (0, 0);
        for node in self.desired_nodes() {
            let active = self.active_on(node);
            unavailable += i64::from(!active.iter().any(|pod| self.is_available(pod)));
            let first = |updated: bool| active.iter().copied().find(|pod| self.is_updated(pod) == updated);
            match (first(true), first(false)) {
                // Deleting an unavailable pod costs no availability.
                (_, Some(old)) if !self.is_available(old) => plan.delete.push(old),
                (Some(new), Some(old)) if self.is_available(new) => plan.delete.push(old),
                (Some(_), Some(_)) => surging += 1,
                (None, Some(old)) => candidates.push((node.name(), old)),
                (_, None) => {}
            }
        }
        if max_surge > 0 {
            let room = usize::try_from(max_surge - surging).unwrap_or(0);
            plan.create.extend(candidates.into_iter().take(room).map(|(node, _)| node));
        } else {
            let room = usize::try_from(max_unavailable - unavailable).unwrap_or(0);
            plan.delete.extend(candidates.into_iter().take(room).map(|(_, pod)| pod));
        }
        plan
    }

    pub(super) fn status(&self, generation: Option<i64>) -> DaemonSetStatus {
        let mut status = DaemonSetStatus { observed_generation: generation, ..DaemonSetStatus::default() };
        let (mut updated, mut available) = (0, 0);
        for (node, placement) in &self.nodes {
            let active = self.active_on(node);
            if !placement.should_run {
                status.number_misscheduled += i32::from(!active.is_empty());
                continue;
            }
            status.desired_number_scheduled += 1;
            status.current_number_scheduled += i32::from(!active.is_empty());
            status.number_ready += i32::from(active.iter().any(|pod| pod.is_ready()));
            available += i32::from(active.iter().any(|pod| self.is_available(pod)));
            updated += i32::from(active.iter().any(|pod| self.is_updated(pod)));
        }
        status.updated_number_scheduled = nonzero(updated);
        status.number_available = nonzero(available);
        status.number_unavailable = nonzero(status.desired_number_scheduled - available);
        status
    }
}
