//! Monitors node heartbeats: a node without one becomes Unknown, nodes are tainted by their conditions, and the
//! pods of a node that is not ready are marked so and eventually evicted.
//!
//! The age of a heartbeat is measured on this server's clock, not the node's.
//!
//! Upstream: `pkg/controller/nodelifecycle`.

mod tainteviction;
mod taints;
mod zone;

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_kube::api::coordination::v1::Lease;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Node, NodeCondition, Pod, Taint};
use skiff_kube::scheduling::taints::NO_EXECUTE;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent, conditions, now_seconds};
use tokio::time::Instant;

use self::tainteviction::{Eviction, TimedTaint, evict_if_due};
use crate::manager::ControllerContext;

/// Upstream's default for `--node-monitor-grace-period`.
const NODE_MONITOR_GRACE_PERIOD: Duration = Duration::from_secs(50);
/// The least time between two nodes' NoExecute taints, so that a network fault does not move all pods at once.
/// Upstream: `--node-eviction-rate`.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);
/// The longest requeue for a pending eviction; `tolerationSeconds` may exceed what a clock can hold.
const MAX_EVICTION_DELAY: Duration = Duration::from_secs(24 * 3600);
const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(NodeLifecycleController {
        nodes: context.lister()?,
        leases: context.lister()?,
        pods: context.lister()?,
        heartbeats: Mutex::default(),
        evicting: Mutex::default(),
        last_eviction: Mutex::default(),
    });
    Ok(())
}

struct NodeLifecycleController {
    nodes: Lister<Node>,
    leases: Lister<Lease>,
    pods: Lister<Pod>,
    /// When each node's last heartbeat was observed.
    heartbeats: Mutex<HashMap<String, Instant>>,
    /// The nodes that are not ready or have a NoExecute taint: events of their pods requeue them. With each,
    /// the Unix times at which its NoExecute taints were first observed, by their keys.
    evicting: Mutex<HashMap<String, HashMap<String, i64>>>,
    last_eviction: Mutex<Option<Instant>>,
}

/// False for a node without a Ready condition, whose grace period has not ended yet.
fn is_not_ready(node: &Node) -> bool {
    let ready = node.status.as_ref().and_then(|status| conditions::find(&status.conditions, "Ready"));
    ready.is_some_and(|ready| ready.status != "True")
}

/// A node's Ready condition, without decoding the rest.
fn ready_condition(node: &Cached<Node>) -> Option<NodeCondition> {
    #[derive(Deserialize)]
    struct Fields {
        status: Option<Status>,
    }
    #[derive(Deserialize)]
    struct Status {
        conditions: Option<Vec<NodeCondition>>,
    }
    node.project::<Fields>()
        .ok()?
        .status?
        .conditions?
        .into_iter()
        .find(|condition| condition.type_ == "Ready")
}

impl NodeLifecycleController {
    /// Records a heartbeat; returns the time of the previous one.
    fn record_heartbeat(&self, node: &str) -> Option<Instant> {
        self.heartbeats.lock().insert(node.to_owned(), Instant::now())
    }

    fn on_node_event(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let heartbeat = |node| ready_condition(node).map(|ready| ready.last_heartbeat_time);
        if let Some(new) = &event.new
            && event.old.as_ref().is_none_or(|old| heartbeat(old) != heartbeat(new))
        {
            self.record_heartbeat(new.name());
        }
        event.keys()
    }

    fn on_lease_event(&self, event: &WatchEvent<Lease>) -> Vec<ObjectKey> {
        let lease = event.objects().last().filter(|lease| lease.namespace() == NODE_LEASE_NAMESPACE);
        let Some(node) = lease.map(|lease| lease.name()) else { return Vec::new() };
        // A healthy node is reconciled when its grace period ends, not at each renewal.
        let requeue = event.new.is_none()
            || self.record_heartbeat(node).is_some_and(|last| last.elapsed() >= NODE_MONITOR_GRACE_PERIOD);
        requeue.then(|| ObjectKey::new("", node)).into_iter().collect()
    }

    fn on_pod_event(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        let evicting = self.evicting.lock();
        let node =
            event.objects().map(|pod| self.pods.node_name(pod)).find(|node| evicting.contains_key(*node));
        node.map(|node| ObjectKey::new("", node)).into_iter().collect()
    }

    /// Sets the conditions that the kubelet reports to Unknown, also in `node`.
    async fn mark_unknown(&self, context: &ReconcileContext, node: &mut Node) -> Result<(), Error> {
        let mut status = node.status.clone().unwrap_or_default();
        for type_ in ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"] {
            let (reason, message) = match conditions::find(&status.conditions, type_) {
                Some(condition) if condition.status == "Unknown" => continue,
                Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
                None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
            };
            conditions::set(&mut status.conditions, type_, "Unknown", reason, message);
        }
        if node.status.as_ref() != Some(&status) {
            context.update_status(&self.nodes, node, status.clone()).await?;
            context.normal(node, "NodeNotReady", format!("Node {} status is now: NodeNotReady", node.name()));
            node.status = Some(status);
        }
        Ok(())
    }

    /// Whether a node may have a NoExecute taint now. If no node is ready, this server is probably the one that is
    /// partitioned, and even pending evictions are cancelled. Upstream: full disruption mode.
    fn may_evict(&self, node: &Node) -> bool {
        if !is_not_ready(node) {
            return true;
        }
        let is_ready =
            |node: &Cached<Node>| ready_condition(node).is_some_and(|ready| ready.status == "True");
        let mut nodes = self.nodes.all();
        if !nodes.iter().any(|other| other.name() != node.name() && is_ready(other)) {
            return false;
        }
        if taints::of(node).iter().any(taints::is_eviction_taint) {
            return true;
        }
        nodes.retain(|other| zone::LABELS.iter().all(|key| other.label(key) == node.label(key)));
        // The cache may not show yet that this one is not ready.
        let not_ready = nodes.iter().filter(|other| other.name() == node.name() || !is_ready(other)).count();
        let Some(interval) = zone::eviction_interval(nodes.len(), not_ready) else { return false };
        let mut last = self.last_eviction.lock();
        let allowed = last.is_none_or(|last| last.elapsed() >= interval);
        if allowed {
            *last = Some(Instant::now());
        }
        allowed
    }

    /// A node's NoExecute taints. None counts from before it was first observed: while no server ran, the node could
    /// not have reported that it is ready again.
    fn observe_no_execute_taints<'a>(&self, node: &'a Node) -> Vec<TimedTaint<'a>> {
        let mut evicting = self.evicting.lock();
        let observed = evicting.remove(node.name()).unwrap_or_default();
        let timed = |taint: &'a Taint| {
            let added = taint.time_added.as_ref().map(|time| time.0.as_second());
            (taint, observed.get(&taint.key).copied().unwrap_or_else(now_seconds).max(added.unwrap_or(0)))
        };
        let taints: Vec<_> =
            taints::of(node).iter().filter(|taint| taint.effect == NO_EXECUTE).map(timed).collect();
        if !taints.is_empty() || is_not_ready(node) {
            let observed = taints.iter().map(|(taint, since)| (taint.key.clone(), *since)).collect();
            evicting.insert(node.name().to_owned(), observed);
        }
        taints
    }

    /// Evicts a node's pods, and marks the others not ready if the node is not; returns when the next is due.
    async fn reconcile_pods(&self, context: &ReconcileContext, node: &Node) -> ReconcileResult {
        let no_execute = self.observe_no_execute_taints(node);
        if no_execute.is_empty() && !is_not_ready(node) {
            return Ok(None);
        }
        let mut delays = Vec::new();
        for cached in self.pods.all() {
            if self.pods.node_name(&cached) != node.name() || cached.is_deleting() {
                continue;
            }
            let pod = match cached.decode() {
                Ok(pod) => pod,
                Err(error) => {
                    tracing::warn!(pod = %cached.key(), %error, "failed to decode pod; not evicting it");
                    continue;
                }
            };
            match evict_if_due(context, &self.pods, &pod, &no_execute).await? {
                Eviction::Deleted => continue,
                Eviction::Pending(seconds) => {
                    delays.push(Duration::from_secs(seconds).min(MAX_EVICTION_DELAY))
                }
                Eviction::Never => {}
            }
            if is_not_ready(node) && !self.pods.is_terminal(&cached) {
                self.mark_pod_not_ready(context, &pod).await?;
            }
        }
        Ok(delays.into_iter().min())
    }

    /// Upstream: `MarkPodsNotReady`.
    async fn mark_pod_not_ready(&self, context: &ReconcileContext, pod: &Pod) -> Result<(), Error> {
        let ready = pod.status.as_ref().filter(|status| conditions::is_true(&status.conditions, "Ready"));
        let Some(mut status) = ready.cloned() else { return Ok(()) };
        conditions::set(&mut status.conditions, "Ready", "False", "NodeNotReady", "");
        context.update_status(&self.pods, pod, status).await?;
        context.warning(pod, "NodeNotReady", "Node is not ready");
        Ok(())
    }
}

#[async_trait]
impl Controller for NodeLifecycleController {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.nodes.watch(|event| self.on_node_event(event)),
            self.leases.watch(|event| self.on_lease_event(event)),
            self.pods.watch(|event| self.on_pod_event(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(mut node) = self.nodes.get_decoded(key)? else {
            self.heartbeats.lock().remove(&key.name);
            self.evicting.lock().remove(&key.name);
            return Ok(None);
        };
        let age = self.heartbeats.lock().entry(key.name.clone()).or_insert_with(Instant::now).elapsed();
        let grace_left = NODE_MONITOR_GRACE_PERIOD.checked_sub(age);
        if grace_left.is_none() {
            self.mark_unknown(context, &mut node).await?;
        }
        let may_evict = self.may_evict(&node);
        let desired = taints::desired(&node, may_evict);
        let update_taints = |node: &mut Node| {
            taints::apply(node, &desired);
            Ok(())
        };
        let node = context.modify(&self.nodes, &node, update_taints).await?;
        let next_eviction = self.reconcile_pods(context, &node).await?;
        Ok([next_eviction, grace_left, (!may_evict).then_some(EVICTION_INTERVAL)].into_iter().flatten().min())
    }
}
