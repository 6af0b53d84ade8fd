//! Revisions that no answered call has: what is known of them from what others saw, and which
//! call without an answer may have made them.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::seen::Seen;
use super::state::Version;
use crate::check::calls::branches;
use crate::check::watched::Coverage;
use crate::check::{Kind, Verdict};
use crate::history::{Action, Body, Done, History, KeyValue, Outcome, Revision};

/// A revision that no answered call has.
#[derive(Debug, Default)]
pub(super) struct Gap<'h> {
    /// What keys became there, and who saw it.
    pub(super) seen: BTreeMap<&'h str, (Option<Version<'h>>, usize)>,
    /// The call that made it, as it seems, and what that did.
    pub(super) cause: Option<(usize, &'h [Action])>,
}

/// Finds what is known of revisions that are not `owned`.
pub(super) fn find<'h>(history: &'h History, owned: &HashSet<Revision>) -> BTreeMap<Revision, Gap<'h>> {
    let mut gaps: BTreeMap<Revision, Gap<'h>> = BTreeMap::new();
    let mut add = |revision, key: &'h str, version, by| {
        if !owned.contains(&revision) {
            gaps.entry(revision).or_default().seen.entry(key).or_insert((version, by));
        }
    };
    for (index, operation) in history.operations.iter().enumerate() {
        let Some(answer) = operation.answer() else { continue };
        let mut pair = |kv: &'h KeyValue| add(kv.mod_revision, &kv.key, Some(Version::of(kv, None)), index);
        match &answer.body {
            Body::Kv(done) => pairs(done).for_each(pair),
            Body::Txn { done, .. } => done.iter().flat_map(pairs).for_each(pair),
            Body::Watched { deliveries, .. } => {
                for event in deliveries.iter().flat_map(|delivery| &delivery.events) {
                    event.prev_kv.iter().for_each(&mut pair);
                    if !event.deleted {
                        pair(&event.kv);
                    }
                }
                for event in deliveries.iter().flat_map(|delivery| &delivery.events) {
                    if event.deleted {
                        add(event.kv.mod_revision, &event.kv.key, None, index);
                    }
                }
            }
            _ => {}
        }
    }
    gaps
}

/// Every pair that an answer shows.
fn pairs(done: &Done) -> impl Iterator<Item = &KeyValue> {
    let (one, many) = match done {
        Done::Put(previous) => (previous.as_ref(), &[][..]),
        Done::Range { kvs, .. } => (None, &kvs[..]),
        Done::Delete { prev_kvs, .. } => (None, &prev_kvs[..]),
    };
    one.into_iter().chain(many)
}

/// A call by when it began, with the branch that writes something.
type Began<'h> = (u64, usize, &'h [Action]);

/// Calls that wrote, by what they wrote: those that may have been done are taken from here once.
#[derive(Debug, Default)]
pub(super) struct Lost<'h> {
    unknown: HashMap<(&'h str, &'h str), Vec<Began<'h>>>,
    failed: HashMap<(&'h str, &'h str), usize>,
    pub(super) found: HashSet<usize>,
}

impl<'h> Lost<'h> {
    pub(super) fn of(history: &'h History) -> Self {
        let mut lost = Self::default();
        for (index, operation) in history.operations.iter().enumerate() {
            let failed = match operation.outcome {
                Outcome::Ok(_) => continue,
                Outcome::Failed(_) => true,
                Outcome::Unknown(_) => false,
            };
            for actions in branches(&operation.request) {
                for action in actions {
                    let Action::Put(put) = action else { continue };
                    let written = (&put.key[..], &put.value[..]);
                    if failed {
                        lost.failed.insert(written, index);
                    } else {
                        let calls = lost.unknown.entry(written).or_default();
                        calls.push((operation.start, index, actions));
                    }
                }
            }
        }
        lost.unknown.values_mut().for_each(|calls| calls.sort_unstable_by_key(|call| call.0));
        lost
    }

    /// Finds who wrote what was seen at a revision; puts that nobody can have written are
    /// anomalies. Deletions are not looked at: leases make them too. `told` says where all that
    /// happened was seen.
    pub(super) fn explain(
        &mut self,
        revision: Revision,
        gap: &mut Gap<'h>,
        (seen, told): (&Seen, &Coverage<'_>),
        verdict: &mut Verdict,
    ) {
        let put = gap.seen.iter().find_map(|(key, (version, by))| version.map(|v| (*key, v.value, *by)));
        let Some((key, value, observer)) = put else { return };
        let by = seen.by(revision);
        let may_have_put =
            |key: &str| gap.seen.contains_key(key) || !told.covers((key, ""), revision - 1, revision);
        let fits = |actions: &[Action]| {
            gap.seen.iter().all(|(key, (version, _))| does(actions, key, version))
                && actions.iter().all(|a| !matches!(a, Action::Put(put) if !may_have_put(&put.key)))
        };
        if let Some(calls) = self.unknown.get_mut(&(key, value)) {
            let fits = |(start, call, actions): &Began<'_>| {
                *start <= by && !self.found.contains(call) && fits(actions)
            };
            let fitting: Vec<usize> = (0..calls.len()).filter(|at| fits(&calls[*at])).collect();
            if let Some(last) = fitting.last() {
                // Of several that did different things it stays open which one it was. Of equal ones
                // the last to begin is taken: the others fit wherever it would have.
                if fitting.iter().all(|at| calls[*at].2 == calls[*last].2) {
                    let (_, call, actions) = calls.remove(*last);
                    self.found.insert(call);
                    gap.cause = Some((call, actions));
                }
                return;
            }
        }
        let seen = format!("{key:?} was observed with value {value:?}, written at revision {revision}");
        match self.failed.get(&(key, value)) {
            Some(failed) => verdict.add(Kind::AbortedRead, [*failed, observer], || {
                format!("{seen}, but the operation that would have written it definitely failed")
            }),
            None => verdict.add(Kind::Phantom, [observer], || {
                format!("{seen}, but no operation could have written it at that revision")
            }),
        }
    }
}

/// Whether these actions make of `key` what was seen.
fn does(actions: &[Action], key: &str, seen: &Option<Version<'_>>) -> bool {
    actions.iter().any(|action| match (action, seen) {
        (Action::Put(put), Some(seen)) => {
            put.key == key && put.value == seen.value && put.lease == seen.lease
        }
        (Action::Delete(delete), None) => crate::history::within(key, &delete.key, &delete.range_end),
        _ => false,
    })
}
