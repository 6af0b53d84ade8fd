//! What clients do: one file each.

mod append;
mod bank;
mod churn;
mod kubernetes;
mod lease;
mod lock;
mod queue;
mod register;
mod registers;
mod set;
mod watch;

use async_trait::async_trait;
use jepsen_tests::history::{
    Action, Answer, Body, Compare, Done, Expectation, KeyValue, Put, Range, Relation, Request, Target, Txn,
};

use super::session::Session;

/// Something that clients do, all with keys of their own that begin with its name and a slash.
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    /// What it does, in a line.
    pub(crate) about: &'static str,
    /// Makes a client from its number.
    pub(crate) client: fn(u64) -> Box<dyn Work>,
    /// What holds of its keys because of how it writes them.
    pub(crate) expect: fn() -> Vec<Expectation>,
}

/// What one client does.
#[async_trait]
pub(crate) trait Work: Send {
    /// Makes what all clients start from, by the first of them; true once it is there.
    async fn prepare(&mut self, _session: &mut Session) -> bool {
        true
    }

    /// Does one thing, of one call or a few that belong together.
    async fn turn(&mut self, session: &mut Session);
}

/// All of them.
pub(crate) const ALL: [Workload; 11] = [
    Workload {
        name: "register",
        about: "reads, writes, deletes and compare-and-swaps keys",
        client: register::new,
        expect: || vec![Expectation::Register { prefix: "register/".into() }],
    },
    Workload {
        name: "set",
        about: "adds and removes elements, one key each, and reads the whole set",
        client: set::new,
        expect: || vec![Expectation::Set { prefix: "set/".into() }],
    },
    Workload {
        name: "append",
        about: "transactions that append to and read lists, using compare-and-swap",
        client: append::new,
        expect: Vec::new,
    },
    Workload {
        name: "write-read",
        about: "transactions that write and read registers, one request each",
        client: registers::new,
        expect: Vec::new,
    },
    Workload {
        name: "bank",
        about: "transfers money between accounts; the total must stay constant",
        client: bank::new,
        expect: || vec![Expectation::Bank { prefix: "bank/".into(), total: bank::TOTAL }],
    },
    Workload {
        name: "watch",
        about: "modifies keys and watches them from any revision, with and without filters",
        client: watch::new,
        expect: Vec::new,
    },
    Workload {
        name: "lock",
        about: "acquires locks through etcd's lock service",
        client: lock::new,
        expect: Vec::new,
    },
    Workload {
        name: "lease",
        about: "attaches keys to leases, which are renewed, revoked or left to expire",
        client: lease::new,
        expect: Vec::new,
    },
    Workload {
        name: "queue",
        about: "enqueues items and dequeues the oldest",
        client: queue::new,
        expect: || vec![Expectation::Queue { prefix: "queue/".into() }],
    },
    Workload {
        name: "kubernetes",
        about: "simulates kube-apiserver: conditional writes, paginated lists, watches, events",
        client: kubernetes::new,
        expect: Vec::new,
    },
    Workload {
        name: "churn",
        about: "multi-key transactions, deletes and leases, on keys that are then left idle",
        client: churn::new,
        expect: Vec::new,
    },
];

/// The range of all keys of a workload.
pub(crate) fn keys(name: &str) -> Range {
    Range { key: format!("{name}/"), range_end: format!("{name}0"), ..Range::default() }
}

fn read(key: impl Into<String>) -> Request {
    Request::Kv(get(key))
}

fn get(key: impl Into<String>) -> Action {
    Action::Range(Range { key: key.into(), ..Range::default() })
}

fn put(key: impl Into<String>, value: impl ToString) -> Action {
    Action::Put(Put { key: key.into(), value: value.to_string(), ..Put::default() })
}

/// That a key is still as it was at this mod revision; 0 for one that was not there.
fn unchanged(key: impl Into<String>, revision: i64) -> Compare {
    Compare { key: key.into(), relation: Relation::Equal, target: Target::Mod(revision) }
}

/// Does `success` if nobody changed the keys.
fn guarded(compares: Vec<Compare>, success: Vec<Action>) -> Request {
    Request::Txn(Txn { compares, success, failure: Vec::new() })
}

/// The pairs that a range answered.
fn found(done: &Done) -> &[KeyValue] {
    match done {
        Done::Range { kvs, .. } => kvs,
        _ => &[],
    }
}

/// The pairs that a call of a single range answered.
fn pairs(answer: &Answer) -> &[KeyValue] {
    match &answer.body {
        Body::Kv(done) => found(done),
        _ => &[],
    }
}

/// What the actions of a transaction did, and whether its compares held.
fn outcome(answer: &Answer) -> (bool, &[Done]) {
    match &answer.body {
        Body::Txn { succeeded, done } => (*succeeded, done),
        _ => (false, &[]),
    }
}
