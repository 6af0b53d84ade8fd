//! What Kubernetes clients and the hosts' process tables showed during one run.
//!
//! The clients' objects are ConfigMaps that hold sets: a write adds its own index in [`History::writes`] to one, or
//! deletes it. A name is created at most once, so no later write can hide the loss of an earlier one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Nanoseconds since the run began, on one monotonic clock.
pub type Time = u64;
/// One second of that.
pub const SECOND: Time = 1_000_000_000;
/// The version of the format of [`History`].
pub const VERSION: u32 = 1;

/// A time in seconds.
pub fn seconds(time: Time) -> f64 {
    time as f64 / SECOND as f64
}

/// Everything that is known of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// [`VERSION`].
    pub version: u32,
    /// What was run.
    pub title: String,
    /// The command that runs it again.
    pub replay: String,
    /// When the clients stopped writing.
    pub end: Time,
    /// In order; they do not overlap.
    pub faults: Vec<Fault>,
    /// In the order in which they were sent.
    pub writes: Vec<Write>,
    /// The lists that were answered.
    pub lists: Vec<List>,
    /// The watches.
    pub watches: Vec<Watch>,
    /// The containers of StatefulSet pods.
    pub containers: Vec<Container>,
    /// By node name.
    pub nodes: BTreeMap<String, Node>,
    /// When a controller was seen to have reconciled a new generation of an object.
    pub reconciles: Vec<Time>,
    /// What the cluster never did, such as failing over or recovering.
    pub failures: Vec<String>,
}

/// One injected fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The name of the nemesis.
    pub kind: String,
    /// Its target, and the roles that it had.
    pub detail: String,
    /// The nodes whose kubelet it stops or cuts off from every working server. All others are healthy.
    pub unhealthy: Vec<String>,
    /// Before it was injected.
    pub start: Time,
    /// Before it was undone.
    pub end: Time,
    /// When every server and node was ready again.
    pub recovered: Time,
}

/// What a client connects to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Endpoint {
    /// `--control-plane-vip`.
    VirtualAddress,
    /// The load balancer of the agent of this name.
    Agent(String),
    /// The `kubernetes` Service, from an agent's host.
    Service,
    /// The server of this name.
    Server(String),
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Endpoint::VirtualAddress => f.write_str("virtual address"),
            Endpoint::Agent(name) => write!(f, "agent {name}"),
            Endpoint::Service => f.write_str("Service"),
            Endpoint::Server(name) => write!(f, "server {name}"),
        }
    }
}

/// One write request. It is never retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// Where it was sent.
    pub endpoint: Endpoint,
    /// What it does.
    pub verb: Verb,
    /// The object.
    pub name: String,
    /// Before it was sent.
    pub start: Time,
    /// What came of it.
    pub outcome: Outcome,
}

impl Write {
    /// When it was acknowledged.
    pub fn acknowledged(&self) -> Option<Time> {
        match self.outcome {
            Outcome::Acknowledged { at, .. } => Some(at),
            Outcome::Rejected | Outcome::Unknown => None,
        }
    }
}

/// The kinds of write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verb {
    /// Creates the object with one element.
    Create,
    /// Adds an element by a merge patch.
    Patch,
    /// Adds an element to the object as it was read, on condition of its resourceVersion.
    Update,
    /// Deletes the object.
    Delete,
}

/// What a client knows of its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was applied.
    Acknowledged {
        /// After the response arrived.
        at: Time,
        /// Its resourceVersion; the response to a deletion has none.
        revision: Option<u64>,
    },
    /// It was not applied, and never will be.
    Rejected,
    /// It may be applied at any time, or never.
    Unknown,
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Its resourceVersion.
    pub revision: u64,
    /// The writes in it.
    pub elements: BTreeSet<usize>,
}

/// A list of all objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// Where it was read.
    pub endpoint: Endpoint,
    /// False for `resourceVersion=0`, which may be stale.
    pub consistent: bool,
    /// Before the request.
    pub start: Time,
    /// After the response.
    pub end: Time,
    /// Its resourceVersion.
    pub revision: u64,
    /// By name.
    pub objects: BTreeMap<String, Object>,
}

/// What an informer saw from one list until the next, over any number of connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// The list that it began with.
    pub list: List,
    /// As they arrived.
    pub events: Vec<Event>,
    /// The highest resourceVersion of its list, events and bookmarks.
    pub through: u64,
}

/// A watch event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it arrived.
    pub at: Time,
    /// Its type.
    pub kind: EventType,
    /// The object's name.
    pub name: String,
    /// The object.
    pub object: Object,
}

/// The types of watch event that carry an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum EventType {
    /// It was created.
    Added,
    /// It was changed.
    Modified,
    /// It is gone.
    Deleted,
}

/// A container's main process in a host's process table. It certainly ran from `first_seen` to `last_seen`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// The name of its pod.
    pub pod: String,
    /// The host.
    pub node: String,
    /// After the first scan that found it.
    pub first_seen: Time,
    /// Before the last scan that found it.
    pub last_seen: Time,
}

/// What watches showed of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// For each version of its Node, whether it is Ready. A deleted one is not.
    pub ready: Vec<(Time, bool)>,
    /// The renewals of its Lease.
    pub heartbeats: Vec<Time>,
}

impl Node {
    /// The periods in which it was not Ready; one that never ended lasts until `end`.
    pub fn not_ready(&self, end: Time) -> Vec<(Time, Time)> {
        let mut changes = self.ready.clone();
        changes.dedup_by_key(|(_, ready)| *ready);
        let ends = changes.iter().skip(1).map(|(at, _)| *at).chain([end]);
        changes
            .iter()
            .zip(ends)
            .filter(|((_, ready), _)| !ready)
            .map(|(&(from, _), to)| (from, to.max(from)))
            .collect()
    }
}
