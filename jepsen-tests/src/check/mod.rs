//! What a history shows.

mod calls;
mod failover;
mod kind;
mod leases;
mod locks;
mod order;
mod search;
mod transactions;
mod updates;
mod verdict;
mod watch;
mod watched;
mod workloads;

use crate::failover::is_asynchronous;
use crate::history::History;

pub use kind::Kind;
pub use verdict::{Anomaly, Verdict};

/// Judges a history by everything that applies to it: what judged nothing is left out.
pub fn check(history: &History) -> Vec<Verdict> {
    if is_asynchronous(history) {
        return vec![
            failover::revisions(history),
            failover::durability(history),
            watch::check_streams(history),
        ];
    }
    let order = order::check(history);
    let leases = leases::all(history);
    let mut verdicts = vec![
        search::check(history),
        updates::check(history),
        transactions::check(history),
        watch::check(history, &order),
        leases::check(history, &order, &leases),
        locks::check(history, &leases),
        failover::durability(history),
    ];
    verdicts.extend(workloads::check(history));
    verdicts.insert(0, order.verdict);
    verdicts.retain(|verdict| verdict.judged > 0 || !verdict.holds() || !verdict.notes.is_empty());
    verdicts
}
