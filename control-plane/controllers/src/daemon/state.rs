//! A DaemonSet's pods by node: which to create and delete, and its status.
//!
//! Upstream: `podsShouldBeOnNode`, `rollingUpdate` and `updateDaemonSetStatus` in `pkg/controller/daemon`.

use std::collections::{HashMap, HashSet};

use skiff_kube::Cached;
use skiff_kube::api::apps::v1::{DaemonSet, DaemonSetStatus};
use skiff_kube::core::Node;

use super::POD_TEMPLATE_GENERATION;
use super::placement::Placement;
use crate::history::CONTROLLER_REVISION_HASH;
use crate::util::nonzero;
use crate::util::pod::PodSummary;

/// What one reconcile sees of a DaemonSet.
pub(super) struct DaemonSetState<'a> {
    pub(super) nodes: Vec<(Cached<Node>, Placement)>,
    /// By the name of their target node, the oldest first; without those that are terminal and being deleted.
    pub(super) pods: HashMap<String, Vec<&'a PodSummary>>,
    pub(super) min_ready_seconds: i64,
    pub(super) now: i64,
    /// The hashes of the revisions that have the DaemonSet's template.
    pub(super) hashes: Vec<&'a str>,
    /// The generation of that template.
    pub(super) generation: Option<String>,
}

/// What to do next.
#[derive(Default)]
pub(super) struct Plan<'a> {
    /// The nodes that need a pod.
    pub(super) create: Vec<&'a str>,
    pub(super) delete: Vec<&'a PodSummary>,
}

impl DaemonSetState<'_> {
    fn pods_on(&self, node: &Cached<Node>) -> &[&PodSummary] {
        self.pods.get(node.name()).map_or(&[], Vec::as_slice)
    }

    fn undeleted_on(&self, node: &Cached<Node>) -> impl Iterator<Item = &PodSummary> {
        self.pods_on(node).iter().copied().filter(|pod| !pod.is_deleting())
    }

    fn is_available(&self, pod: &PodSummary) -> bool {
        pod.is_available(self.min_ready_seconds, self.now)
    }

    /// An upgrade of Kubernetes can give an unchanged template a new revision, and leaves the pods their old hash.
    fn is_updated(&self, pod: &PodSummary) -> bool {
        pod.cached.label(CONTROLLER_REVISION_HASH).is_some_and(|hash| self.hashes.contains(&hash))
            || self.generation.is_some()
                && pod.cached.label(POD_TEMPLATE_GENERATION) == self.generation.as_deref()
    }

    /// The nodes that should run a pod.
    pub(super) fn desired_nodes(&self) -> impl Iterator<Item = &Cached<Node>> {
        self.nodes.iter().filter(|(_, placement)| placement.should_run).map(|(node, _)| node)
    }

    /// Creates missing pods, and deletes those that are terminal, duplicates, on a node where they must not run, or
    /// waiting for a node that is gone.
    pub(super) fn manage(&self, allows_surge: bool) -> Plan<'_> {
        let mut plan = Plan::default();
        for (node, placement) in &self.nodes {
            let (active, terminal): (Vec<_>, Vec<_>) =
                self.undeleted_on(node).partition(|pod| pod.is_active());
            // A failed pod is replaced only once it is deleted, which its back-off delays.
            let is_vacant =
                self.pods_on(node).is_empty() || allows_surge && active.is_empty() && terminal.is_empty();
            plan.delete.extend(terminal);
            if !placement.should_continue_running {
                plan.delete.extend(active);
            } else if placement.should_run && is_vacant {
                plan.create.push(node.name());
            } else {
                // The oldest stays; during a surge, the oldest updated one too.
                let (new, old): (Vec<_>, Vec<_>) =
                    active.into_iter().partition(|pod| allows_surge && self.is_updated(pod));
                plan.delete.extend(new.into_iter().skip(1).chain(old.into_iter().skip(1)));
            }
        }
        let nodes: HashSet<&str> = self.nodes.iter().map(|(node, _)| node.name()).collect();
        let stranded = self.pods.iter().filter(|(node, _)| !nodes.contains(node.as_str()));
        // The pod garbage collector deletes those that are bound.
        let is_unbound = |pod: &&&PodSummary| pod.node_name().is_empty() && !pod.is_deleting();
        plan.delete.extend(stranded.flat_map(|(_, pods)| pods).filter(is_unbound));
        plan
    }

    /// A node's updated pod and its old one.
    fn new_and_old(&self, node: &Cached<Node>) -> (Option<&PodSummary>, Option<&PodSummary>) {
        let first = |updated: bool| self.undeleted_on(node).find(|pod| self.is_updated(pod) == updated);
        (first(true), first(false))
    }

    /// The next step of a rolling update that deletes old pods first. It passes over those with a `refused` UID.
    pub(super) fn rolling_update(&self, max_unavailable: i64, refused: &HashSet<&str>) -> Plan<'_> {
        let (mut plan, mut candidates, mut unavailable) = (Plan::default(), Vec::new(), 0);
        for (node, placement) in &self.nodes {
            match self.new_and_old(node) {
                (None, None) if !placement.should_run && self.pods_on(node).is_empty() => {}
                (Some(pod), None) | (None, Some(pod)) if refused.contains(pod.uid()) => {
                    unavailable +=
                        i64::from(placement.should_run && !(pod.is_active() && self.is_available(pod)));
                }
                (Some(new), None) if self.is_available(new) => {}
                (None, Some(old)) if self.is_available(old) => candidates.push(old),
                // Deleting an unavailable pod costs no availability.
                (None, Some(old)) => {
                    plan.delete.push(old);
                    unavailable += 1;
                }
                _ => unavailable += 1,
            }
        }
        candidates.truncate(usize::try_from(max_unavailable - unavailable).unwrap_or(0));
        plan.delete.extend(candidates);
        plan
    }

    /// The next step of a rolling update that creates the replacements first.
    pub(super) fn surge(&self, max_surge: i64) -> Plan<'_> {
        let (mut plan, mut candidates, mut unwanted) = (Plan::default(), Vec::new(), Vec::new());
        let (mut surging, mut available) = (0, 0_usize);
        for (node, placement) in &self.nodes {
            let (new, old) = self.new_and_old(node);
            available += usize::from(old.or(new).is_some_and(|pod| self.is_available(pod)));
            let Some(old) = old else { continue };
            match (new, placement.should_run, self.is_available(old)) {
                (Some(new), ..) if self.is_available(new) || !old.is_ready() => plan.delete.push(old),
                (Some(_), ..) => surging += 1,
                (None, true, true) => candidates.push(node.name()),
                (None, true, false) => plan.create.push(node.name()),
                (None, false, true) => unwanted.push(old),
                (None, false, false) => plan.delete.push(old),
            }
        }
        candidates.truncate(usize::try_from(max_surge - surging).unwrap_or(0));
        unwanted.truncate(available.saturating_sub(self.desired_nodes().count()));
        plan.create.extend(candidates);
        plan.delete.extend(unwanted);
        plan
    }

    /// On a node with several pods, the oldest counts.
    pub(super) fn status(&self, set: &DaemonSet, collision_count: i32) -> DaemonSetStatus {
        let mut status = DaemonSetStatus {
            observed_generation: set.metadata.generation,
            collision_count: nonzero(collision_count),
            conditions: set.status.as_ref().and_then(|status| status.conditions.clone()),
            ..DaemonSetStatus::default()
        };
        let (mut updated, mut available) = (0, 0);
        for (node, placement) in &self.nodes {
            status.desired_number_scheduled += i32::from(placement.should_run);
            match self.pods_on(node).first() {
                None => {}
                Some(_) if !placement.should_run => status.number_misscheduled += 1,
                Some(pod) => {
                    status.current_number_scheduled += 1;
                    status.number_ready += i32::from(pod.is_ready());
                    available += i32::from(self.is_available(pod));
                    updated += i32::from(self.is_updated(pod));
                }
            }
        }
        status.updated_number_scheduled = nonzero(updated);
        status.number_available = nonzero(available);
        status.number_unavailable = nonzero(status.desired_number_scheduled - available);
        status
    }
}
