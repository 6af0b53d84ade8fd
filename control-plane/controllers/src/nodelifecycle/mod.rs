//! Nodes that are not heard of any more: they are marked, no new pods come, and those that are
//! there go when they bear it no longer.
//!
//! Whether a node is heard of is judged by this server's clock, and not by the node's.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;
use skiff_apiserver::storage::Stored;
use tokio::time::Instant;

use crate::conditions;
use crate::controller::{Controller, itself, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::placement::{Effect, Taint, Toleration};
use crate::pod::Pod;
use crate::work::{Work, exactly, uid};

/// A node that is silent for so long is lost.
const SILENCE: Duration = Duration::from_secs(50);
/// Pause between two nodes whose pods must go: a fault of the network is no reason to move all.
const EVICTION_PAUSE: Duration = Duration::from_secs(10);
/// Where nodes renew their leases.
const LEASES: &str = "kube-node-lease";

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// Conditions that keep new pods away.
const PRESSURES: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];

/// Looks after all nodes.
pub(crate) struct Nodes {
    nodes: Lister,
    leases: Lister,
    pods: Lister,
    heard: Mutex<HashMap<String, Instant>>,
    /// Nodes whose pods may have to go.
    emptied: Mutex<HashSet<String>>,
    last_eviction: Mutex<Option<Instant>>,
}

/// What a node says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Ready,
    NotReady,
    Unknown,
}

fn health(node: &Value) -> Health {
    let status =
        conditions::get(&node["status"], "Ready").map_or("Unknown", |ready| object::text(ready, "status"));
    match status {
        "True" => Health::Ready,
        "False" => Health::NotReady,
        _ => Health::Unknown,
    }
}

/// The taints that a node must have because of its state, and those it must not.
fn taints(node: &Value, may_evict: bool) -> (Vec<Taint>, Vec<Taint>) {
    let mut wanted = Vec::new();
    let mut all: Vec<Taint> = PRESSURES.iter().map(|(_, key)| Taint::new(key, Effect::NoSchedule)).collect();
    all.push(Taint::new(UNSCHEDULABLE, Effect::NoSchedule));
    for key in [NOT_READY, UNREACHABLE] {
        all.extend([Taint::new(key, Effect::NoSchedule), Taint::new(key, Effect::NoExecute)]);
    }
    let key = match health(node) {
        Health::Ready => None,
        Health::NotReady => Some(NOT_READY),
        Health::Unknown => Some(UNREACHABLE),
    };
    if let Some(key) = key {
        wanted.push(Taint::new(key, Effect::NoSchedule));
        let gone = Taint::new(key, Effect::NoExecute);
        // What is there already stays.
        if may_evict || read(node).iter().any(|taint| taint.is(&gone)) {
            wanted.push(gone);
        }
    }
    for (kind, key) in PRESSURES {
        if conditions::holds(&node["status"], kind) {
            wanted.push(Taint::new(key, Effect::NoSchedule));
        }
    }
    if object::flag(node, "spec.unschedulable") {
        wanted.push(Taint::new(UNSCHEDULABLE, Effect::NoSchedule));
    }
    all.retain(|taint| !wanted.iter().any(|other| other.is(taint)));
    (wanted, all)
}

fn read(node: &Value) -> Vec<Taint> {
    serde_json::from_value(node["spec"]["taints"].clone()).unwrap_or_default()
}

/// The taints of a node after some were added and taken away; `None` where they stay the same.
fn changed(node: &Value, wanted: &[Taint], unwanted: &[Taint]) -> Option<Vec<Taint>> {
    let before = read(node);
    let mut taints = before.clone();
    taints.retain(|taint| !unwanted.iter().any(|other| other.is(taint)));
    for taint in wanted {
        if !taints.iter().any(|other| other.is(taint)) {
            let time = (taint.effect == Effect::NoExecute).then(|| object::timestamp(object::now()));
            taints.push(Taint { time_added: time, ..taint.clone() });
        }
    }
    (taints != before).then_some(taints)
}

impl Nodes {
    pub(crate) fn new(client: &Client) -> Result<Nodes> {
        Ok(Nodes {
            nodes: Lister::new(client, "", "nodes")?,
            leases: Lister::new(client, "coordination.k8s.io", "leases")?,
            pods: Lister::new(client, "", "pods")?,
            heard: Mutex::default(),
            emptied: Mutex::default(),
            last_eviction: Mutex::default(),
        })
    }

    fn silence(&self, name: &str) -> Duration {
        self.heard.lock().entry(name.to_owned()).or_insert_with(Instant::now).elapsed()
    }

    /// Says that a node is lost.
    async fn lose(&self, work: &Work, key: &Key, node: &Value) -> Result<Value> {
        let mut status = node["status"].clone();
        for kind in ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"] {
            let (reason, message) = match conditions::get(&status, kind) {
                Some(known) if known["status"] == "Unknown" => continue,
                Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
                None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
            };
            conditions::set(&mut status, kind, "Unknown", reason, message);
        }
        if status != node["status"] {
            work.report(&self.nodes, key, node, status.clone()).await?;
            work.tell(node, "NodeNotReady", format!("Node {} status is now: NodeNotReady", key.name));
        }
        let mut node = node.clone();
        node["status"] = status;
        Ok(node)
    }

    /// Whether the pods of one more node may be made to go now. Where no node is well, it is
    /// this server that is alone, and nobody goes.
    fn may_evict(&self, node: &Value) -> bool {
        let goes = |taint: &Taint| {
            taint.effect == Effect::NoExecute && [NOT_READY, UNREACHABLE].contains(&taint.key.as_str())
        };
        if health(node) == Health::Ready || read(node).iter().any(goes) {
            return true;
        }
        let is_well =
            |node: &std::sync::Arc<Stored>| node.value().is_ok_and(|node| health(&node) == Health::Ready);
        if !self.nodes.known().iter().any(is_well) {
            return false;
        }
        let mut last = self.last_eviction.lock();
        let may = last.is_none_or(|last| last.elapsed() >= EVICTION_PAUSE);
        if may {
            *last = Some(Instant::now());
        }
        may
    }

    /// Ends pods that do not bear the taints of their node, and tells of those on a lost one
    /// that they do not serve; answers when the next one has to go.
    async fn empty(
        &self,
        work: &Work,
        name: &str,
        node: &Value,
        taints: &[Taint],
    ) -> Result<Option<Duration>> {
        let taints: Vec<&Taint> = taints.iter().filter(|taint| taint.effect == Effect::NoExecute).collect();
        let lost = health(node) != Health::Ready;
        if taints.is_empty() && !lost {
            self.emptied.lock().remove(name);
            return Ok(None);
        }
        self.emptied.lock().insert(name.to_owned());
        let mut next: Option<i64> = None;
        for stored in self.pods.known() {
            if self.pods.field(&stored, "spec.nodeName") != name || stored.is_deleting() {
                continue;
            }
            let (pod, object) = (Pod::read(&stored)?, stored.value()?);
            if pod.is_over() {
                continue;
            }
            match bears(&object, &taints) {
                Some(end) if end <= object::now() => {
                    let message = format!("Marking for deletion Pod {}", pod.key());
                    work.tell(&object, "TaintManagerEviction", message);
                    work.delete(&self.pods, &pod.key(), exactly(pod.uid())).await?;
                    continue;
                }
                Some(end) => next = Some(next.map_or(end, |next| next.min(end))),
                None => {}
            }
            if lost && pod.is_ready() {
                let mut status = object["status"].clone();
                conditions::set(&mut status, "Ready", "False", "NodeNotReady", "");
                work.report(&self.pods, &pod.key(), &object, status).await?;
            }
        }
        Ok(next.map(|end| Duration::from_secs((end - object::now()).max(1).unsigned_abs())))
    }
}

/// Until when a pod bears some taints, in seconds since 1970; `None` for ever.
fn bears(pod: &Value, taints: &[&Taint]) -> Option<i64> {
    let tolerations: Vec<Toleration> =
        serde_json::from_value(pod["spec"]["tolerations"].clone()).unwrap_or_default();
    let ends = taints.iter().filter_map(|taint| {
        let since =
            taint.time_added.as_ref().and_then(|time| chrono::DateTime::parse_from_rfc3339(time).ok());
        let since = since.map_or_else(object::now, |since| since.timestamp());
        let bearing: Vec<&Toleration> =
            tolerations.iter().filter(|toleration| toleration.bears(taint)).collect();
        if bearing.is_empty() {
            return Some(since);
        }
        let seconds = bearing.iter().filter_map(|toleration| toleration.toleration_seconds).min()?;
        Some(since.saturating_add(seconds.max(0)))
    });
    ends.min()
}

#[async_trait]
impl Controller for Nodes {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.nodes, &self.leases, &self.pods]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        match kind {
            "Lease" => {
                let Some(lease) = change.after.as_ref().filter(|lease| lease.namespace() == LEASES) else {
                    // Its node is looked at anew if it is still there.
                    let gone = change.before.as_ref().filter(|lease| lease.namespace() == LEASES);
                    return gone.map(|lease| Key::new("", lease.name())).into_iter().collect();
                };
                let silent = self.heard.lock().insert(lease.name().to_owned(), Instant::now());
                // A node that is well is looked at when it falls silent, not each time it speaks.
                let was_lost = silent.is_some_and(|silent| silent.elapsed() >= SILENCE);
                was_lost.then(|| Key::new("", lease.name())).into_iter().collect()
            }
            "Pod" => {
                let emptied = self.emptied.lock();
                let node = sides(change).map(|pod| self.pods.field(pod, "spec.nodeName"));
                node.filter(|node| emptied.contains(*node)).map(|node| Key::new("", node)).take(1).collect()
            }
            _ => {
                if let Some(node) =
                    change.after.as_ref().filter(|node| speaks(change.before.as_deref(), node))
                {
                    self.heard.lock().insert(node.name().to_owned(), Instant::now());
                }
                itself(change)
            }
        }
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.nodes.get(key) else {
            self.heard.lock().remove(&key.name);
            self.emptied.lock().remove(&key.name);
            return Ok(None);
        };
        let mut node = stored.value()?;
        let silence = self.silence(&key.name);
        if silence >= SILENCE {
            node = self.lose(work, key, &node).await?;
        }
        let may_evict = self.may_evict(&node);
        let (wanted, unwanted) = taints(&node, may_evict);
        let now = changed(&node, &wanted, &unwanted);
        if now.is_some() {
            let change = move |node: &mut Value| {
                if let Some(taints) = changed(node, &wanted, &unwanted) {
                    node["spec"]["taints"] = json!(taints);
                }
                Ok(())
            };
            work.edit(&self.nodes, key, uid(&node), change).await?;
        }
        let taints = now.unwrap_or_else(|| read(&node));
        let eviction = self.empty(work, &key.name, &node, &taints).await?;
        let look = if silence < SILENCE { Some(SILENCE - silence) } else { None };
        let later = (!may_evict).then_some(EVICTION_PAUSE);
        Ok(eviction.into_iter().chain(look).chain(later).min())
    }
}

/// Whether a change of a node's object comes from the node: it has told of its state anew.
fn speaks(before: Option<&Stored>, after: &Stored) -> bool {
    let beat = |node: &Stored| {
        let node = node.value().unwrap_or_default();
        conditions::get(&node["status"], "Ready").map(|ready| ready["lastHeartbeatTime"].clone())
    };
    before.is_none_or(|before| beat(before) != beat(after))
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Nodes::new(&context.legacy.client)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_the_taints_of_its_state_and_keeps_those_of_users() {
        let own = json!({ "key": "mine", "effect": "NoExecute" });
        let node = |ready: &str, taints: Value| {
            json!({
                "spec": { "taints": taints, "unschedulable": true },
                "status": { "conditions": [{ "type": "Ready", "status": ready }, { "type": "DiskPressure", "status": "True" }] },
            })
        };
        let keys = |node: &Value, may_evict| {
            let (wanted, unwanted) = taints(node, may_evict);
            let taints = changed(node, &wanted, &unwanted).unwrap_or_else(|| read(node));
            taints
                .iter()
                .map(|taint| format!("{}:{:?}", taint.key.rsplit('/').next().unwrap(), taint.effect))
                .collect::<Vec<_>>()
        };
        let always = ["disk-pressure:NoSchedule", "unschedulable:NoSchedule"];
        let lost = keys(&node("Unknown", json!([own])), true);
        assert_eq!(lost[..3], ["mine:NoExecute", "unreachable:NoSchedule", "unreachable:NoExecute"]);
        assert_eq!(lost[3..], always);
        assert!(!keys(&node("Unknown", json!([])), false).contains(&"unreachable:NoExecute".to_owned()));
        let back = json!([own, { "key": UNREACHABLE, "effect": "NoExecute" }, { "key": UNREACHABLE, "effect": "NoSchedule" }]);
        assert_eq!(keys(&node("True", back), true), ["mine:NoExecute", always[0], always[1]]);
    }

    #[test]
    fn the_shortest_patience_counts() {
        let since = "2026-01-01T00:00:00Z";
        let taint = Taint { time_added: Some(since.to_owned()), ..Taint::new("a", Effect::NoExecute) };
        let begun = object::time(&json!({ "t": since }), "t").unwrap();
        let pod = |tolerations: Value| bears(&json!({ "spec": { "tolerations": tolerations } }), &[&taint]);
        assert_eq!(pod(json!([])), Some(begun));
        assert_eq!(pod(json!([{ "key": "a", "operator": "Exists" }])), None);
        let two =
            json!([{ "operator": "Exists" }, { "key": "a", "operator": "Exists", "tolerationSeconds": 300 }]);
        assert_eq!(pod(two), Some(begun + 300));
    }
}
