//! Allocates each node its `podCIDRs` from the cluster CIDRs.
//!
//! Upstream: the range allocator of `pkg/controller/nodeipam`.

mod cidrset;

use std::collections::BTreeSet;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Node, NodeSpec};
use skiff_kube::{Error, Lister, ObjectKey, WatchEvent};

pub use self::cidrset::ClusterCidrs;
#[doc(hidden)]
pub use self::cidrset::ClusterCidrs as PodNetworks;
use crate::manager::{ControllerContext, ControllerName};

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    if let Some(cidrs) = context.options.cluster_cidrs.clone() {
        let state = Mutex::new(State { cidrs, waiting: BTreeSet::new() });
        context.spawn(ControllerName::NodeIpam, RangeAllocator { nodes: context.lister()?, state });
    }
    Ok(())
}

struct RangeAllocator {
    nodes: Lister<Node>,
    state: Mutex<State>,
}

struct State {
    cidrs: ClusterCidrs,
    /// The nodes for which no CIDR was left.
    waiting: BTreeSet<String>,
}

/// The fields of a node that are decoded at each of its events.
#[derive(Default, Deserialize)]
struct SpecOnly {
    spec: Option<NodeSpec>,
}

fn pod_cidrs(spec: Option<&NodeSpec>) -> &[String] {
    let Some(spec) = spec else { return &[] };
    // A node that was written by hand may have only `podCIDR`.
    spec.pod_cidrs.as_deref().filter(|cidrs| !cidrs.is_empty()).unwrap_or(spec.pod_cidr.as_slice())
}

impl RangeAllocator {
    fn keys_for_event(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let State { cidrs, waiting } = &mut *self.state.lock();
        let Some(node) = &event.new else {
            let deleted = event.old.as_ref().map_or("", |node| node.name());
            cidrs.release(deleted);
            waiting.remove(deleted);
            return std::mem::take(waiting).iter().map(|node| ObjectKey::new("", node)).collect();
        };
        let SpecOnly { spec } = node.project().unwrap_or_default();
        let assigned = pod_cidrs(spec.as_ref());
        if !assigned.is_empty() {
            cidrs.occupy(node.name(), assigned);
            waiting.remove(node.name());
            let is_incomplete = event.old.is_none() && cidrs.missing_from(assigned).is_some();
            return if is_incomplete { event.keys() } else { Vec::new() };
        }
        // An add may come from a relist, before which deletions may have been missed.
        if event.old.is_some() && waiting.contains(node.name()) { Vec::new() } else { event.keys() }
    }

    /// A node that gets no CIDRs is requeued when another is deleted.
    fn allocate(&self, node: &str) -> Option<Vec<String>> {
        let State { cidrs, waiting } = &mut *self.state.lock();
        let allocated = cidrs.allocate(node).or_else(|| {
            // Deletions may have been missed while the watch was down.
            cidrs.retain(|owner| self.nodes.get(&ObjectKey::new("", owner)).is_some());
            cidrs.allocate(node)
        });
        if allocated.is_none() {
            waiting.insert(node.to_owned());
        }
        allocated
    }
}

#[async_trait]
impl Controller for RangeAllocator {
    fn name(&self) -> &'static str {
        "cidrAllocator"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.nodes.watch(|event| self.keys_for_event(event))]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.nodes.get(key).filter(|node| !node.is_deleting()) else { return Ok(None) };
        let node = cached.decode()?;
        let assigned = pod_cidrs(node.spec.as_ref());
        if !assigned.is_empty() {
            // The node is older than the cluster's second family.
            let missing = self.state.lock().cidrs.missing_from(assigned);
            if let Some(cidr) = missing {
                let message = format!(
                    "Node {} has no podCIDR of {cidr}, and podCIDRs cannot change: drain and delete the Node to get one",
                    key.name
                );
                context.warning(&node, "PodCIDRMissing", message);
            }
            return Ok(None);
        }
        let record =
            |reason| context.normal(&node, reason, format!("Node {} status is now: {reason}", key.name));
        let Some(allocated) = self.allocate(&key.name) else {
            record("CIDRNotAvailable");
            return Ok(None);
        };
        let assign = |node: &mut Node| {
            // CIDRs that another writer has set meanwhile stay.
            if pod_cidrs(node.spec.as_ref()).is_empty() {
                let spec = node.spec.get_or_insert_default();
                (spec.pod_cidr, spec.pod_cidrs) = (allocated.first().cloned(), Some(allocated.clone()));
            }
            Ok(())
        };
        if let Err(error) = context.modify(&self.nodes, &node, assign).await {
            record("CIDRAssignmentFailed");
            // After a timeout the write may have happened.
            if error.code().is_some_and(|code| code < 500) {
                self.state.lock().cidrs.release(&key.name);
            }
            return Err(error);
        }
        Ok(None)
    }
}
