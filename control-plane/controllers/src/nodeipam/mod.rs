//! Ranges of addresses for the pods of each node.

mod pool;

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;

pub use self::pool::PodNetworks;
use crate::controller::{Controller, itself};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, uid};

/// Gives every node its ranges.
pub(crate) struct NodeRanges {
    nodes: Lister,
    ledger: Mutex<Ledger>,
}

/// Who has what.
struct Ledger {
    networks: PodNetworks,
    /// Nodes for which there was nothing left.
    waiting: BTreeSet<String>,
}

/// What a node has.
fn ranges(node: &Value) -> Vec<&str> {
    let all = node["spec"]["podCIDRs"].as_array().into_iter().flatten();
    let all: Vec<&str> = all.filter_map(Value::as_str).collect();
    // Who writes nodes by hand may name the first one alone.
    if all.is_empty() { node["spec"]["podCIDR"].as_str().into_iter().collect() } else { all }
}

impl NodeRanges {
    pub(crate) fn new(client: &Client, networks: PodNetworks) -> Result<NodeRanges> {
        let ledger = Mutex::new(Ledger { networks, waiting: BTreeSet::new() });
        Ok(NodeRanges { nodes: Lister::new(client, "", "nodes")?, ledger })
    }

    /// Ranges for a node. One that gets none is due again when another one goes.
    fn take(&self, node: &str) -> Option<Vec<String>> {
        let Ledger { networks, waiting } = &mut *self.ledger.lock();
        let taken = networks.take(node).or_else(|| {
            // Where changes could not be followed for a while, some may have gone unseen.
            networks.keep(|owner| self.nodes.get(&Key::new("", owner)).is_some());
            networks.take(node)
        });
        if taken.is_none() {
            waiting.insert(node.to_owned());
        }
        taken
    }
}

#[async_trait]
impl Controller for NodeRanges {
    fn name(&self) -> &'static str {
        "cidrAllocator"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.nodes]
    }

    fn due(&self, _kind: &str, change: &Change) -> Vec<Key> {
        let Ledger { networks, waiting } = &mut *self.ledger.lock();
        let Some(stored) = &change.after else {
            let gone = change.before.as_ref().map_or("", |node| node.name());
            networks.release(gone);
            waiting.remove(gone);
            return std::mem::take(waiting).iter().map(|node| Key::new("", node)).collect();
        };
        let node = stored.value().unwrap_or_default();
        let ranges = ranges(&node);
        if !ranges.is_empty() {
            networks.occupy(stored.name(), &ranges);
            waiting.remove(stored.name());
            return Vec::new();
        }
        // One that is heard of anew may be so since a new start.
        let waits = change.before.is_some() && waiting.contains(stored.name());
        if waits { Vec::new() } else { itself(change) }
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.nodes.get(key).filter(|node| !node.is_deleting()) else { return Ok(None) };
        let node = stored.value()?;
        if !ranges(&node).is_empty() {
            return Ok(None);
        }
        let tell = |state| work.tell(&node, state, format!("Node {} status is now: {state}", key.name));
        let Some(taken) = self.take(&key.name) else {
            tell("CIDRNotAvailable");
            return Ok(None);
        };
        let change = move |node: &mut Value| {
            // Whoever was faster has decided.
            if ranges(node).is_empty() {
                node["spec"]["podCIDR"] = taken[0].clone().into();
                node["spec"]["podCIDRs"] = taken.clone().into();
            }
            Ok(())
        };
        if let Err(error) = work.edit(&self.nodes, key, uid(&node), change).await {
            tell("CIDRAssignmentFailed");
            // After a time-out the node may have them.
            if error.code() < 500 {
                self.ledger.lock().networks.release(&key.name);
            }
            return Err(error);
        }
        Ok(None)
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    if let Some(cidrs) = context.options.cluster_cidrs.clone() {
        context.spawn_legacy(NodeRanges::new(&context.legacy.client, cidrs)?);
    }
    Ok(())
}
