//! No revision is used twice, and revisions never go back. This needs no state, so lost writes do not disturb it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use crate::check::calls::{Call, branches};
use crate::check::order::time;
use crate::check::watched::Watched;
use crate::check::{Kind, Verdict};
use crate::history::{Action, Done, History, KeyValue, Revision};

pub(crate) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("unique revisions");
    let writers = writers(history);
    // For each revision: the operation that first showed it, and those that can have written it.
    let mut owners: HashMap<Revision, (usize, Vec<usize>)> = HashMap::new();
    let mut claim = |verdict: &mut Verdict, revision, index, candidates: &[usize]| {
        verdict.judged += 1;
        match owners.entry(revision) {
            Entry::Vacant(entry) => drop(entry.insert((index, candidates.to_vec()))),
            Entry::Occupied(entry) => {
                let (first, possible) = entry.get();
                if !possible.iter().any(|writer| candidates.contains(writer)) {
                    verdict.add(Kind::DuplicateRevision, [*first, index], || {
                        format!("revision {revision} was served for two different writes")
                    });
                }
            }
        }
    };
    for call in Call::all(history).filter(Call::wrote) {
        claim(&mut verdict, call.revision, call.index, &[call.index]);
    }
    for (index, kv) in shown(history) {
        match writers.get(&(&kv.key[..], &kv.value[..])) {
            Some(candidates) => claim(&mut verdict, kv.mod_revision, index, candidates),
            None => {
                verdict.add(Kind::Phantom, [index], || format!("nobody wrote {:?} to {:?}", kv.value, kv.key))
            }
        }
    }
    time::check(history, &[], &mut verdict);
    verdict
}

/// The operations that tried to put each key and value.
fn writers(history: &History) -> HashMap<(&str, &str), Vec<usize>> {
    let mut writers: HashMap<_, Vec<usize>> = HashMap::new();
    for (index, operation) in history.operations.iter().enumerate() {
        for action in branches(&operation.request).into_iter().flatten() {
            if let Action::Put(put) = action {
                writers.entry((&put.key[..], &put.value[..])).or_default().push(index);
            }
        }
    }
    writers
}

/// Every pair that a range or a watch showed, with that operation.
fn shown(history: &History) -> Vec<(usize, &KeyValue)> {
    let mut shown = Vec::new();
    for call in Call::all(history) {
        for done in call.done {
            if let Done::Range { kvs, .. } = done {
                shown.extend(kvs.iter().map(|kv| (call.index, kv)));
            }
        }
    }
    for watched in Watched::all(history) {
        shown.extend(watched.events().filter(|event| !event.deleted).map(|event| (watched.index, &event.kv)));
    }
    shown
}
