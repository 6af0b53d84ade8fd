//! Stale reads and lost updates, key by key: by what each pair says of itself, whatever the
//! headers say.

use std::collections::{HashMap, HashSet};

use super::calls::Call;
use super::{Kind, Verdict};
use crate::history::{Action, Done, History, Relation, Revision, Target};

/// A pair that was written or shown.
#[derive(Clone, Copy, Debug)]
struct Sight<'h> {
    key: &'h str,
    revision: Revision,
    call: Call<'h>,
}

/// Judges what is known of single keys.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("stale reads and lost updates");
    stale(history, &mut verdict);
    guarded_twice(history, &mut verdict);
    verdict
}

/// Finds reads of a pair that others had seen replaced before.
fn stale(history: &History, verdict: &mut Verdict) {
    let (mut known, mut reads, mut shown) = (Vec::new(), Vec::new(), HashSet::new());
    for call in Call::all(history) {
        for (action, done) in call.actions.iter().zip(call.done) {
            match (action, done) {
                (Action::Put(put), _) => known.push(Sight { key: &put.key, revision: call.revision, call }),
                (Action::Range(range), Done::Range { kvs, .. }) => {
                    let sights = kvs.iter().map(|kv| Sight { key: &kv.key, revision: kv.mod_revision, call });
                    shown.extend(sights.clone().map(|sight| (sight.key, sight.revision)));
                    known.extend(sights.clone());
                    if range.revision == 0 && !range.serializable {
                        reads.extend(sights);
                    }
                }
                _ => {}
            }
        }
    }
    verdict.judged += reads.len() as u64;
    known.sort_by_key(|sight| sight.call.operation.end);
    reads.sort_by_key(|sight| sight.call.operation.start);
    let mut known = known.into_iter().peekable();
    let mut newest: HashMap<&str, Sight<'_>> = HashMap::new();
    for read in reads {
        let start = read.call.operation.start;
        while let Some(sight) = known.next_if(|sight| sight.call.operation.end < start) {
            let newest = newest.entry(sight.key).or_insert(sight);
            if sight.revision > newest.revision {
                *newest = sight;
            }
        }
        let Some(newer) = newest.get(read.key).filter(|newer| newer.revision > read.revision) else {
            continue;
        };
        let (key, old, new) = (read.key, read.revision, newer.revision);
        let operations = [newer.call.index, read.call.index];
        if shown.contains(&(key, new)) {
            verdict.add(Kind::StaleRead, operations, || {
                format!("{key:?} was read at revision {old} after it had been observed at revision {new}")
            });
        } else {
            verdict.add(Kind::LostUpdate, operations, || {
                format!(
                    "{key:?} was written at revision {new}, but the write was never observed and a \
                     later read returned revision {old}"
                )
            });
        }
    }
}

/// Finds transactions that replaced the same version of a key, each the only one to do so.
fn guarded_twice(history: &History, verdict: &mut Verdict) {
    let mut replaced: HashMap<(&str, Revision), usize> = HashMap::new();
    for call in Call::all(history).filter(|call| call.succeeded) {
        for compare in call.compares {
            let (Target::Mod(revision @ 1..), Relation::Equal) = (&compare.target, compare.relation) else {
                continue;
            };
            if !changes(&call, &compare.key) {
                continue;
            }
            verdict.judged += 1;
            if let Some(other) = replaced.insert((&compare.key, *revision), call.index) {
                verdict.add(Kind::LostUpdate, [other, call.index], || {
                    format!(
                        "both operations updated {:?} from revision {revision}, so one did not observe the other",
                        compare.key
                    )
                });
            }
        }
    }
}

fn changes(call: &Call<'_>, key: &str) -> bool {
    call.actions.iter().any(|action| match action {
        Action::Put(put) => put.key == key,
        Action::Delete(delete) => delete.key == key && delete.range_end.is_empty(),
        Action::Range(_) => false,
    })
}
