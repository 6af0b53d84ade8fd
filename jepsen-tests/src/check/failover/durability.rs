//! The probes' acknowledged writes are there at the end. An asynchronous database may lose those that it had not
//! replicated, and then no watch may go on as if nothing had happened.

use std::collections::HashSet;

use crate::check::calls::Call;
use crate::check::watched::Watched;
use crate::check::{Kind, Verdict};
use crate::failover::{PROBE, REPLICATED, is_asynchronous, marks, probes};
use crate::history::{Action, Done, History, Range, Revision};

pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("acknowledged writes");
    let all = Range { key: format!("{PROBE}/"), range_end: format!("{PROBE}0"), ..Range::default() };
    let lists = Call::all(history).filter_map(|call| match (call.actions, call.done) {
        ([Action::Range(range)], [Done::Range { kvs, .. }]) if *range == all => Some((call, kvs)),
        _ => None,
    });
    let Some((last, kvs)) = lists.max_by_key(|(call, _)| call.operation.start) else { return verdict };
    let kept: HashSet<&str> = kvs.iter().map(|kv| &kv.key[..]).collect();
    let mut excused = Vec::new();
    for (index, probe, put) in probes(history).filter(|(_, probe, _)| probe.end < last.operation.start) {
        let Some(answer) = probe.answer() else { continue };
        verdict.judged += 1;
        if kept.contains(&put.key[..]) {
            continue;
        }
        let replicated =
            marks(history, REPLICATED).any(|span| span.start <= probe.start && probe.end <= span.end);
        if is_asynchronous(history) && !replicated {
            excused.push((index, answer.revision));
        } else {
            verdict.add(Kind::LostElement, [index, last.index], || {
                format!("{:?} was acknowledged at revision {}, and is gone", put.key, answer.revision)
            });
        }
    }
    if !excused.is_empty() {
        verdict.note(format!("asynchronous failovers lost {} of them", excused.len()));
        check_watches(history, &excused, &kept, &mut verdict);
    }
    verdict
}

/// Finds watches that begin before or within a lost stretch of revisions, and deliver a write from after the loss.
fn check_watches(history: &History, lost: &[(usize, Revision)], kept: &HashSet<&str>, verdict: &mut Verdict) {
    let events =
        Watched::all(history).flat_map(|watched| watched.events()).map(|event| event.kv.mod_revision);
    let served: HashSet<Revision> = Call::all(history).map(|call| call.revision).chain(events).collect();
    for watched in Watched::all(history).filter(|watched| watched.from > 0) {
        let survivors = watched.events().filter(|event| kept.contains(&event.kv.key[..]));
        let newest = survivors.map(|event| event.kv.mod_revision).max().unwrap_or(0);
        let crosses =
            |revision| revision < newest && (revision..watched.from).all(|next| served.contains(&next));
        if let Some((index, revision)) = lost.iter().find(|(_, revision)| crosses(*revision)) {
            verdict.add(Kind::WatchResumable, [*index, watched.index], || {
                format!("revision {revision} was lost, and a watch from {} went on to {newest}", watched.from)
            });
        }
    }
}
