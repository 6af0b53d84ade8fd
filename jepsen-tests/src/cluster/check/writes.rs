//! No acknowledged write is lost.

use std::collections::{BTreeSet, HashMap};

use super::Verdict;
use crate::cluster::history::{History, List, Outcome, Time, Verb, Write, seconds};

/// Every consistent list has the writes that were acknowledged before it began, and no list has a write that was
/// rejected or not sent yet.
pub fn writes(history: &History) -> Verdict {
    let mut verdict = Verdict::new("no acknowledged write is lost");
    let lists = || history.lists.iter().chain(history.watches.iter().map(|watch| &watch.list));
    let mut deletions: HashMap<&str, Time> = HashMap::new();
    for write in history.writes.iter().filter(|w| w.verb == Verb::Delete && w.outcome != Outcome::Rejected) {
        deletions.entry(&write.name).or_insert(write.start);
    }

    let (mut acknowledged, mut unread, mut revisions) = (0, 0, HashMap::new());
    for (index, write) in history.writes.iter().enumerate() {
        let Outcome::Acknowledged { at, revision } = write.outcome else { continue };
        acknowledged += 1;
        if let Some(revision) = revision
            && let Some(other) = revisions.insert(revision, index)
        {
            verdict.add(format!("writes {other} and {index} both have resourceVersion {revision}"));
        }
        let is_in = |list: &List| match (write.verb, list.objects.get(&write.name)) {
            (Verb::Delete, object) => object.is_none(),
            (_, Some(object)) => object.elements.contains(&index),
            (_, None) => deletions.get(write.name.as_str()).is_some_and(|sent| *sent < list.end),
        };
        let mut later = lists().filter(|list| list.consistent && list.start > at).peekable();
        unread += usize::from(later.peek().is_none());
        if let Some(list) = later.find(|list| !is_in(list) || Some(list.revision) < revision) {
            verdict.add(format!(
                "write {index} ({:?} {}), acknowledged by {} at {:.2} s, is missing from the list of {} at {:.2} s",
                write.verb,
                write.name,
                write.endpoint,
                seconds(at),
                list.endpoint,
                seconds(list.start),
            ));
        }
    }

    let mut phantoms = BTreeSet::new();
    for list in lists() {
        for (name, object) in &list.objects {
            let explains =
                |w: &Write| w.name == *name && w.start < list.end && w.outcome != Outcome::Rejected;
            let unexplained =
                object.elements.iter().filter(|at| !history.writes.get(**at).is_some_and(explains));
            phantoms.extend(unexplained.map(|index| (index, name)));
        }
    }
    for (index, name) in phantoms {
        verdict.add(format!("{name} was listed with write {index}, which was rejected or not sent"));
    }

    verdict.checked = format!("{acknowledged} acknowledged writes, {} lists", lists().count());
    verdict.require(acknowledged > 0, "an acknowledged write");
    verdict.require(unread == 0, "a consistent list after the last write");
    verdict
}
