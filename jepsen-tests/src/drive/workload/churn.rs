//! Keys that come and go: transactions of several keys, deletes and leases. The keys in use move on, so a
//! deleted key that returns is not hidden by a later write.

use async_trait::async_trait;
use jepsen_tests::history::{Action, Answer, Body, Delete, Outcome, Put, Range, Request, Txn};

use super::Work;
use crate::drive::session::Session;

/// How many keys are in use at a time, and after how many values that window moves by one.
const WINDOW: u64 = 12;
const VALUES_PER_KEY: i64 = 10;
/// In seconds.
const TTL: i64 = 3;

struct Churn {
    lease: Option<i64>,
}

pub(super) fn new(_client: u64) -> Box<dyn Work> {
    Box::new(Churn { lease: None })
}

fn key(session: &Session, offset: i64) -> String {
    format!("churn/{:08}", (session.shared.drawn() / VALUES_PER_KEY + offset).max(0))
}

fn any_key(session: &mut Session) -> String {
    let offset = session.rng.below(WINDOW) as i64;
    key(session, offset)
}

fn delete(key: String) -> Action {
    Action::Delete(Delete { key, ..Delete::default() })
}

impl Churn {
    async fn transaction(&mut self, session: &mut Session) {
        let mut keys: Vec<String> = (0..2 + session.rng.below(3)).map(|_| any_key(session)).collect();
        keys.sort();
        keys.dedup();
        let change = |key| match session.rng.chance(25) {
            true => delete(key),
            false => {
                let lease = self.lease.filter(|_| session.rng.chance(20)).unwrap_or(0);
                Action::Put(Put { key, value: session.shared.value().to_string(), lease, prev_kv: false })
            }
        };
        let success = keys.into_iter().map(change).collect();
        if let Outcome::Failed(_) = session.call(Request::Txn(Txn { success, ..Txn::default() })).await {
            // The lease may have expired.
            self.lease = None;
        }
    }

    /// Grants a lease, or revokes the one it has, or leaves that to expire.
    async fn change_lease(&mut self, session: &mut Session) {
        match self.lease.take() {
            Some(id) if session.rng.chance(50) => drop(session.call(Request::LeaseRevoke(id)).await),
            Some(_) => {}
            None => {
                let granted = session.ask(Request::LeaseGrant { id: 0, ttl: TTL }).await;
                if let Some(Answer { body: Body::Lease { id, .. }, .. }) = granted {
                    self.lease = Some(id);
                }
            }
        }
    }
}

#[async_trait]
impl Work for Churn {
    async fn turn(&mut self, session: &mut Session) {
        match session.rng.weighted(&[50, 30, 10, 10]) {
            0 => self.transaction(session).await,
            1 => {
                let key = any_key(session);
                session.call(Request::Kv(delete(key))).await;
            }
            2 => self.change_lease(session).await,
            _ => {
                let (first, range_end) = (key(session, -(WINDOW as i64)), key(session, WINDOW as i64));
                session
                    .call(Request::Kv(Action::Range(Range { key: first, range_end, ..Range::default() })))
                    .await;
            }
        }
    }
}
