//! What is to be done.

use std::time::Duration;

use super::{Gauged, Nodes};
use crate::client::Address;

const MAX_NODES: u32 = 1_000_000;
const MAX_SPEED: u32 = 1000;

/// What clients ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Writes keys again and again.
    Put,
    /// Transactions that create a key.
    Create,
    /// Transactions that change a key whose revision the client knows.
    Update,
    /// Transactions that create a key, and then delete it.
    Delete,
    /// Reads one key.
    Get,
    /// Reads all keys in pages.
    List,
    /// Reads all keys with one RangeStream.
    Stream,
    /// Writes while many watch.
    Watch,
    /// Keeps leases alive.
    Lease,
    /// What a Kubernetes API server does.
    Kubernetes,
    /// What the nodes of a cluster have written.
    Nodes,
}

impl Workload {
    /// All of them, by the names they have on a command line.
    pub const ALL: [(&'static str, Workload); 11] = [
        ("put", Workload::Put),
        ("create", Workload::Create),
        ("update", Workload::Update),
        ("delete", Workload::Delete),
        ("get", Workload::Get),
        ("list", Workload::List),
        ("stream", Workload::Stream),
        ("watch", Workload::Watch),
        ("lease", Workload::Lease),
        ("kubernetes", Workload::Kubernetes),
        ("nodes", Workload::Nodes),
    ];

    /// Its name.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, workload)| *workload == self).map_or("", |(name, _)| name)
    }

    /// It reads keys that must be there before.
    pub(crate) fn reads(self) -> bool {
        matches!(self, Workload::Get | Workload::List | Workload::Stream | Workload::Kubernetes)
    }
}

/// When requests are due.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Pace {
    /// Each client's next one when it has its answer, and has thought this long.
    Closed(Duration),
    /// So many a second, however fast the answers come.
    Open(f64),
}

/// One run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// What clients ask for.
    pub workload: Workload,
    /// How many ask at the same time.
    pub clients: usize,
    /// Connections they share.
    pub connections: usize,
    /// When they ask.
    pub pace: Pace,
    /// Requests due in this time are made, and not counted.
    pub warm_up: Duration,
    /// How long it goes on after that.
    pub duration: Duration,
    /// End after so many requests, whatever the time.
    pub total: Option<u64>,
    /// Size of a value, in bytes.
    pub value_bytes: usize,
    /// Keys that are written again, or read.
    pub keys: u64,
    /// Keys in a page; 0 for all.
    pub limit: u64,
    /// Reads may be answered by one member alone.
    pub serializable: bool,
    /// Watches on everything that is written.
    pub watchers: usize,
    /// Servers that are watched at, where they are others than those written to.
    pub watched_at: Vec<Address>,
    /// What all keys begin with.
    pub prefix: String,
    /// The cluster of [`Workload::Nodes`].
    pub nodes: Nodes,
    /// Time between compactions of the whole store; none without.
    pub compact: Option<Duration>,
    /// The server, where it is on this machine.
    pub gauged: Gauged,
}

impl Default for Plan {
    fn default() -> Self {
        Plan {
            workload: Workload::Put,
            clients: 1,
            connections: 1,
            pace: Pace::Closed(Duration::ZERO),
            warm_up: Duration::ZERO,
            duration: Duration::from_secs(10),
            total: None,
            value_bytes: 256,
            keys: 10_000,
            limit: 500,
            serializable: false,
            watchers: 0,
            watched_at: Vec::new(),
            prefix: "bench/".to_owned(),
            nodes: Nodes { count: 1, speed: 1 },
            compact: None,
            gauged: Gauged::default(),
        }
    }
}

impl Plan {
    /// Finds what cannot be done.
    ///
    /// # Errors
    /// A sentence.
    pub fn check(&self) -> Result<(), String> {
        if self.clients == 0 || self.connections == 0 || self.keys == 0 {
            return Err("there must be at least one client, one connection and one key".to_owned());
        }
        if !(1..=MAX_NODES).contains(&self.nodes.count) || !(1..=MAX_SPEED).contains(&self.nodes.speed) {
            return Err(format!("there must be 1 to {MAX_NODES} nodes, at a speed of 1 to {MAX_SPEED}"));
        }
        if self.prefix.is_empty() {
            return Err("a key prefix is required to isolate the benchmark's keys".to_owned());
        }
        match self.pace {
            Pace::Open(rate) if !(rate.is_finite() && rate > 0.0) => {
                Err("the rate must be greater than 0 requests per second".to_owned())
            }
            _ => Ok(()),
        }
    }
}
