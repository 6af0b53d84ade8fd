//! Whether the order of revisions is one that time allows.

use super::seen::deliveries;
use crate::check::calls::Call;
use crate::check::{Kind, Verdict};
use crate::history::{History, Revision};

/// What a revision says about when its operation took place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sort {
    /// At that revision, which is its own.
    Write,
    /// After that revision, and before the next one.
    Read,
    /// After that revision.
    Witness,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    start: u64,
    end: u64,
    revision: Revision,
    index: usize,
    sort: Sort,
}

/// Finds operations that came after others in time and before them in revisions. `found` are
/// calls without an answer and the revisions they turned out to have.
pub(crate) fn check(history: &History, found: &[(usize, Revision)], verdict: &mut Verdict) {
    let calls = Call::all(history).map(|call| {
        let sort = match (call.wrote(), call.may_be_stale()) {
            (true, _) => Sort::Write,
            (false, false) => Sort::Read,
            (false, true) => Sort::Witness,
        };
        let (start, end) = (call.operation.start, call.operation.end);
        Span { start, end, revision: call.revision, index: call.index, sort }
    });
    let found = found.iter().map(|(index, revision)| {
        let start = history.operations[*index].start;
        Span { start, end: u64::MAX, revision: *revision, index: *index, sort: Sort::Write }
    });
    let told = deliveries(history).map(|(index, at, revision)| Span {
        start: at,
        end: at,
        revision,
        index,
        sort: Sort::Witness,
    });
    let mut by_end: Vec<Span> = calls.chain(found).chain(told).filter(|span| span.revision > 0).collect();
    let mut by_start: Vec<Span> = by_end.iter().filter(|span| span.sort != Sort::Witness).copied().collect();
    by_end.sort_unstable_by_key(|span| span.end);
    by_start.sort_unstable_by_key(|span| span.start);

    let mut over = by_end.into_iter().peekable();
    let mut newest: Option<Span> = None;
    for after in by_start {
        while let Some(before) = over.next_if(|before| before.end < after.start) {
            if newest.is_none_or(|newest| before.revision > newest.revision) {
                newest = Some(before);
            }
        }
        let Some(before) = newest else { continue };
        let (old, new) = (after.revision, before.revision);
        let kind = match (after.sort, before.sort) {
            (Sort::Read, _) if new > old => Kind::StaleRead,
            (Sort::Write, Sort::Write) if new > old => Kind::ReversedWrites,
            (Sort::Write, Sort::Read | Sort::Witness) if new >= old => Kind::FutureRead,
            _ => continue,
        };
        verdict.add(kind, [before.index, after.index], || match kind {
            Kind::StaleRead => {
                format!("a read started after revision {new} had been observed, but returned revision {old}")
            }
            Kind::ReversedWrites => {
                format!(
                    "a write started after the write of revision {new} had completed, but got revision {old}"
                )
            }
            _ => {
                format!("revision {new} was observed before the operation that wrote revision {old} started")
            }
        });
    }
}
