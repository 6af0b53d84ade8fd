//! Every checker against histories of a store that is right, which it must accept, and against
//! the same with one thing planted that cannot be, which it must find and name.

mod cluster;
mod failover;
mod file;
mod holds;
mod model;
mod order;
mod report;
mod search;
mod transactions;
mod updates;
mod watch;
mod workloads;

use std::collections::BTreeSet;

use jepsen_tests::check::{Kind, check};
use jepsen_tests::history::History;

/// Every kind of anomaly that is found in a history.
fn found(history: &History) -> BTreeSet<Kind> {
    check(history).into_iter().flat_map(|verdict| verdict.found.into_keys()).collect()
}

/// What one checker finds.
fn found_by(checker: &str, history: &History) -> BTreeSet<Kind> {
    let verdicts = check(history).into_iter().filter(|verdict| verdict.checker == checker);
    verdicts.flat_map(|verdict| verdict.found.into_keys()).collect()
}
