//! What watches promise, against the order of revisions: the nine properties that etcd's own
//! robustness tests name (`tests/robustness/validate/watch.go`).
//!
//! [`stream`] looks at what was delivered by itself: filter, bookmarkable, ordered, unique and
//! atomic. [`content`] compares it with the changes as they were: reliable, resumable, prevKV and
//! isCreate.

mod content;
mod stream;

use super::Verdict;
use super::order::Order;
use super::watched::Watched;
use crate::history::History;

/// Judges all watches of a history whose order is known.
pub(super) fn check(history: &History, order: &Order<'_>) -> Verdict {
    let mut verdict = Verdict::new("watches");
    let compactions = content::Compactions::of(history);
    for watched in Watched::all(history) {
        verdict.judged += watched.events().count() as u64;
        stream::check(&watched, &mut verdict);
        content::check(&watched, order, &compactions, &mut verdict);
    }
    verdict
}

/// Judges each watch by itself, in a history that has no single order of changes.
pub(super) fn check_streams(history: &History) -> Verdict {
    let mut verdict = Verdict::new("watches");
    for watched in Watched::all(history) {
        verdict.judged += watched.events().count() as u64;
        stream::check(&watched, &mut verdict);
    }
    verdict
}
