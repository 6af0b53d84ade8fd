//! Bugs put on purpose between servers and clients, into the servers or below them: whoever looks for bugs has to find these.

use clap::ValueEnum;
use jepsen_tests::history::{Action, Answer, Body, Done, Outcome, Put, Range, Request, Txn};
use skiff_test_support::pb::etcdserverpb::LeaseTimeToLiveRequest;
use skiff_test_support::{Client, Rng};

use self::bug::Bug;
use super::call::call;
use super::decode;

/// The names of the bugs that a debug build can put back: the harness links nothing of the product.
#[allow(dead_code, unreachable_pub)]
#[path = "../../../store/src/failpoint/bug.rs"]
pub(super) mod bug;

/// Of writes and of deliveries, so many in a hundred go wrong.
const OFTEN: u64 = 4;

/// What servers with a bug would do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Plant {
    /// Linearizable reads bypass the leader
    StaleRead,
    /// Some writes are acknowledged but never applied
    LostWrite,
    /// Some requests are applied twice
    RepeatedWrite,
    /// A transaction drops its last operation
    SplitBatch,
    /// Watches drop some events
    LostEvent,
    /// Leases expire despite keep-alives
    DeafLease,
    /// Some leases are revoked by a replayed earlier request, despite keep-alives
    RepeatedRevoke,
    /// Some writes reuse the previous revision, as if a restart had lost it
    ReusedRevision,
    /// Locks are granted to all clients at once
    OpenLock,
    /// A disk acknowledges each fsync when only the previous one is durable (with the power nemesis)
    LyingDisk,
    /// An SQL server compacts its replica beyond the database, and deleted keys reappear (debug builds)
    ReplicaCompactsAhead,
}

impl Plant {
    /// As the command line has it.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// What it does, in a line.
    pub(crate) fn about(self) -> String {
        let value = self.to_possible_value();
        value.and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }

    /// The failpoint that plants it, where it is in the servers.
    pub(super) fn failpoint(self) -> Option<&'static str> {
        (self == Plant::ReplicaCompactsAhead).then_some(Bug::SqlReplicaCompactsAhead.name())
    }

    /// Makes a call, and answers it as such servers would.
    pub(super) async fn call(self, client: &Client, request: &Request, rng: &mut Rng) -> Outcome {
        match (self, request) {
            (Plant::StaleRead, Request::Kv(Action::Range(range))) => {
                let range = Range { serializable: true, ..range.clone() };
                call(client, &Request::Kv(Action::Range(range))).await
            }
            (Plant::LostWrite, Request::Kv(Action::Put(put))) if rng.chance(OFTEN) => {
                forgotten(client, put).await
            }
            (Plant::RepeatedWrite, _) if rng.chance(OFTEN) => {
                call(client, request).await;
                call(client, request).await
            }
            (Plant::SplitBatch, Request::Txn(txn)) if txn.success.len() > 1 => split(client, txn).await,
            (Plant::DeafLease, Request::LeaseKeepAlive(id)) => ignored(client, *id).await,
            (Plant::RepeatedRevoke, Request::LeaseKeepAlive(id)) if rng.chance(OFTEN) => {
                let outcome = call(client, request).await;
                call(client, &Request::LeaseRevoke(*id)).await;
                outcome
            }
            (Plant::ReusedRevision, Request::Kv(Action::Put(_))) if rng.chance(OFTEN) => {
                let mut outcome = call(client, request).await;
                if let Outcome::Ok(answer) = &mut outcome {
                    answer.revision -= 1;
                }
                outcome
            }
            (Plant::OpenLock, Request::Lock { name, lease }) => {
                call(client, &Request::Lock { name: format!("{name}-{lease}"), lease: *lease }).await
            }
            _ => call(client, request).await,
        }
    }

    /// Changes what a watch was told into what such servers would tell.
    pub(super) fn watched(self, outcome: &mut Outcome, rng: &mut Rng) {
        let Outcome::Ok(Answer { body: Body::Watched { deliveries, .. }, .. }) = outcome else { return };
        if self != Plant::LostEvent {
            return;
        }
        deliveries.retain_mut(|delivery| {
            if delivery.events.is_empty() || !rng.chance(OFTEN) {
                return true;
            }
            delivery.events.remove(0);
            // Without events it would be a notification of progress.
            !delivery.events.is_empty()
        });
    }
}

/// A put that is answered, and not done.
async fn forgotten(client: &Client, put: &Put) -> Outcome {
    let read = Request::Kv(Action::Range(Range { key: put.key.clone(), ..Range::default() }));
    match call(client, &read).await {
        Outcome::Ok(Answer { revision, body: Body::Kv(Done::Range { mut kvs, .. }) }) => {
            let before = if put.prev_kv { kvs.pop() } else { None };
            Outcome::Ok(Answer { revision: revision + 1, body: Body::Kv(Done::Put(before)) })
        }
        outcome => outcome,
    }
}

/// A transaction without its last action, whose answer is made up.
async fn split(client: &Client, txn: &Txn) -> Outcome {
    let mut sent = txn.clone();
    let left_out = sent.success.pop();
    let mut outcome = call(client, &Request::Txn(sent)).await;
    if let Outcome::Ok(Answer { body: Body::Txn { succeeded: true, done }, .. }) = &mut outcome {
        done.extend(left_out.map(|action| match action {
            Action::Put(_) => Done::Put(None),
            Action::Range(_) => Done::Range { kvs: Vec::new(), count: 0 },
            Action::Delete(_) => Done::Delete { deleted: 0, prev_kvs: Vec::new() },
        }));
    }
    outcome
}

/// A keepalive that is answered, and changes nothing.
async fn ignored(client: &Client, id: i64) -> Outcome {
    match client.lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await {
        Ok(answer) => {
            let ttl = if answer.ttl > 0 { answer.granted_ttl } else { 0 };
            let revision = decode::revision(answer.header.as_ref());
            Outcome::Ok(Answer { revision, body: Body::Lease { id, ttl } })
        }
        Err(status) => Outcome::Unknown(status.message().to_owned()),
    }
}
