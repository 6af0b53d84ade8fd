//! The datastore's uncompacted history, read by a range and a watch, as every datastore serves them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use skiff_store::pb::etcdserverpb::RangeRequest;
use skiff_store::pb::mvccpb::KeyValue;
use skiff_store::pb::mvccpb::event::EventType;
use skiff_store::watch::{WatchItem, WatchSpec, Watcher};
use skiff_store::{NodeError, Store, StoreExt};

use crate::error::{Error, Result};
use crate::task::Task;

pub(crate) const SOURCE: &str = "the live history";
/// How often, and how many times, a silent watch is asked for its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLLS: u32 = 600;

/// Receives a version of a key, and whether it is a deletion.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&KeyValue, bool) -> Result<()>;

#[derive(Clone)]
pub(crate) struct Live {
    pub(crate) store: Arc<dyn Store>,
    /// The oldest and the newest readable revision.
    pub(crate) first: i64,
    pub(crate) last: i64,
}

impl Live {
    pub(crate) async fn open(store: Arc<dyn Store>) -> Result<Live> {
        let last = revision(store.as_ref()).await?;
        // An external etcd reveals its compact revision only to a watch.
        let first = match next(&mut watch(store.as_ref(), 1), last).await {
            WatchItem::Events { .. } => 1,
            WatchItem::Compacted { compact_revision } => compact_revision,
            WatchItem::Closed(error) => return Err(error.into()),
        };
        Ok(Live { store, first, last: last.max(first) })
    }

    /// Visits the keys with a prefix, as they were at a revision.
    pub(crate) fn range(&self, task: &Task, prefix: &str, revision: i64, visit: Visit<'_>) -> Result<()> {
        // No UTF-8 contains this byte.
        let range_end = [prefix.as_bytes(), &[0xff]].concat().into();
        let request =
            RangeRequest { key: prefix.to_owned().into(), range_end, revision, ..Default::default() };
        let mut pages = task.wait(self.store.read_stream(None, request))??;
        while let Some(page) = task.wait(pages.next())? {
            page?.kvs.iter().try_for_each(|kv| visit(kv, false))?;
            task.progress(SOURCE, 0, 0);
        }
        Ok(())
    }

    /// Visits the changes after revision `from`, at least up to `until`.
    pub(crate) fn events(&self, task: &Task, from: i64, until: i64, visit: Visit<'_>) -> Result<()> {
        let (mut watcher, mut reached) = (watch(self.store.as_ref(), from + 1), from);
        while reached < until {
            match task.wait(next(&mut watcher, until))? {
                WatchItem::Events { revision, events } => {
                    for event in events {
                        let deleted = event.r#type == EventType::Delete as i32;
                        event.kv.iter().try_for_each(|kv| visit(kv, deleted))?;
                    }
                    reached = revision;
                }
                WatchItem::Compacted { .. } => return Err(Error::Superseded),
                WatchItem::Closed(error) => return Err(error.into()),
            }
            task.progress(SOURCE, reached.abs_diff(from), until.abs_diff(from));
        }
        Ok(())
    }
}

/// The current revision, by a linearizable read.
pub(crate) async fn revision(store: &dyn Store) -> Result<i64> {
    let request = RangeRequest { key: "/registry/".into(), count_only: true, ..Default::default() };
    Ok(store.range(request).await?.header.map_or(1, |header| header.revision))
}

/// Watches all keys, so that the last revision has an event: older etcds do not report progress.
fn watch(store: &dyn Store, start_revision: i64) -> Watcher {
    let all = Bytes::from_static(&[0]);
    store.watch(WatchSpec { key: all.clone(), range_end: all, start_revision, ..WatchSpec::default() })
}

/// The next item; one without events if there are none up to `until`.
async fn next(watcher: &mut Watcher, until: i64) -> WatchItem {
    for _ in 0..MAX_POLLS {
        match tokio::time::timeout(POLL_INTERVAL, watcher.next()).await {
            Ok(Some(item)) => return item,
            Ok(None) => break,
            Err(_) => {}
        }
        if watcher.progress() >= Some(until) {
            return WatchItem::Events { revision: until, events: Vec::new() };
        }
    }
    WatchItem::Closed(NodeError::Timeout.into())
}
