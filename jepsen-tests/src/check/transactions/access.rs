//! What each transaction saw of others, and what it left to them.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::check::{Kind, Verdict};
use crate::history::{Body, History, Operation, Outcome, Request, Revision, Step};

/// A transaction that was done, or may have been.
#[derive(Debug)]
pub(super) struct Transaction {
    /// Where it is in the history.
    pub(super) index: usize,
    pub(super) start: u64,
    /// When it was surely over.
    pub(super) end: u64,
    /// 0 where it is not known.
    pub(super) revision: Revision,
    pub(super) answered: bool,
    /// Whether it was surely done: it was answered, or others saw something of it.
    pub(super) done: bool,
}

/// What happened to one key.
#[derive(Debug, Default)]
pub(super) struct Key<'h> {
    /// Whether it is appended to, or written.
    pub(super) register: bool,
    /// Who read it, and what others had made of it by then.
    pub(super) reads: Vec<Read<'h>>,
    /// Who wrote each element or value, and whether it was the transaction's last one.
    pub(super) writers: HashMap<i64, (usize, bool)>,
}

/// What a transaction that was answered knew of a key.
#[derive(Debug)]
pub(super) struct Read<'h> {
    pub(super) by: usize,
    /// What others had made of it.
    pub(super) outside: &'h [i64],
    /// What it went on to write itself, right behind that.
    pub(super) own: Vec<i64>,
}

/// All transactions, and the keys they met on. Transactions are named by their place here.
#[derive(Debug)]
pub(super) struct Accesses<'h> {
    pub(super) transactions: Vec<Transaction>,
    pub(super) keys: BTreeMap<&'h str, Key<'h>>,
}

impl<'h> Accesses<'h> {
    pub(super) fn of(history: &'h History, verdict: &mut Verdict) -> Self {
        let mut accesses = Self { transactions: Vec::new(), keys: BTreeMap::new() };
        let mut failed: HashMap<(&str, i64), usize> = HashMap::new();
        for (index, operation) in history.operations.iter().enumerate() {
            let Request::Steps(steps) = &operation.request else { continue };
            if matches!(operation.outcome, Outcome::Failed(_)) {
                failed.extend(writes(steps).map(|(key, value, _)| ((key, value), index)));
                continue;
            }
            accesses.add(index, operation, steps, verdict);
        }
        accesses.trace(&failed, verdict);
        accesses
    }

    fn add(&mut self, index: usize, operation: &'h Operation, steps: &'h [Step], verdict: &mut Verdict) {
        let me = self.transactions.len();
        self.transactions.push(Transaction {
            index,
            start: operation.start,
            end: operation.done_by(),
            revision: operation.answer().map_or(0, |answer| answer.revision),
            answered: operation.answer().is_some(),
            done: operation.answer().is_some(),
        });
        let last: HashMap<&str, i64> = writes(steps).map(|(key, value, _)| (key, value)).collect();
        for (key, value, register) in writes(steps) {
            let entry = self.keys.entry(key).or_default();
            entry.register |= register;
            entry.writers.insert(value, (me, last[key] == value));
        }
        let Some(Body::Steps(read)) = operation.answer().map(|answer| &answer.body) else { return };
        let mut known: HashMap<&str, Own<'h>> = HashMap::new();
        for (step, read) in steps.iter().zip(read) {
            match (step, read) {
                (Step::Read(key), Some(read)) => {
                    let own = known.entry(key).or_default();
                    match own.outside(read) {
                        None => verdict.add(Kind::Internal, [index], || {
                            format!(
                                "a transaction read {read:?} from {key:?}, which contradicts its own \
                                 earlier operations"
                            )
                        }),
                        Some(outside) if !own.replaced => own.seen = Some(outside),
                        Some(_) => {}
                    }
                }
                (Step::Append(key, element), _) => known.entry(key).or_default().added.push(*element),
                (Step::Write(key, value), _) => {
                    let own = known.entry(key).or_default();
                    (own.replaced, own.added) = (true, vec![*value]);
                }
                (Step::Read(_), None) => {}
            }
        }
        for (key, own) in known {
            if let Some(outside) = own.seen {
                let read = Read { by: me, outside, own: own.added };
                self.keys.entry(key).or_default().reads.push(read);
            }
        }
    }

    /// Follows everything that was read to who wrote it.
    fn trace(&mut self, failed: &HashMap<(&str, i64), usize>, verdict: &mut Verdict) {
        let transactions = &self.transactions;
        let mut seen = HashSet::new();
        for (name, key) in &mut self.keys {
            let mut told = HashSet::new();
            let Key { reads, writers, .. } = key;
            reads.retain(|read| {
                let by = transactions[read.by].index;
                let unwritten = read.outside.iter().find(|value| !writers.contains_key(value));
                if let Some(value) = unwritten.filter(|value| told.insert(**value)) {
                    match failed.get(&(*name, *value)) {
                        Some(writer) => verdict.add(Kind::AbortedRead, [*writer, by], || {
                            format!(
                                "{value} was read from {name:?}, but the transaction that wrote it \
                                 definitely failed"
                            )
                        }),
                        None => verdict.add(Kind::Phantom, [by], || {
                            format!("{value} was read from {name:?}, but was never written")
                        }),
                    }
                }
                let newest = read.outside.last().and_then(|value| Some((value, writers.get(value)?)));
                if let Some((value, (writer, false))) = newest.filter(|(_, (writer, _))| *writer != read.by) {
                    verdict.add(Kind::IntermediateRead, [transactions[*writer].index, by], || {
                        format!(
                            "{value} was read as the latest value of {name:?}, but its transaction \
                             wrote the key again"
                        )
                    });
                }
                seen.extend(
                    read.outside.iter().filter_map(|value| writers.get(value)).map(|(writer, _)| *writer),
                );
                unwritten.is_none()
            });
        }
        seen.into_iter().for_each(|transaction| self.transactions[transaction].done = true);
    }
}

/// What a transaction knows of a key while it runs.
#[derive(Debug, Default)]
struct Own<'h> {
    /// What it read of others.
    seen: Option<&'h [i64]>,
    /// What it wrote since.
    added: Vec<i64>,
    /// Whether it wrote a register, so that nothing of others is left.
    replaced: bool,
}

impl<'h> Own<'h> {
    /// The part of what was read that others wrote; `None` if it does not fit.
    fn outside(&self, read: &'h [i64]) -> Option<&'h [i64]> {
        let outside = read.strip_suffix(&self.added[..])?;
        let fits =
            if self.replaced { outside.is_empty() } else { self.seen.is_none_or(|seen| seen == outside) };
        fits.then_some(outside)
    }
}

/// Key, value, and whether the key is a register.
fn writes(steps: &[Step]) -> impl Iterator<Item = (&str, i64, bool)> {
    steps.iter().filter_map(|step| match step {
        Step::Append(key, element) => Some((&key[..], *element, false)),
        Step::Write(key, value) => Some((&key[..], *value, true)),
        Step::Read(_) => None,
    })
}
