//! Linearizability by the order of revisions.
//!
//! Every call that writes is told a revision of its own, and every read the newest one it saw.
//! That is the order in which they took effect, so none has to be searched for: the calls are
//! done again in this order ([`replay`]), every answer is compared with what the state then
//! says, and time must not run against the order ([`time`]). This takes the time of a few sorts.
//!
//! A revision that no answered call has was made by a call without an answer or by the end of a
//! lease. What others saw of it tells which ([`gaps`]). Where nobody saw anything of it, an
//! answer that such a change would explain is not held against the store ([`doubt`]); a watch
//! over all keys leaves no such revision.

mod doubt;
mod gaps;
mod replay;
mod seen;
mod state;
pub(super) mod time;

use std::collections::HashSet;

pub(super) use seen::Seen;
pub(super) use state::{Change, Version};

use super::calls::Call;
use super::watched::Coverage;
use super::{Kind, Verdict};
use crate::history::{Action, Delete, History, Revision};
use replay::Replay;

/// What a history turned out to be.
#[derive(Debug)]
pub(super) struct Order<'h> {
    pub(super) verdict: Verdict,
    /// Every change by revision.
    pub(super) log: Vec<Change<'h>>,
    /// Deletions of keys that nobody was told of before, which are not in the log.
    pub(super) unseen: Vec<(Revision, &'h Delete)>,
    pub(super) seen: Seen,
}

/// What happens at a revision, or is read there.
#[derive(Debug)]
enum Step<'h> {
    Call(Call<'h>),
    /// A call without an answer.
    Found(usize, &'h [Action]),
    /// What was seen of a revision that no call explains.
    Seen(gaps::Gap<'h>),
}

/// Puts the calls in order and judges them.
pub(super) fn check(history: &History) -> Order<'_> {
    let mut verdict = Verdict::new("linearizable by revisions");
    let calls: Vec<Call<'_>> = Call::all(history).filter(|call| call.revision > 0).collect();
    let owned: HashSet<Revision> = calls.iter().filter(|c| c.wrote()).map(|call| call.revision).collect();
    let seen = Seen::of(history);

    let told = Coverage::of(history);
    let mut lost = gaps::Lost::of(history);
    let mut found = Vec::new();
    let mut steps: Vec<(Revision, bool, Step<'_>)> = Vec::with_capacity(calls.len());
    let mut known: Vec<Revision> = owned.iter().copied().collect();
    for (revision, mut gap) in gaps::find(history, &owned) {
        if revision > history.run.base {
            lost.explain(revision, &mut gap, (&seen, &told), &mut verdict);
        }
        let step = match gap.cause {
            Some((index, actions)) => {
                found.push((index, revision));
                known.push(revision);
                Step::Found(index, actions)
            }
            None => Step::Seen(gap),
        };
        steps.push((revision, false, step));
    }
    known.sort_unstable();
    verdict.judged = calls.len() as u64;
    steps.extend(calls.into_iter().map(|call| (call.looks_at(), !call.wrote(), Step::Call(call))));
    // Stable, so that an anomaly is told in the same words every time.
    steps.sort_by_key(|(revision, reads, _)| (*revision, *reads));

    let doubt = doubt::Doubt::new(history, known, told, &lost.found);
    let mut replay = Replay::new(history, doubt, &seen, verdict);
    let mut last: Option<(Revision, usize)> = None;
    for (revision, reads, step) in steps {
        if let (false, Step::Call(call)) = (reads, &step) {
            if let Some((_, other)) = last.filter(|(last, _)| *last == revision) {
                replay.verdict.add(Kind::DuplicateRevision, [other, call.index], || {
                    format!("both writes returned revision {revision}")
                });
            }
            last = Some((revision, call.index));
        }
        replay.step(revision, step);
    }
    let unseen = std::mem::take(&mut replay.unseen);
    let (log, mut verdict) = replay.finish();
    time::check(history, &found, &mut verdict);
    Order { verdict, log, unseen, seen }
}
