//! One client's watch on a watch cache.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/cacher/cache_watcher.go`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use skiff_store_api::pb::mvccpb::Event;
use skiff_store_api::watch::WatchItem;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::replay::Replay;
use super::{Cache, Change, cacher};
use crate::error::{Error, Result};
use crate::storage::Watch;

/// Approximate maximum of changes in one batch.
const BATCH: usize = 256;

/// A batch of watch events.
#[derive(Debug)]
pub struct WatchBatch {
    /// The changes, in order; empty for a progress notification.
    pub changes: Vec<Arc<Change>>,
    /// All changes up to this revision have been delivered.
    pub revision: i64,
}

/// One client's watch on a [`Cache`]. It holds a position, not a buffer of events.
pub struct CacheWatcher {
    cache: Arc<Cache>,
    /// All changes up to this revision have been delivered.
    seen: i64,
    revision: watch::Receiver<i64>,
    /// A direct watch on storage, while the position is older than the cache's history.
    history: Option<Watch>,
    /// Events received from it but not yet delivered, which keeps `next` cancel-safe.
    unread: Option<(i64, Vec<Event>)>,
    /// The task that has taken those events, if any.
    decoding: Option<JoinSet<Result<WatchBatch>>>,
    replay: Option<Arc<Replay>>,
}

impl CacheWatcher {
    pub(super) fn new(cache: Arc<Cache>, after: i64) -> CacheWatcher {
        let revision = cache.revision.subscribe();
        CacheWatcher {
            cache,
            seen: after,
            revision,
            history: None,
            unread: None,
            decoding: None,
            replay: None,
        }
    }

    /// Requests a progress notification; [`CacheWatcher::next`] returns one if the revision has advanced.
    pub fn request_progress(&self) {
        self.cache.progress_requested.notify_one();
    }

    /// Waits for the next batch. Cancel-safe.
    ///
    /// # Errors
    /// 410 if the next revision is compacted; storage errors.
    pub async fn next(&mut self) -> Result<WatchBatch> {
        loop {
            if let Some(batch) = self.next_from_cache() {
                self.seen = batch.revision;
                self.leave_history();
                return Ok(batch);
            }
            if self.cache.terminated.load(Ordering::Acquire) {
                return Err(Error::expired("the resource is no longer served, or its definition changed"));
            }
            if self.is_behind() {
                return self.read_history().await;
            }
            self.leave_history();
            // The sender lives in the cache, which this watcher keeps alive.
            let _ = self.revision.changed().await;
        }
    }

    /// Whether the position is older than the cache's history.
    fn is_behind(&self) -> bool {
        let state = self.cache.state.lock();
        state.revision > 0 && self.seen < state.oldest
    }

    /// The next batch from the cache's history, if there is one.
    fn next_from_cache(&mut self) -> Option<WatchBatch> {
        self.revision.mark_unchanged();
        let state = self.cache.state.lock();
        if self.seen < state.oldest || self.seen >= state.revision {
            return None;
        }
        let (changes, revision) = state.after(self.seen, BATCH);
        Some(WatchBatch { changes, revision })
    }

    fn leave_history(&mut self) {
        (self.history, self.unread, self.decoding, self.replay) = (None, None, None, None);
    }

    async fn read_history(&mut self) -> Result<WatchBatch> {
        loop {
            if let Some(decoded) = self.decoding.get_or_insert_default().join_next().await {
                let batch = decoded.map_err(Error::internal).and_then(|batch| batch);
                match &batch {
                    Ok(batch) => self.seen = batch.revision,
                    // Another call must not skip the lost events.
                    Err(_) => self.leave_history(),
                }
                return batch;
            }
            self.start_decoding().await?;
        }
    }

    async fn start_decoding(&mut self) -> Result<()> {
        if self.unread.is_none() {
            self.unread = Some(self.wait_for_history().await?);
        }
        let Some((revision, events)) = &mut self.unread else {
            return Err(Error::internal("the storage watch was closed"));
        };
        self.cache.convert(cacher::pairs(events)).await?;
        let is_new = |event: &Event| event.kv.as_ref().is_some_and(|kv| kv.version == 1);
        if events.iter().any(|event| event.prev_kv.is_none() && !is_new(event)) {
            return Err(Error::expired(format!("too old resource version: {}", self.seen)));
        }
        let (revision, events) = (*revision, std::mem::take(events));
        self.unread = None;
        let changes = self.join_replay().decode(self.cache.resource.clone(), events);
        let batch = async move { changes.await.map(|changes| WatchBatch { changes, revision }) };
        self.decoding.get_or_insert_default().spawn(batch);
        Ok(())
    }

    fn join_replay(&mut self) -> Arc<Replay> {
        let mut shared = self.cache.replay.lock();
        let replay = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&replay);
        self.replay.insert(replay).clone()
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
            None => Err(Error::internal("the storage watch was closed")),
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
