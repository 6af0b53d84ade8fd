//! Keys live as long as their leases, and not much longer.

use std::collections::HashMap;

use super::calls::Call;
use super::order::Order;
use super::{Kind, Verdict};
use crate::history::{Action, Body, Done, History, Outcome, Request};

const SECOND: u64 = 1_000_000_000;
/// How long after a lease must be over its keys may still be there: servers look for ended
/// leases now and then, and end so many at a time. On a busy machine that takes some seconds.
const GRACE: u64 = 15 * SECOND;

/// What is known of one lease.
#[derive(Debug)]
pub(super) struct Lease {
    /// The grant, or the last renewal that was answered.
    renewed: usize,
    /// It was alive until then at least.
    pub(super) sure: u64,
    /// It was over by then, if the servers were well.
    over: u64,
    /// A revocation that was answered.
    revoked: Option<usize>,
}

/// All leases by id, as far as their grants were answered.
pub(super) fn all(history: &History) -> HashMap<i64, Lease> {
    let mut leases: HashMap<i64, Lease> = HashMap::new();
    let mut ttls: HashMap<i64, u64> = HashMap::new();
    for (index, operation) in history.operations.iter().enumerate() {
        let Some(Body::Lease { id, ttl }) = operation.answer().map(|answer| &answer.body) else { continue };
        // A keepalive that found nothing tells so by a time to live of 0.
        let Some(ttl) = u64::try_from(*ttl).ok().filter(|ttl| *ttl > 0) else { continue };
        let ttl = ttl.saturating_mul(SECOND);
        let (sure, over) = (operation.start.saturating_add(ttl), operation.end.saturating_add(ttl));
        let lease = leases.entry(*id).or_insert(Lease { renewed: index, sure, over, revoked: None });
        if sure > lease.sure {
            (lease.sure, lease.renewed) = (sure, index);
        }
        lease.over = lease.over.max(over);
        ttls.insert(*id, ttl);
    }
    for (index, operation) in history.operations.iter().enumerate() {
        let failed = matches!(operation.outcome, Outcome::Failed(_));
        let unknown = matches!(operation.outcome, Outcome::Unknown(_));
        match operation.request {
            Request::LeaseRevoke(id) if !failed => {
                let Some(lease) = leases.get_mut(&id) else { continue };
                lease.sure = lease.sure.min(operation.start);
                lease.revoked = lease.revoked.or((!unknown).then_some(index));
            }
            Request::LeaseKeepAlive(id) if unknown => {
                let Some(lease) = leases.get_mut(&id) else { continue };
                lease.over = lease.over.max(operation.end.saturating_add(ttls[&id]));
            }
            _ => {}
        }
    }
    // While servers are not well they end no lease, and a new leader lets all begin anew.
    let mut faults: Vec<_> = history.faults.iter().map(|fault| (fault.start, fault.end)).collect();
    faults.sort_unstable();
    for (id, lease) in &mut leases {
        for (start, end) in &faults {
            if *start <= lease.over.saturating_add(GRACE) {
                lease.over = lease.over.max(end.saturating_add(ttls[id]));
            }
        }
    }
    leases
}

/// Judges the keys that have leases.
pub(super) fn check(history: &History, order: &Order<'_>, leases: &HashMap<i64, Lease>) -> Verdict {
    let mut verdict = Verdict::new("leases");
    // Who deleted a key is known, or it was its lease.
    let ended = order.log.iter().filter(|change| change.after.is_none() && change.by.is_none());
    for change in ended {
        let Some(before) = change.before else { continue };
        let Some(lease) = leases.get(&before.lease) else { continue };
        verdict.judged += 1;
        let gone = order.seen.by(change.revision);
        if gone < lease.sure {
            verdict.add(Kind::LeaseEndedEarly, [lease.renewed].into_iter().chain(before.by), || {
                format!(
                    "{:?} was deleted by {}, but its lease {:x} was valid until at least {}",
                    change.key,
                    seconds(gone),
                    before.lease,
                    seconds(lease.sure)
                )
            });
        }
    }
    for call in Call::all(history).filter(|call| !call.may_be_stale() && call.looks_at() == call.revision) {
        let shown = call.actions.iter().zip(call.done).flat_map(|(action, done)| match (action, done) {
            (Action::Range(_), Done::Range { kvs, .. }) => &kvs[..],
            _ => &[],
        });
        for kv in shown.filter(|kv| kv.lease != 0) {
            let Some(lease) = leases.get(&kv.lease) else { continue };
            verdict.judged += 1;
            let start = call.operation.start;
            let revoked = lease.revoked.filter(|index| history.operations[*index].end < start);
            if revoked.is_some() || start > lease.over.saturating_add(GRACE) {
                verdict.add(Kind::LeaseOutlived, [revoked.unwrap_or(lease.renewed), call.index], || {
                    let over = revoked.map_or(lease.over, |index| history.operations[index].end);
                    format!(
                        "{:?} was read at {}, but its lease {:x} had expired at {}",
                        kv.key,
                        seconds(start),
                        kv.lease,
                        seconds(over)
                    )
                });
            }
        }
    }
    verdict
}

fn seconds(time: u64) -> String {
    format!("{:.3} s", time as f64 / SECOND as f64)
}
