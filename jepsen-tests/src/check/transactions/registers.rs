//! Which transactions depend on each other by the registers they wrote.

use std::collections::HashMap;

use super::access::{Accesses, Key, Read};
use super::graph::{Dependency, Graph};
use crate::check::{Kind, Verdict};

/// Adds the edges of all registers.
pub(super) fn depend<'h>(accesses: &Accesses<'h>, graph: &mut Graph<'h>, verdict: &mut Verdict) {
    for (name, key) in accesses.keys.iter().filter(|(_, key)| key.register) {
        let next = by_revision(key, accesses).unwrap_or_else(|| by_reads(name, key, accesses, verdict));
        for (before, after) in next.iter().flat_map(|(before, after)| after.iter().map(move |a| (before, a)))
        {
            if let Some((writer, _)) = before.and_then(|value| key.writers.get(&value)) {
                graph.add(*writer, *after, Dependency::Overwrote, name);
            }
        }
        first(name, key, graph);
        for Read { by: reader, outside, .. } in &key.reads {
            let value = outside.last().copied();
            if let Some((writer, _)) = value.and_then(|value| key.writers.get(&value)) {
                graph.add(*writer, *reader, Dependency::Read, name);
            }
            for after in next.get(&value).into_iter().flatten() {
                graph.add(*reader, *after, Dependency::Missed, name);
            }
        }
    }
}

/// Whoever found nothing came before all others who wrote.
fn first<'h>(name: &'h str, key: &Key<'h>, graph: &mut Graph<'h>) {
    // One node between readers and writers saves an edge for each pair of them.
    let empty = graph.node();
    let writers = || key.writers.values().map(|(writer, _)| *writer);
    writers().for_each(|writer| graph.add(empty, writer, Dependency::Overwrote, name));
    let found_nothing = key.reads.iter().filter(|read| read.outside.is_empty());
    let (wrote, only_read): (Vec<_>, Vec<_>) = found_nothing.partition(|read| !read.own.is_empty());
    only_read.iter().for_each(|read| graph.add(read.by, empty, Dependency::Missed, name));
    // Of several who found nothing and wrote, each lost the others' updates, which is told elsewhere.
    if let [one] = wrote[..] {
        writers().for_each(|writer| graph.add(one.by, writer, Dependency::Missed, name));
    }
}

/// For each value, `None` for none yet, who replaced it.
type Next = HashMap<Option<i64>, Vec<usize>>;

/// The order of values, if every transaction that was answered tells its revision.
fn by_revision(key: &Key<'_>, accesses: &Accesses<'_>) -> Option<Next> {
    let mut values = Vec::new();
    for (value, (writer, last)) in &key.writers {
        let writer_is = &accesses.transactions[*writer];
        match writer_is.revision {
            // Another value of its transaction stands for it.
            _ if !last => {}
            // Nothing is known of where it belongs; the others keep their order.
            0 if !writer_is.answered => {}
            0 => return None,
            revision => values.push((revision, *value, *writer)),
        }
    }
    values.sort_unstable();
    let mut before = None;
    let mut next = Next::new();
    for (_, value, writer) in values {
        next.insert(before, vec![writer]);
        before = Some(value);
    }
    Some(next)
}

/// What follows from transactions that read a value and then wrote one.
fn by_reads(name: &str, key: &Key<'_>, accesses: &Accesses<'_>, verdict: &mut Verdict) -> Next {
    let writers: HashMap<usize, i64> = key
        .writers
        .iter()
        .filter(|(_, (_, last))| *last)
        .map(|(value, (writer, _))| (*writer, *value))
        .collect();
    let mut next = Next::new();
    for Read { by: reader, outside, .. } in key.reads.iter().filter(|read| writers.contains_key(&read.by)) {
        let others = next.entry(outside.last().copied()).or_default();
        if let Some(other) = others.first() {
            let index = |transaction: &usize| accesses.transactions[*transaction].index;
            verdict.add(Kind::LostUpdate, [index(other), index(reader)], || {
                format!("both transactions read {:?} from {name:?} and overwrote it", outside.last())
            });
        }
        others.push(*reader);
    }
    next
}
