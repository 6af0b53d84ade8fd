//! Elements that were added are there, others are not.

use std::collections::HashSet;

use super::items;
use crate::check::{Kind, Verdict};
use crate::history::History;

/// Judges the reads of all keys below `prefix`.
pub(super) fn check(history: &History, prefix: &str, name: &'static str) -> Verdict {
    let mut verdict = Verdict::new(name);
    let items = items::all(history, prefix);
    let reads: Vec<_> = items::reads(history, prefix).filter(|(call, _)| !call.may_be_stale()).collect();
    let last = reads.iter().map(|(call, _)| call.operation.start).max();
    for (call, kvs) in &reads {
        verdict.judged += 1;
        let (start, end) = (call.operation.start, call.operation.end);
        let seen: HashSet<&str> = kvs.iter().map(|kv| &kv.key[..]).collect();
        for key in seen.iter().filter(|key| key.starts_with(prefix)) {
            let item = items.get(key);
            if item.is_some_and(|item| item.added.iter().any(|added| added.start <= end)) {
                // Once deleted, and surely so, it stays away: it is put once.
                let gone = item.and_then(|item| item.removed.iter().find(|removed| removed.end < start));
                if let Some(gone) = gone.filter(|_| item.is_some_and(|item| item.added.len() == 1)) {
                    verdict.add(Kind::StaleRead, [gone.index, call.index], || {
                        format!("{key:?} was read after it had been deleted")
                    });
                }
                continue;
            }
            match item.and_then(|item| item.refused) {
                Some(refused) => verdict.add(Kind::AbortedRead, [refused, call.index], || {
                    format!("{key:?} was read, but adding it definitely failed")
                }),
                None => verdict
                    .add(Kind::Phantom, [call.index], || format!("{key:?} was read, but was never added")),
            }
        }
        for (key, item) in &items {
            let added = item.added.iter().find(|added| added.end < start);
            let (Some(added), false) = (added, seen.contains(key)) else { continue };
            if item.removed.iter().any(|removed| removed.start <= end) {
                continue;
            }
            // Missing in the last read too, it is lost; else that one read was behind.
            let kind = if Some(start) == last { Kind::LostElement } else { Kind::StaleRead };
            verdict.add(kind, [added.index, call.index], || {
                format!("{key:?} was missing, but had been added and never removed")
            });
        }
    }
    verdict
}
