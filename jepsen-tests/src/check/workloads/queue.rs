//! Items are taken once each, oldest first.

use std::collections::BTreeMap;

use super::items::{self, Act, Item};
use super::set;
use crate::check::calls::Call;
use crate::check::{Kind, Verdict};
use crate::history::History;

/// Judges the items below `prefix`.
pub(super) fn check(history: &History, prefix: &str) -> Verdict {
    let mut verdict = set::check(history, prefix, "queue");
    let items = items::all(history, prefix);
    for (key, item) in &items {
        let taken: Vec<&Act> = item.removed.iter().filter(|removed| removed.end != u64::MAX).collect();
        verdict.judged += taken.len() as u64;
        if let ([one, other, ..], 1) = (&taken[..], item.added.len()) {
            verdict.add(Kind::TakenTwice, [item.added[0].index, one.index, other.index], || {
                format!("{key:?} was dequeued twice")
            });
        }
    }
    in_order(&items, &mut verdict, |act| (act.start, act.end));
    // The same by revisions, which leave nothing at one time.
    let revisions: BTreeMap<usize, u64> =
        Call::all(history).map(|call| (call.index, call.revision.unsigned_abs())).collect();
    if revisions.values().all(|revision| *revision > 0) {
        in_order(&items, &mut verdict, |act| match revisions.get(&act.index) {
            Some(revision) => (*revision, *revision),
            None => (0, u64::MAX),
        });
    }
    verdict
}

/// Finds items that were taken before ones that had surely been added before them. `span` says
/// between which two points in an order something happened.
fn in_order(items: &BTreeMap<&str, Item>, verdict: &mut Verdict, span: impl Fn(&Act) -> (u64, u64)) {
    struct Times<'k> {
        key: &'k str,
        added: (u64, u64),
        taken: (u64, u64),
        by: Vec<usize>,
    }
    let times = items.iter().filter_map(|(key, item)| {
        let ([added], taken @ ([] | [_])) = (&item.added[..], &item.removed[..]) else { return None };
        let by = [added].into_iter().chain(taken).map(|act| act.index).collect();
        // What was never taken is older than all that will be.
        let taken = taken.first().map_or((u64::MAX, u64::MAX), &span);
        Some(Times { key, added: span(added), taken, by })
    });
    let times: Vec<Times<'_>> = times.collect();
    let mut older: Vec<&Times<'_>> = times.iter().collect();
    let mut younger = older.clone();
    younger.sort_by_key(|item| item.taken.1);
    older.sort_by_key(|item| item.taken.0);
    // Of all that were taken before an item was: the one that was added last.
    let mut taken = younger.into_iter().peekable();
    let mut last: Option<&Times<'_>> = None;
    for item in older {
        while let Some(other) = taken.next_if(|other| other.taken.1 < item.taken.0) {
            if last.is_none_or(|last| other.added.0 > last.added.0) {
                last = Some(other);
            }
        }
        if let Some(last) = last.filter(|last| last.added.0 > item.added.1) {
            verdict.add(Kind::OutOfOrder, item.by.iter().chain(&last.by).copied(), || {
                format!("{:?} was dequeued before {:?}, which was enqueued first", last.key, item.key)
            });
        }
    }
}
