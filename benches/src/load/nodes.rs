//! What the nodes of a cluster have written to its store: their leases, their status, that of their pods, events.
//!
//! Leases every 10 s and status every 5 min are the kubelet's defaults; events that last an hour, on leases that are
//! shared for a minute, are the API server's; 30 pods a node is upstream's limit of 150,000 on 5,000. The sizes, and
//! how often pods change and events come, are our assumption of a busy cluster.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use skiff_store::pb::etcdserverpb as pb;
use tokio::sync::Mutex;

use super::ticket::Ticket;
use super::values::{Values, scrambled};
use super::{Operation, transaction};
use crate::client::{Client, Failure, Method};

/// Objects of one sort.
struct Kind {
    name: &'static str,
    /// How many a node has.
    each: u64,
    bytes: usize,
    /// Writes for one node in a [`PERIOD`].
    writes: u64,
}

const PERIOD: Duration = Duration::from_secs(600);
const KINDS: [Kind; 3] = [
    Kind { name: "leases", each: 1, bytes: 512, writes: 60 },
    Kind { name: "nodes", each: 1, bytes: 6 << 10, writes: 2 },
    Kind { name: "pods", each: 30, bytes: 3 << 10, writes: 30 },
];
/// Writes for one node in a [`PERIOD`]; those that are of no kind are events.
const WRITES: u64 = 120;
const EVENT_BYTES: usize = 640;
const EVENT_TTL: Duration = Duration::from_secs(3600);
const LEASE_REUSE: Duration = Duration::from_secs(60);

/// A cluster on paper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Nodes {
    /// How many there are.
    pub count: u32,
    /// Its time passes so many times as fast.
    pub speed: u32,
}

impl Nodes {
    /// Writes in a second of ours.
    pub fn rate(self) -> f64 {
        f64::from(self.count) * f64::from(self.speed) * WRITES as f64 / PERIOD.as_secs_f64()
    }
}

/// The objects of a cluster, as its API server knows them.
pub(super) struct Registry {
    speed: u32,
    kinds: [Objects; KINDS.len()],
    /// What the keys of events begin with.
    events: String,
    event_values: Values,
    /// The lease of new events, and when it was granted.
    lease: Mutex<Option<(i64, Instant)>>,
}

struct Objects {
    prefix: String,
    revisions: Vec<AtomicI64>,
    /// They are written in turn.
    next: AtomicU64,
    values: Values,
}

impl Registry {
    /// With objects below one prefix, and events below another.
    pub(super) fn new(nodes: Nodes, objects: &str, events: String, origin: Instant) -> Self {
        let kinds = KINDS.map(|kind| Objects {
            prefix: format!("{objects}{}/", kind.name),
            revisions: (0..u64::from(nodes.count) * kind.each).map(|_| AtomicI64::new(0)).collect(),
            next: AtomicU64::new(0),
            values: Values::new(kind.bytes, origin),
        });
        let event_values = Values::new(EVENT_BYTES, origin);
        Self { speed: nodes.speed, kinds, events, event_values, lease: Mutex::default() }
    }

    /// Writes every object once; any number of clients can share the work.
    pub(super) async fn fill(&self, client: &mut Client) -> Result<(), Failure> {
        for objects in &self.kinds {
            loop {
                let number = objects.next.fetch_add(1, Ordering::Relaxed);
                if number >= objects.revisions.len() as u64 {
                    break;
                }
                objects.write(client, number, Ticket { number, due: Instant::now() }).await?;
            }
        }
        Ok(())
    }

    /// Makes the write of a ticket: an update of an object, or the creation of an event.
    pub(super) async fn write(
        &self,
        client: &mut Client,
        ticket: Ticket,
    ) -> (Operation, Result<(), Failure>) {
        let mut left = scrambled(ticket.number) % WRITES;
        for (kind, objects) in KINDS.iter().zip(&self.kinds) {
            if left < kind.writes {
                let turn = objects.next.fetch_add(1, Ordering::Relaxed);
                return (Operation::Update, objects.write(client, turn, ticket).await);
            }
            left -= kind.writes;
        }
        (Operation::Create, self.event(client, ticket).await)
    }

    async fn event(&self, client: &mut Client, ticket: Ticket) -> Result<(), Failure> {
        let lease = self.lease(client).await?;
        let value = self.event_values.make(ticket.number, ticket.due);
        transaction::add(client, key(&self.events, ticket.number), value, lease).await.map(drop)
    }

    async fn lease(&self, client: &mut Client) -> Result<i64, Failure> {
        let mut lease = self.lease.lock().await;
        if let Some((id, _)) = lease.filter(|(_, granted)| granted.elapsed() < LEASE_REUSE / self.speed) {
            return Ok(id);
        }
        let ttl = ((EVENT_TTL + LEASE_REUSE) / self.speed).as_secs().max(1) as i64;
        let request = pb::LeaseGrantRequest { ttl, ..Default::default() };
        let granted: pb::LeaseGrantResponse = client.call(Method::LeaseGrant, &request).await?;
        *lease = Some((granted.id, Instant::now()));
        Ok(granted.id)
    }
}

impl Objects {
    async fn write(&self, client: &mut Client, turn: u64, ticket: Ticket) -> Result<(), Failure> {
        let number = turn % self.revisions.len() as u64;
        let known = &self.revisions[number as usize];
        let (key, value) = (key(&self.prefix, number), self.values.make(ticket.number, ticket.due));
        let revision = transaction::change(client, key, known.load(Ordering::Relaxed), value).await?;
        known.fetch_max(revision, Ordering::Relaxed);
        Ok(())
    }
}

/// Those that are written one after the other are no neighbours, as in a cluster.
fn key(prefix: &str, number: u64) -> Bytes {
    format!("{prefix}{:016x}", scrambled(number)).into()
}
