//! Monitors node heartbeats: a node without one becomes Unknown, nodes are tainted by their conditions, and the
//! pods of a node that is not ready are eventually evicted. Pods have queues of their own, so that one whose
//! writes fail holds up neither another pod nor its node.
//!
//! The age of a heartbeat is measured on this server's clock, not the node's.
//!
//! Upstream: `pkg/controller/nodelifecycle`.

mod config;
mod health;
mod local;
mod readiness;
mod tainteviction;
mod taints;
mod zone;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_kube::api::coordination::v1::Lease;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Node, NodeCondition};
use skiff_kube::{Cached, Error, Lister, Loopback, Object, ObjectKey, WatchEvent, conditions};
use tokio::time::Instant;

pub use self::config::NodeLifecycleConfig;
use self::health::NodeHealthMap;
pub use self::local::LocalHeartbeats;
use self::zone::{EvictionLimiter, ZoneStates};
use crate::manager::{ControllerContext, ControllerName};

/// The longest time until a node that was denied its NoExecute taint is considered again.
const ZONE_RECHECK: Duration = Duration::from_secs(5);
const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let config = context.options.node_lifecycle;
    let health = Arc::new(Mutex::new(NodeHealthMap::new(config, Instant::now())));
    context.options.local_heartbeats.connect(&health);
    let controller = NodeLifecycleController {
        config,
        client: context.client.clone(),
        nodes: context.lister()?,
        leases: context.lister()?,
        health,
        zones: Mutex::default(),
        limiter: Mutex::default(),
    };
    context.spawn(ControllerName::NodeLifecycle, controller);
    readiness::start(context)?;
    tainteviction::start(context)
}

struct NodeLifecycleController {
    config: NodeLifecycleConfig,
    /// The controller manager's, since the role of node-controller has no Leases.
    client: Arc<dyn Loopback>,
    nodes: Lister<Node>,
    leases: Lister<Lease>,
    health: Arc<Mutex<NodeHealthMap>>,
    zones: Mutex<ZoneStates>,
    limiter: Mutex<EvictionLimiter>,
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
    fn on_node_event(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        if let Some(old) = &event.old {
            self.zones.lock().remove(old.name());
        }
        let Some(new) = &event.new else { return event.keys() };
        let ready = ready_condition(new);
        if new.label(zone::EXCLUDE_DISRUPTION).is_none() {
            let is_ready = ready.as_ref().is_some_and(|ready| ready.status == "True");
            self.zones.lock().set(new.name(), zone::key(|name| new.label(name)), is_ready);
        }
        let heartbeat = ready.map(|ready| ready.last_heartbeat_time);
        if event
            .old
            .as_ref()
            .is_none_or(|old| ready_condition(old).map(|ready| ready.last_heartbeat_time) != heartbeat)
        {
            self.health.lock().observe_status(new.name(), heartbeat.is_some(), Instant::now());
        }
        event.keys()
    }

    /// A node is reconciled when its grace period ends, not at each renewal.
    fn on_lease_event(&self, event: &WatchEvent<Lease>) -> Vec<ObjectKey> {
        if let Some(lease) = event.new.as_ref().filter(|lease| lease.namespace() == NODE_LEASE_NAMESPACE) {
            self.health.lock().observe_lease(lease.name(), lease.revision(), Instant::now());
        }
        Vec::new()
    }

    /// Reads a node's Lease from the datastore, which may have a heartbeat that the watch has yet to deliver.
    async fn refresh_lease(&self, node: &str) -> Result<(), Error> {
        let request = self.leases.resource().get(&ObjectKey::new(NODE_LEASE_NAMESPACE, node), "");
        match self.client.write(request).await {
            Ok(lease) => self.health.lock().observe_lease(node, lease.revision, Instant::now()),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Waits for the next check; returns the nodes whose grace period has ended. Upstream: `monitorNodeHealth`.
    async fn monitor_node_health(&self) -> Vec<ObjectKey> {
        let period = self.health.lock().monitor_period();
        tokio::time::sleep(period).await;
        // Only an answer shows that heartbeats could have reached the datastore.
        let probe = self.leases.resource().get(&ObjectKey::new(NODE_LEASE_NAMESPACE, self.name()), "");
        if let Err(error) = self.client.send(probe).await
            && !error.is_not_found()
        {
            tracing::debug!(%error, "the datastore is unavailable; not checking node health");
            return Vec::new();
        }
        let expired = self.health.lock().check(Instant::now());
        expired.iter().map(|node| ObjectKey::new("", node)).collect()
    }

    /// Whether a node's grace period has ended, by the datastore and not only by the cache.
    async fn has_expired(&self, node: &str) -> Result<bool, Error> {
        let is_expired = || self.health.lock().is_expired(node);
        if is_expired() {
            self.refresh_lease(node).await?;
        }
        Ok(is_expired())
    }

    /// Sets the conditions that the kubelet reports to Unknown, also in `node`, if its heartbeats have stopped.
    async fn mark_unknown_if_expired(
        &self,
        context: &ReconcileContext,
        node: &mut Node,
    ) -> Result<(), Error> {
        let mut status = node.status.clone().unwrap_or_default();
        for type_ in ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"] {
            let (reason, message) = match conditions::find(&status.conditions, type_) {
                Some(condition) if condition.status == "Unknown" => continue,
                Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
                None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
            };
            conditions::set(&mut status.conditions, type_, "Unknown", reason, message);
        }
        if node.status.as_ref() != Some(&status) && self.has_expired(node.name()).await? {
            context.update_status(&self.nodes, node, status.clone()).await?;
            context.normal(node, "NodeNotReady", format!("Node {} status is now: NodeNotReady", node.name()));
            node.status = Some(status);
        }
        Ok(())
    }

    /// `None` if a node may have a NoExecute taint now, or else when to check again. If no node is ready, this server
    /// is probably the one that is partitioned, and even pending evictions are cancelled. Upstream: `handleDisruption`.
    fn eviction_delay(&self, node: &Node) -> Option<Duration> {
        if !is_not_ready(node) {
            return None;
        }
        let zone = zone::key(|name| node.label(name));
        // The watch may not show yet that this one is not ready.
        let (in_cluster, in_zone) = self.zones.lock().counts(zone, node.name());
        if in_cluster.nodes > 0 && in_cluster.ready == 0 {
            return Some(ZONE_RECHECK);
        }
        if taints::of(node).iter().any(taints::is_eviction_taint) {
            return None;
        }
        let not_ready = in_zone.nodes - in_zone.ready;
        let Some(interval) = zone::eviction_interval(&self.config, in_zone.nodes, not_ready) else {
            return Some(ZONE_RECHECK);
        };
        self.limiter.lock().delay(zone, interval, Instant::now()).map(|delay| delay.min(ZONE_RECHECK))
    }
}

#[async_trait]
impl Controller for NodeLifecycleController {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        // A relist reports no deletions.
        *self.zones.lock() = ZoneStates::default();
        vec![
            self.nodes.watch(|event| self.on_node_event(event)),
            self.leases.watch(|event| self.on_lease_event(event)),
        ]
    }

    fn other_keys(&self) -> BoxStream<'_, Vec<ObjectKey>> {
        stream::repeat(()).then(move |()| self.monitor_node_health()).boxed()
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(mut node) = self.nodes.get_decoded(key)? else {
            self.health.lock().remove(&key.name);
            return Ok(None);
        };
        self.mark_unknown_if_expired(context, &mut node).await?;
        let eviction_delay = self.eviction_delay(&node);
        let desired = taints::desired(&node, eviction_delay.is_none());
        let update_taints = |node: &mut Node| {
            taints::apply(node, &desired);
            Ok(())
        };
        context.modify(&self.nodes, &node, update_taints).await?;
        Ok(eviction_delay)
    }
}
