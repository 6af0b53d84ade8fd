//! A client's watch over a resource.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use skiff_store::pb::mvccpb::Event;
use skiff_store::watch::WatchItem;
use tokio::sync::watch;

use super::{Cache, Change, cacher};
use crate::error::{Error, Result};
use crate::storage::Watch;

/// Changes that are handed over at once, about.
const BATCH: usize = 256;

/// What a follower learns.
#[derive(Debug)]
pub struct WatchBatch {
    /// The changes, in order; none where only time has passed.
    pub changes: Vec<Arc<Change>>,
    /// Everything up to here was handed over.
    pub revision: i64,
}

/// Follows the changes of a resource. It keeps a position and no changes.
pub struct CacheWatcher {
    cache: Arc<Cache>,
    /// Everything up to here was handed over.
    seen: i64,
    revision: watch::Receiver<i64>,
    /// The store's history, for as long as the cache does not reach back so far.
    history: Option<Watch>,
    /// What has come of it and was not handed over: whoever waits may give up in the middle.
    unread: Option<(i64, Vec<Event>)>,
}

impl CacheWatcher {
    pub(super) fn new(cache: Arc<Cache>, after: i64) -> CacheWatcher {
        let revision = cache.revision.subscribe();
        CacheWatcher { cache, seen: after, revision, history: None, unread: None }
    }

    /// Asks the cache how far it is; [`CacheWatcher::next`] answers where that is further than
    /// before.
    pub fn request_progress(&self) {
        self.cache.progress_requested.notify_one();
    }

    /// Waits for what comes next. May be dropped while it waits, without loss.
    ///
    /// # Errors
    /// 410: the store has forgotten what comes next. The store's.
    pub async fn next(&mut self) -> Result<WatchBatch> {
        loop {
            if let Some(batch) = self.next_from_cache() {
                self.seen = batch.revision;
                (self.history, self.unread) = (None, None);
                return Ok(batch);
            }
            if self.cache.terminated.load(Ordering::Acquire) {
                return Err(Error::expired("the resource is not served any more, or is another one now"));
            }
            if self.is_behind() {
                return self.read_history().await;
            }
            // The sender lives in the cache, which lives in this follower.
            let _ = self.revision.changed().await;
        }
    }

    /// The cache was not filled yet, or has forgotten what comes next.
    fn is_behind(&self) -> bool {
        let state = self.cache.state.lock();
        state.revision > 0 && self.seen < state.oldest
    }

    /// What the cache knows and the client does not.
    fn next_from_cache(&mut self) -> Option<WatchBatch> {
        self.revision.mark_unchanged();
        let state = self.cache.state.lock();
        if self.seen < state.oldest || self.seen >= state.revision {
            return None;
        }
        let (changes, revision) = state.after(self.seen, BATCH);
        Some(WatchBatch { changes, revision })
    }

    async fn read_history(&mut self) -> Result<WatchBatch> {
        if self.unread.is_none() {
            self.unread = Some(self.wait_for_history().await?);
        }
        let Some((revision, events)) = &mut self.unread else {
            return Err(Error::internal("a watch has ended"));
        };
        self.cache.convert(cacher::pairs(events)).await?;
        let (revision, seen) = (*revision, self.seen);
        let changes = events.iter().map(|event| {
            let is_new = event.kv.as_ref().is_some_and(|kv| kv.version == 1);
            if event.prev_kv.is_none() && !is_new {
                return Err(Error::expired(format!("too old resource version: {seen}")));
            }
            Ok(Arc::new(Change::read(&self.cache.resource, event, None).0))
        });
        let mut changes = changes.collect::<Result<Vec<_>>>()?;
        changes.retain(|change| !change.is_empty());
        (self.seen, self.unread) = (revision, None);
        Ok(WatchBatch { changes, revision })
    }

    async fn wait_for_history(&mut self) -> Result<(i64, Vec<Event>)> {
        let (cache, seen) = (&self.cache, self.seen);
        let watcher =
            self.history.get_or_insert_with(|| cache.storage.watch(cacher::spec(cache, seen, true)));
        match watcher.next().await {
            Some(WatchItem::Events { revision, events }) => Ok((revision, events)),
            Some(WatchItem::Compacted { compact_revision }) => {
                Err(Error::expired(format!("too old resource version: {seen} ({compact_revision})")))
            }
            Some(WatchItem::Closed(error)) => Err(error.into()),
            None => Err(Error::internal("a watch has ended")),
        }
    }
}

// Former names.
impl CacheWatcher {
    #[doc(hidden)]
    pub fn ask(&self) {
        self.request_progress();
    }
}
