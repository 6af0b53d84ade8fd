//! One holder at a time, and later ones with greater tokens.

use std::collections::{BTreeMap, HashMap};

use super::leases::Lease;
use super::{Kind, Verdict};
use crate::history::{Body, History, Outcome, Request, Revision};

/// A lock that somebody got.
#[derive(Clone, Copy, Debug)]
struct Hold<'h> {
    index: usize,
    asked: u64,
    /// It was held from here on.
    got: u64,
    /// It was held until here, at least.
    until: u64,
    key: &'h str,
    token: Revision,
}

/// Judges the locks. Who lets the lease of his lock end has lost it, whatever he thinks.
pub(super) fn check(history: &History, leases: &HashMap<i64, Lease>) -> Verdict {
    let mut verdict = Verdict::new("locks");
    let mut given_back: HashMap<&str, Vec<u64>> = HashMap::new();
    for operation in &history.operations {
        if let (Request::Unlock { key }, false) =
            (&operation.request, matches!(operation.outcome, Outcome::Failed(_)))
        {
            given_back.entry(key).or_default().push(operation.start);
        }
    }
    let mut locks: BTreeMap<&str, Vec<Hold<'_>>> = BTreeMap::new();
    for (index, operation) in history.operations.iter().enumerate() {
        let Request::Lock { name, lease } = &operation.request else { continue };
        let Some(Body::Locked { key, token }) = operation.answer().map(|answer| &answer.body) else {
            continue;
        };
        // Without a lease of its own the service makes one, of which nothing is known here.
        let alive = leases.get(lease).map_or(operation.end, |lease| lease.sure);
        let back =
            given_back.get(&key[..]).into_iter().flatten().filter(|back| **back >= operation.start).min();
        let until = alive.min(back.copied().unwrap_or(u64::MAX));
        let hold = Hold { index, asked: operation.start, got: operation.end, until, key, token: *token };
        locks.entry(name).or_default().push(hold);
    }
    for (name, holds) in &mut locks {
        verdict.judged += holds.len() as u64;
        exclusive(name, holds, &mut verdict);
        fenced(name, holds, &mut verdict);
    }
    verdict
}

fn exclusive(name: &str, holds: &mut [Hold<'_>], verdict: &mut Verdict) {
    holds.sort_by_key(|hold| hold.got);
    let mut longest: Option<Hold<'_>> = None;
    for hold in holds.iter().filter(|hold| hold.got < hold.until) {
        if let Some(other) = longest.filter(|other| other.until > hold.got && other.key != hold.key) {
            verdict.add(Kind::HeldTwice, [other.index, hold.index], || {
                format!("{name:?} was granted to a second client while the first held it with a valid lease")
            });
        }
        if longest.is_none_or(|longest| hold.until > longest.until) {
            longest = Some(*hold);
        }
    }
}

fn fenced(name: &str, holds: &mut [Hold<'_>], verdict: &mut Verdict) {
    let mut over: Vec<Hold<'_>> = holds.to_vec();
    over.sort_by_key(|hold| hold.got);
    holds.sort_by_key(|hold| hold.asked);
    let mut over = over.into_iter().peekable();
    let mut newest: Option<Hold<'_>> = None;
    for hold in holds.iter() {
        while let Some(other) = over.next_if(|other| other.got < hold.asked) {
            if newest.is_none_or(|newest| other.token > newest.token) {
                newest = Some(other);
            }
        }
        if let Some(other) = newest.filter(|other| other.token >= hold.token && other.key != hold.key) {
            verdict.add(Kind::TokenWentBack, [other.index, hold.index], || {
                format!("{name:?} was granted with fencing token {} after token {}", hold.token, other.token)
            });
        }
    }
}
