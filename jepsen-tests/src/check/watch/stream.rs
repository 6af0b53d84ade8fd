//! What a watch delivered, by itself.

use std::collections::HashSet;

use crate::check::watched::Watched;
use crate::check::{Kind, Verdict};
use crate::history::Revision;

/// Judges the order in which events came, and whether they were asked for.
pub(super) fn check(watched: &Watched<'_>, verdict: &mut Verdict) {
    let mut newest: Revision = 0;
    let mut told_of: Revision = 0;
    // The events of the newest revision, and in which delivery they came.
    let mut keys: HashSet<&str> = HashSet::new();
    let mut delivered = 0;
    for (at, delivery) in watched.deliveries.iter().enumerate() {
        if delivery.events.is_empty() {
            told_of = told_of.max(delivery.revision);
        }
        for event in &delivery.events {
            let (key, revision) = (&event.kv.key, event.kv.mod_revision);
            let mut add = |kind, text: String| {
                verdict.add(kind, [watched.index], || {
                    format!("the event for {key:?} at revision {revision} {text}")
                });
            };
            if !watched.wants(key, event.deleted) || revision < watched.from {
                add(
                    Kind::WatchFilter,
                    format!("was not requested (the watch started at revision {})", watched.from),
                );
            }
            if revision <= told_of {
                add(
                    Kind::WatchBookmarkable,
                    format!("arrived after the watch had reported progress to revision {told_of}"),
                );
            }
            if revision < newest {
                add(Kind::WatchOrdered, format!("arrived after an event of revision {newest}"));
                continue;
            }
            if revision > newest {
                keys.clear();
                (newest, delivered) = (revision, at);
            }
            if !keys.insert(key) {
                add(Kind::WatchUnique, "was delivered twice".into());
            } else if delivered != at {
                add(Kind::WatchAtomic, "arrived separately from other events of its revision".into());
            }
        }
    }
}
