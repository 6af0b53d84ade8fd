//! Linearizability where no revision says the order: one is searched for, key by key.
//!
//! A history of several keys is linearizable if that of each key is. For each key the calls are
//! walked through in the order of time, with every state that may be and which of the calls
//! under way were done for it (Lowe, "Testing for linearizability", 2017, after Wing and Gong).
//! States that were seen are not looked at again. The search takes long only where many calls
//! are under way at once, or without an answer; it has a bound, and says so when it stops there.

mod call;
mod walk;

use std::collections::{BTreeMap, BTreeSet};

use super::calls::{Call, branches};
use super::{Kind, Verdict};
use crate::history::{Action, Expectation, History, Outcome, Request, within};
use call::Register;
use walk::Found;

/// Judges the registers of a run, and all keys of a store that tells no revisions.
pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("linearizable by search");
    let prefixes: Vec<&str> = history.run.expect.iter().filter_map(prefix).collect();
    let everything = Call::all(history).any(|call| call.revision == 0);
    let chosen = |key: &str| everything || prefixes.iter().any(|prefix| key.starts_with(prefix));

    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    let mut left_out: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (index, operation) in history.operations.iter().enumerate() {
        if matches!(operation.outcome, Outcome::Failed(_)) {
            continue;
        }
        match &keys_of(&operation.request)[..] {
            [(key, "")] if chosen(key) => keys.entry(key).or_default().push(index),
            [(_, "")] => {}
            // Reads of many keys are left out; writes of many leave their keys out.
            many if writes(&operation.request) => left_out.extend(many),
            _ => {}
        }
    }
    for (key, operations) in keys {
        if left_out.iter().any(|(first, end)| within(key, first, end)) {
            verdict.note(format!("{key:?} was not checked: multi-key operations wrote it"));
            continue;
        }
        judge(history, key, &operations, &mut verdict);
    }
    verdict
}

fn judge(history: &History, key: &str, operations: &[usize], verdict: &mut Verdict) {
    let mut register = Register::default();
    let calls: Result<Vec<_>, _> =
        operations.iter().filter_map(|i| register.call(*i, &history.operations[*i]).transpose()).collect();
    let Ok(calls) = calls else {
        verdict.note(format!("{key:?} was not checked: its transactions compare more than values"));
        return;
    };
    verdict.judged += calls.len() as u64;
    match walk::search(&calls) {
        Found::Order => {}
        Found::Bound => {
            verdict.note(format!("{key:?} was not fully checked: too many concurrent operations"))
        }
        Found::None { operations, states } => verdict.add(Kind::NotLinearizable, operations, || {
            let states: Vec<_> = states.into_iter().map(|state| register.name(state)).collect();
            format!(
                "the last of these operations cannot be linearized: {key:?} held {} at that point",
                states.join(" or ")
            )
        }),
    }
}

fn prefix(expectation: &Expectation) -> Option<&str> {
    match expectation {
        Expectation::Register { prefix } => Some(prefix),
        _ => None,
    }
}

/// The keys that a call touches; each with the end of its range, which is empty for one key.
fn keys_of(request: &Request) -> Vec<(&str, &str)> {
    let compares = match request {
        Request::Txn(txn) => &txn.compares[..],
        _ => &[],
    };
    let compared = compares.iter().map(|compare| (&compare.key[..], ""));
    let touched = branches(request).into_iter().flatten().map(|action| match action {
        Action::Put(put) => (&put.key[..], ""),
        Action::Range(range) => (&range.key[..], &range.range_end[..]),
        Action::Delete(delete) => (&delete.key[..], &delete.range_end[..]),
    });
    let mut keys: Vec<_> = compared.chain(touched).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

fn writes(request: &Request) -> bool {
    branches(request).into_iter().flatten().any(|action| !matches!(action, Action::Range(_)))
}
