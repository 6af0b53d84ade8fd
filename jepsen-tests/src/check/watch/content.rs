//! What a watch delivered, against the changes as they were.

use std::collections::HashMap;

use crate::check::order::{Change, Order, Version};
use crate::check::watched::Watched;
use crate::check::{Kind, Verdict};
use crate::history::{Delete, Delivery, Event, History, KeyValue, Outcome, Request, Revision, within};

/// When which compactions began. What they gave up cannot be told any more as the pair before.
#[derive(Debug)]
pub(super) struct Compactions(Vec<(u64, Revision)>);

impl Compactions {
    pub(super) fn of(history: &History) -> Self {
        let compactions = history.operations.iter().filter_map(|operation| match operation.request {
            Request::Compact(revision) if !matches!(operation.outcome, Outcome::Failed(_)) => {
                Some((operation.start, revision))
            }
            _ => None,
        });
        Self(compactions.collect())
    }

    /// Whether the state before `revision` may have been given up by `at`.
    fn took(&self, revision: Revision, at: u64) -> bool {
        self.0.iter().any(|(start, compacted)| *start <= at && *compacted >= revision)
    }
}

/// Judges whether all events came, and each as it was.
pub(super) fn check(
    watched: &Watched<'_>,
    order: &Order<'_>,
    compactions: &Compactions,
    verdict: &mut Verdict,
) {
    let mut came: HashMap<(Revision, &str), (&Event, &Delivery)> = HashMap::new();
    for delivery in watched.deliveries {
        came.extend(delivery.events.iter().map(|e| ((e.kv.mod_revision, &e.kv.key[..]), (e, delivery))));
    }
    let told = came.keys().map(|(revision, _)| *revision);
    let (first, last) = (told.clone().min().unwrap_or(Revision::MAX), told.max().unwrap_or(0));
    let until = watched.until();
    // Where it is not known where the watch began, it did so with its first event at the latest.
    let from = if watched.from > 0 { watched.from } else { first };
    let log = &order.log;
    let begin = log.partition_point(|change| change.revision < from);
    let end = log.partition_point(|change| change.revision <= until).max(begin);
    for change in &log[begin..end] {
        if !watched.wants(change.key, change.after.is_none()) || change.since + 1 < from {
            continue;
        }
        match came.remove(&(change.revision, change.key)) {
            Some((event, delivery)) => compare(watched, change, event, delivery, compactions, verdict),
            None => {
                let kind = match change.revision {
                    revision if revision < first && watched.request.start_revision > 0 => {
                        Kind::WatchResumable
                    }
                    revision if revision > last => Kind::WatchBookmarkable,
                    _ => Kind::WatchReliable,
                };
                verdict.add(kind, change.by.into_iter().chain([watched.index]), || {
                    format!(
                        "the event for {:?} at revision {} was never delivered, although the watch \
                         started at {from} and reached {until}",
                        change.key, change.revision
                    )
                });
            }
        }
    }
    // Events that were not asked for are judged elsewhere.
    let mut left: Vec<_> = came.into_keys().filter(|(revision, _)| *revision >= from).collect();
    left.sort_unstable();
    for (revision, key) in left {
        let unseen = |(at, delete): &(Revision, &Delete)| {
            *at == revision && within(key, &delete.key, &delete.range_end)
        };
        if order.unseen.iter().any(unseen) {
            continue;
        }
        if watched.wants(key, true) || watched.wants(key, false) {
            verdict.add(Kind::WatchContent, [watched.index], || {
                format!("an event reported {key:?} at revision {revision}, where it did not change")
            });
        }
    }
}

fn compare(
    watched: &Watched<'_>,
    change: &Change<'_>,
    event: &Event,
    delivery: &Delivery,
    compactions: &Compactions,
    verdict: &mut Verdict,
) {
    let (key, revision) = (change.key, change.revision);
    let operations = || change.by.into_iter().chain([watched.index]);
    let right = match change.after {
        Some(after) => !event.deleted && after.value == event.kv.value && after.lease == event.kv.lease,
        None => event.deleted,
    };
    if !right {
        verdict.add(Kind::WatchContent, operations(), || {
            let was = change.after.map_or("deleted".into(), |after| format!("set to {:?}", after.value));
            let told = if event.deleted { "deleted".into() } else { format!("set to {:?}", event.kv.value) };
            format!("{key:?} was {was} at revision {revision}, but the watch reported that it was {told}")
        });
        return;
    }
    if let Some(after) = change.after.filter(|after| !after.loose) {
        let created = event.kv.create_revision == event.kv.mod_revision;
        if created != change.before.is_none() {
            verdict.add(Kind::WatchIsCreate, operations(), || {
                let was = if created { "new" } else { "changed" };
                format!("{key:?} was incorrectly reported as {was} at revision {revision}")
            });
        } else if !after.is(&event.kv) {
            verdict.add(Kind::WatchContent, operations(), || {
                let kv = &event.kv;
                format!(
                    "{key:?} at revision {revision} has version {} and was created at {}, not {} and {}",
                    after.version, after.create, kv.version, kv.create_revision
                )
            });
        }
    }
    let shown = event.prev_kv.as_ref();
    let may_lack = !watched.request.prev_kv || compactions.took(revision, delivery.at);
    let sure = change.after.is_none_or(|after| !after.loose);
    let right = same(change.before, shown) || shown.is_none() && may_lack;
    if sure && !right {
        verdict.add(Kind::WatchPrevKv, operations(), || {
            let name = |value: Option<&str>| value.map_or("nothing".into(), |value| format!("{value:?}"));
            let (was, told) = (change.before.map(|version| version.value), shown.map(|kv| &kv.value[..]));
            format!("before revision {revision} {key:?} held {}, not {}", name(was), name(told))
        });
    }
}

fn same(version: Option<Version<'_>>, shown: Option<&KeyValue>) -> bool {
    match (version, shown) {
        (Some(version), Some(shown)) => version.is(shown),
        (None, None) => true,
        _ => false,
    }
}
