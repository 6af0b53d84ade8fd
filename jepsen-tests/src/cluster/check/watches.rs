//! Lists and watches agree.

use std::collections::BTreeMap;

use super::Verdict;
use crate::cluster::history::{Event, EventType, History, List, Object, Outcome, Watch};

/// Each watch has every acknowledged write once and in order, and its events lead to exactly what any server has
/// listed at any resourceVersion in between.
pub fn watches(history: &History) -> Verdict {
    let mut verdict = Verdict::new("lists and watches agree");
    let mut lists: Vec<&List> = history.lists.iter().collect();
    lists.sort_by_key(|list| list.revision);
    let mut comparisons = 0;
    for watch in &history.watches {
        let covered =
            lists.iter().filter(|list| (watch.list.revision..=watch.through).contains(&list.revision));
        let covered: Vec<&List> = covered.copied().collect();
        let first_event = watch.events.first().map_or(u64::MAX, |event| event.object.revision);
        comparisons += covered.iter().filter(|list| list.revision >= first_event).count();
        // One anomaly a watch: the later ones follow from it.
        let anomaly =
            disorder(watch).or_else(|| omission(watch, history)).or_else(|| divergence(watch, &covered));
        if let Some(anomaly) = anomaly {
            verdict
                .add(format!("the watch of {} from {} {anomaly}", watch.list.endpoint, watch.list.revision));
        }
    }
    let events: usize = history.watches.iter().map(|watch| watch.events.len()).sum();
    verdict.checked = format!("{events} events, {comparisons} comparisons with a list");
    verdict.require(comparisons > 0, "a list to compare a watch's events with");
    verdict
}

fn apply<'h>(state: &mut BTreeMap<&'h String, &'h Object>, event: &'h Event) -> Option<&'h Object> {
    match event.kind {
        EventType::Deleted => state.remove(&event.name),
        EventType::Added | EventType::Modified => state.insert(&event.name, &event.object),
    }
}

fn disorder(watch: &Watch) -> Option<String> {
    let (mut state, mut last) = (watch.list.objects.iter().collect(), watch.list.revision);
    for event in &watch.events {
        let revision = event.object.revision;
        if revision <= last {
            return Some(format!("got resourceVersion {revision} after {last}"));
        }
        if apply(&mut state, event).is_none() != (event.kind == EventType::Added) {
            return Some(format!("got the wrong type, {:?}, for {} at {revision}", event.kind, event.name));
        }
        last = revision;
    }
    None
}

/// The events must be in order.
fn omission(watch: &Watch, history: &History) -> Option<String> {
    history.writes.iter().enumerate().find_map(|(index, write)| {
        let Outcome::Acknowledged { revision: Some(revision), .. } = write.outcome else { return None };
        let event = watch.events.binary_search_by_key(&revision, |event| event.object.revision);
        let delivered = event.is_ok_and(|at| watch.events[at].object.elements.contains(&index));
        let due = watch.list.revision < revision && revision <= watch.through;
        (due && !delivered).then(|| format!("missed write {index} to {} at {revision}", write.name))
    })
}

/// The events and the lists must be in order.
fn divergence(watch: &Watch, lists: &[&List]) -> Option<String> {
    let (mut state, mut events) = (watch.list.objects.iter().collect(), watch.events.iter().peekable());
    lists.iter().find_map(|list| {
        while let Some(event) = events.next_if(|event| event.object.revision <= list.revision) {
            apply(&mut state, event);
        }
        let mut names = list.objects.keys().chain(state.keys().copied());
        let name = names.find(|name| state.get(name).copied() != list.objects.get(*name))?;
        Some(format!(
            "differs from the list of {} at {}: {name} is {:?}, but was listed as {:?}",
            list.endpoint,
            list.revision,
            state.get(name),
            list.objects.get(name)
        ))
    })
}
