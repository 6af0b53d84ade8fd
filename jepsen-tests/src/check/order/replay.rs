//! Does the calls again, one revision after the other, and compares what they answered.

use std::cmp::Ordering;

use super::doubt::Doubt;
use super::state::{Change, State, Version};
use super::{Seen, Step};
use crate::check::calls::Call;
use crate::check::{Kind, Verdict};
use crate::history::{
    Action, Compare, Delete, Done, History, KeyValue, Put, Range, Relation, Revision, Target,
};

/// The state as it follows from the calls.
pub(super) struct Replay<'h, 's> {
    state: State<'h>,
    history: &'h History,
    doubt: Doubt<'h>,
    seen: &'s Seen,
    /// Answers that only a change nobody was told of explains.
    excused: u64,
    /// Deletions of keys that nobody was told of before.
    pub(super) unseen: Vec<(Revision, &'h Delete)>,
    pub(super) verdict: Verdict,
}

impl<'h, 's> Replay<'h, 's> {
    pub(super) fn new(history: &'h History, doubt: Doubt<'h>, seen: &'s Seen, verdict: Verdict) -> Self {
        Self { state: State::default(), history, doubt, seen, excused: 0, unseen: Vec::new(), verdict }
    }

    pub(super) fn finish(mut self) -> (Vec<Change<'h>>, Verdict) {
        if self.excused > 0 {
            let excused = self.excused;
            self.verdict.note(format!(
                "{excused} responses are valid only if indeterminate operations or lease expiry \
                 changed keys unobserved"
            ));
        }
        (self.state.log, self.verdict)
    }

    pub(super) fn step(&mut self, revision: Revision, step: Step<'h>) {
        match step {
            Step::Call(call) => self.call(revision, &call),
            Step::Found(index, actions) => {
                for action in actions {
                    match action {
                        Action::Put(put) => self.put(put, revision, index),
                        Action::Delete(delete) => self.delete(delete, revision, Some(index)),
                        Action::Range(_) => {}
                    }
                }
            }
            Step::Seen(gap) => {
                for (key, (version, observer)) in gap.seen {
                    let by = if version.is_none() { self.deleter(key, revision, observer) } else { None };
                    self.state.set(key, version, revision, by);
                }
            }
        }
    }

    /// Who may have made a deletion that no answered call made and a watch told of: a call
    /// without an answer, or `None` for a lease. Nobody at all is an anomaly.
    fn deleter(&mut self, key: &'h str, revision: Revision, observer: usize) -> Option<usize> {
        let old = self.state.get(key)?;
        let suspect = self.doubt.suspect(key, self.seen.by(revision));
        if old.lease == 0 && suspect.is_none() && revision > self.history.run.base {
            self.verdict.add(Kind::LostUpdate, old.by.into_iter().chain([observer]), || {
                format!("{key:?} was deleted at revision {revision}, but no operation could have deleted it")
            });
        }
        suspect
    }

    fn call(&mut self, revision: Revision, call: &Call<'h>) {
        self.compares(revision, call);
        for (action, done) in call.actions.iter().zip(call.done) {
            match (action, done) {
                (Action::Put(put), Done::Put(previous)) => {
                    if put.prev_kv || previous.is_some() {
                        self.pair(&put.key, previous.as_ref(), revision, call);
                    }
                    self.put(put, revision, call.index);
                }
                // Of a past that one of several actions reads, nothing is known here.
                (Action::Range(range), Done::Range { kvs, count })
                    if range.revision == 0 || call.actions.len() == 1 =>
                {
                    self.range(range, kvs, *count, revision, call);
                }
                (Action::Delete(delete), Done::Delete { deleted, prev_kvs }) => {
                    if delete.prev_kv {
                        self.pairs((&delete.key, &delete.range_end), prev_kvs, revision, call);
                    }
                    self.count((&delete.key, &delete.range_end), *deleted, revision, call);
                    if *deleted > self.state.range(&delete.key, &delete.range_end).count() as i64 {
                        self.unseen.push((revision, delete));
                    }
                    if *deleted > 0 {
                        self.delete(delete, revision, Some(call.index));
                    }
                }
                _ => {}
            }
        }
    }

    fn put(&mut self, put: &'h Put, revision: Revision, by: usize) {
        let old = self.state.get(&put.key);
        let (since, _) = self.state.touched(&put.key);
        let (leased, loose) = old.map_or((false, false), |old| (old.lease != 0, old.loose));
        let loose =
            loose || self.doubt.may_have_changed(&put.key, (since, revision), self.seen.by(revision), leased);
        self.state.put(put, revision, Some(by), loose);
    }

    fn delete(&mut self, delete: &'h Delete, revision: Revision, by: Option<usize>) {
        let keys: Vec<_> = self.state.range(&delete.key, &delete.range_end).map(|(key, _)| key).collect();
        for key in keys {
            self.state.set(key, None, revision, by);
        }
    }

    fn compares(&mut self, revision: Revision, call: &Call<'h>) {
        let state = &self.state;
        let broken = call.compares.iter().find(|compare| !holds(compare, state.get(&compare.key)));
        if broken.is_none() == call.succeeded {
            return;
        }
        // Any one of them explains that they did not hold; only the broken one that they did.
        let mut suspects = broken.map_or(call.compares, std::slice::from_ref).iter();
        if suspects.any(|compare| self.excuses(&compare.key, revision, call)) {
            self.excused += 1;
            return;
        }
        match broken {
            Some(compare) => {
                let (changed, by) = state.touched(&compare.key);
                let kind = if call.wrote() { Kind::LostUpdate } else { Kind::WrongAnswer };
                self.verdict.add(kind, by.into_iter().chain([call.index]), || {
                    format!(
                        "a transaction at revision {revision} succeeded, but its comparison on \
                         {:?} had been false since revision {changed}",
                        compare.key
                    )
                });
            }
            None => self.verdict.add(Kind::WrongAnswer, [call.index], || {
                format!("a transaction at revision {revision} failed, but all its comparisons were true")
            }),
        }
    }

    fn range(&mut self, range: &'h Range, kvs: &'h [KeyValue], count: i64, at: Revision, call: &Call<'h>) {
        let within = (&range.key[..], &range.range_end[..]);
        if range.oldest {
            let oldest = self.state.range(within.0, within.1).min_by_key(|(_, version)| version.create);
            match (oldest, kvs.first()) {
                (None, None) => {}
                (Some((key, _)), Some(kv)) if key == kv.key => self.pair(key, Some(kv), at, call),
                (Some((key, _)), _) => self.pair(key, None, at, call),
                (None, Some(kv)) => self.pair(&kv.key, Some(kv), at, call),
            }
        } else if range.limit > 0 && kvs.len() as i64 >= range.limit {
            // What lies behind the last one was not asked for.
            let last = kvs.last().map_or("", |kv| &kv.key);
            let until = format!("{last}\0");
            self.pairs((within.0, &until), kvs, at, call);
        } else {
            self.pairs(within, kvs, at, call);
        }
        self.count(within, count, at, call);
    }

    fn count(&mut self, (key, end): (&str, &str), count: i64, at: Revision, call: &Call<'h>) {
        let there: Vec<&'h str> = self.state.range(key, end).map(|(key, _)| key).collect();
        if there.len() as i64 == count {
            return;
        }
        // More may have been put unseen, and these may have been deleted so.
        let gone: Vec<_> = there.iter().filter(|key| self.excuses(key, at, call)).copied().collect();
        if count > there.len() as i64 && self.doubt.may_have_put((key, end), at) {
            self.excused += 1;
        } else if count >= (there.len() - gone.len()) as i64 && count < there.len() as i64 {
            self.excused += 1;
            if count == (there.len() - gone.len()) as i64 {
                for key in gone {
                    let by = self.doubt.suspect(key, call.operation.end);
                    self.state.notice(key, None, at, by);
                }
            }
        } else {
            self.verdict.add(Kind::WrongAnswer, [call.index], || {
                format!("{count} keys were counted at revision {at}, expected {}", there.len())
            });
        }
    }

    /// Compares pairs in the order of keys with what a range holds.
    fn pairs(&mut self, (key, end): (&str, &str), kvs: &'h [KeyValue], at: Revision, call: &Call<'h>) {
        let mut wrong: Vec<(&'h str, Option<&'h KeyValue>)> = Vec::new();
        let mut shown = kvs.iter().peekable();
        for (key, version) in self.state.range(key, end) {
            while let Some(kv) = shown.next_if(|kv| *kv.key < *key) {
                wrong.push((&kv.key, Some(kv)));
            }
            match shown.next_if(|kv| kv.key == key) {
                Some(kv) if version.is(kv) => {}
                other => wrong.push((key, other)),
            }
        }
        wrong.extend(shown.map(|kv| (&kv.key[..], Some(kv))));
        for (key, kv) in wrong {
            self.pair(key, kv, at, call);
        }
    }

    /// Compares one key as it was shown with what it was at revision `at`.
    fn pair(&mut self, key: &'h str, shown: Option<&'h KeyValue>, at: Revision, call: &Call<'h>) {
        let there = self.state.get(key);
        if there.is_none() && shown.is_none() || there.zip(shown).is_some_and(|(there, kv)| there.is(kv)) {
            return;
        }
        let (changed, writer) = self.state.touched(key);
        // What was written at the revision that is known has no excuse to look otherwise.
        let first = if there.is_some() { changed + 1 } else { changed };
        let newer = shown.is_none_or(|kv| (first..=at).contains(&kv.mod_revision));
        if newer && self.excuses(key, at, call) {
            self.excused += 1;
            let by = self.doubt.suspect(key, call.operation.end);
            self.state.notice(key, shown.map(|kv| Version::of(kv, by)), at, by);
            return;
        }
        let modified = shown.map_or(0, |kv| kv.mod_revision);
        let kind = match modified.cmp(&changed) {
            _ if modified > at => Kind::FutureRead,
            Ordering::Less if call.wrote() => Kind::LostUpdate,
            Ordering::Less => Kind::StaleRead,
            _ => Kind::WrongAnswer,
        };
        self.verdict.add(kind, writer.into_iter().chain([call.index]), || {
            let shown = shown.map_or("absent".into(), |kv| {
                format!("{:?} at revision {}, version {}", kv.value, kv.mod_revision, kv.version)
            });
            let there = there.map_or(format!("was deleted or never existed (revision {changed})"), |there| {
                format!("held {:?} at revision {}, version {}", there.value, there.modified, there.version)
            });
            format!("at revision {at} {key:?} was returned as {shown}, but it {there}")
        });
    }

    /// Whether a change nobody was told of may explain what was answered at `at`.
    fn excuses(&self, key: &str, at: Revision, call: &Call<'_>) -> bool {
        let (since, _) = self.state.touched(key);
        let leased = self.state.get(key).is_some_and(|version| version.lease != 0);
        self.doubt.may_have_changed(key, (since, at), call.operation.end, leased)
    }
}

/// Whether a compare holds for a key that is so.
fn holds(compare: &Compare, version: Option<Version<'_>>) -> bool {
    let number = |of: fn(Version<'_>) -> i64| version.map_or(0, of);
    let ordering = match &compare.target {
        // A key that does not exist has no value: no compare of it holds.
        Target::Value(value) => match version {
            Some(version) => version.value.cmp(value),
            None => return false,
        },
        Target::Version(given) => number(|v| v.version).cmp(given),
        Target::Create(given) => number(|v| v.create).cmp(given),
        Target::Mod(given) => number(|v| v.modified).cmp(given),
        Target::Lease(given) => number(|v| v.lease).cmp(given),
    };
    match compare.relation {
        Relation::Equal => ordering.is_eq(),
        Relation::NotEqual => ordering.is_ne(),
        Relation::Greater => ordering.is_gt(),
        Relation::Less => ordering.is_lt(),
    }
}
