//! Which transactions depend on each other by the lists they appended to.

use std::collections::HashSet;

use super::access::{Accesses, Key, Read};
use super::graph::{Dependency, Graph};
use crate::check::{Kind, Verdict};

impl Read<'_> {
    /// The list as the transaction left it.
    fn left(&self) -> impl Iterator<Item = &i64> {
        self.outside.iter().chain(&self.own)
    }
}

/// Adds the edges of all lists.
pub(super) fn depend<'h>(accesses: &Accesses<'h>, graph: &mut Graph<'h>, verdict: &mut Verdict) {
    for (name, key) in accesses.keys.iter().filter(|(_, key)| !key.register) {
        let longest = key.reads.iter().max_by_key(|read| read.outside.len() + read.own.len());
        let Some(longest) = longest else { continue };
        let list: Vec<i64> = longest.left().copied().collect();
        let index = |read: &Read<'_>| accesses.transactions[read.by].index;
        let mut elements = HashSet::new();
        if let Some(twice) = list.iter().find(|element| !elements.insert(**element)) {
            verdict.add(Kind::DuplicateElement, [index(longest)], || {
                format!("{name:?} contains {twice} twice: {list:?}")
            });
            continue;
        }
        for read in &key.reads {
            if read.left().zip(&list).all(|(one, other)| one == other) {
                continue;
            }
            // Who saw a beginning and went on in another way did not see who went on before him.
            let kind =
                if list.starts_with(read.outside) { Kind::LostUpdate } else { Kind::IncompatibleOrder };
            verdict.add(kind, [index(read), index(longest)], || {
                format!(
                    "{name:?} was read as {:?} by one transaction and as {list:?} by the other",
                    read.left().collect::<Vec<_>>()
                )
            });
        }
        order(name, key, &list, accesses, graph);
    }
}

/// Adds the edges of one list whose elements are known in order.
fn order<'h>(name: &'h str, key: &Key<'h>, list: &[i64], accesses: &Accesses<'h>, graph: &mut Graph<'h>) {
    let writer = |element: &i64| key.writers[element].0;
    for pair in list.windows(2) {
        graph.add(writer(&pair[0]), writer(&pair[1]), Dependency::Overwrote, name);
    }
    // What was appended and never read stands behind all that was. One node between those who
    // read the whole list and those who went on saves an edge for each pair of them.
    let behind = graph.node();
    for Read { by: reader, outside, .. } in key.reads.iter().filter(|read| list.starts_with(read.outside)) {
        if let Some(element) = outside.last() {
            graph.add(writer(element), *reader, Dependency::Read, name);
        }
        graph.add(*reader, list.get(outside.len()).map_or(behind, writer), Dependency::Missed, name);
    }
    if let Some(last) = list.last() {
        graph.add(writer(last), behind, Dependency::Overwrote, name);
    }
    let read: HashSet<i64> = list.iter().copied().collect();
    for (element, (writer, _)) in &key.writers {
        if !read.contains(element) && accesses.transactions[*writer].done {
            graph.add(behind, *writer, Dependency::Overwrote, name);
        }
    }
}
