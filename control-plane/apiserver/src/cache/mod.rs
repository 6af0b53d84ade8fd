//! The watch cache: each resource's current objects and recent events in memory, fed by one storage watch and
//! shared by all clients.
//!
//! * [`Cache`]: the cache of one resource.
//! * [`Caches`]: all of them, each started on first use.
//! * [`CacheWatcher`]: a client's watch. If it falls behind the cache's history it reads the datastore's, so a slow
//!   client loses nothing until that is compacted.
//! * `indexed_watcher`, `node_index`: watches and lists of one node, at a cost that does not grow with the cluster.
//! * `indexer`: lookups by label, field or claim.
//! * `pending`: this server's own writes, whose events need no decoding.
//! * `freshness`: waits for the writes of all servers.
//! * `history`: the budget that all event histories share.
//! * `replay`: the datastore's history, decoded once for all watchers that are behind.
//! * `protobuf_events`: events that are encoded once for all watchers.
//! * `conversion`: between the versions of a custom resource.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/cacher`.

mod cache_watcher;
mod cacher;
mod capacity;
mod change;
mod conversion;
mod freshness;
mod history;
mod indexed_watcher;
mod indexer;
mod node_index;
mod pending;
mod protobuf_events;
mod replay;
#[cfg(test)]
mod tests;
mod watch_cache;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

pub use cache_watcher::{CacheWatcher, WatchBatch};
pub use change::Change;
pub(crate) use conversion::ConversionClient;
pub(crate) use indexed_watcher::IndexedWatcher;
pub(crate) use indexer::IndexBy;
pub(crate) use node_index::Lookup;
use watch_cache::State;

use crate::error::{Error, Result};
use crate::resource::Resource;
use crate::storage::{Storage, Stored};
use skiff_kube::recovery::supervise;

#[doc(hidden)]
pub use self::{CacheWatcher as Follower, WatchBatch as Followed};

/// How long a request waits for a cache to sync.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// Bounds on how long a consistent list waits for the cache to catch up. Within them, it waits about as long as
/// reading every object from storage would take.
const LAG: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(3));
const LAG_PER_OBJECT: Duration = Duration::from_micros(100);
/// Interval between progress requests, for datastores whose watches lag behind their reads.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);

/// The watch cache of one resource.
pub struct Cache {
    resource: Arc<Resource>,
    storage: Storage,
    protobuf_events: Mutex<protobuf_events::ProtobufEvents>,
    pending: Mutex<pending::PendingWrites>,
    caches: Weak<Shared>,
    state: Mutex<State>,
    /// What the watchers share that are behind its history.
    replay: Mutex<Weak<replay::Replay>>,
    /// The revision that the cache has reached; 0 until it has synced.
    revision: watch::Sender<i64>,
    /// Requests a progress notification from the storage watch.
    progress_requested: Notify,
    /// The resource is no longer served, or its CRD changed.
    terminated: AtomicBool,
    /// True once the server is shutting down, when the datastore closes every watch.
    stop: watch::Receiver<bool>,
}

impl Cache {
    /// The objects of a namespace (all if it is empty) and their revision.
    ///
    /// # Errors
    /// 504 if the cache does not sync in time.
    pub async fn objects(&self, namespace: &str) -> Result<(Vec<Arc<Stored>>, i64)> {
        self.wait_for_revision(1).await?;
        let state = self.state.lock();
        Ok((state.within(namespace), state.revision))
    }

    /// As [`Cache::objects`], at storage revision `wanted` or later. `None` on timeout or if an object is
    /// unreadable.
    pub(crate) async fn since(&self, wanted: i64, namespace: &str) -> Option<(Vec<Arc<Stored>>, i64)> {
        self.catch_up(wanted).await?;
        let state = self.state.lock();
        state.unreadable.is_empty().then(|| (state.within(namespace), state.revision))
    }

    /// Waits until the cache has reached any storage revision; `None` on timeout.
    async fn catch_up(&self, wanted: i64) -> Option<()> {
        if self.revision() >= wanted {
            return Some(());
        }
        let mut revision = self.revision.subscribe();
        let reached = async {
            loop {
                self.progress_requested.notify_one();
                let reached = revision.wait_for(|revision| *revision >= wanted);
                if tokio::time::timeout(PROGRESS_INTERVAL, reached).await.is_ok() {
                    return;
                }
            }
        };
        let count = u32::try_from(self.state.lock().objects.len()).unwrap_or(u32::MAX);
        let lag = LAG_PER_OBJECT.saturating_mul(count).clamp(LAG.0, LAG.1);
        tokio::time::timeout(lag, reached).await.ok()
    }

    /// The keys of the objects that cannot be read, in a namespace or in all.
    pub(crate) fn unreadable(&self, namespace: &str) -> Vec<String> {
        let is_within = |key: &&String| namespace.is_empty() || key.split('/').next() == Some(namespace);
        self.state.lock().unreadable.iter().filter(is_within).cloned().collect()
    }

    /// Gets an object once the cache has synced.
    ///
    /// # Errors
    /// As [`Cache::objects`].
    pub async fn get(&self, key: &str) -> Result<Option<Arc<Stored>>> {
        self.wait_for_revision(1).await?;
        Ok(self.state.lock().objects.get(key).cloned())
    }

    /// Gets an object without waiting for the cache to sync.
    #[must_use]
    pub fn known(&self, key: &str) -> Option<Arc<Stored>> {
        self.state.lock().objects.get(key).cloned()
    }

    /// Lists all objects without waiting for the cache to sync.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Stored>> {
        self.state.lock().objects.values().cloned().collect()
    }

    /// Lists a namespace (all if it is empty) without waiting for the cache to sync.
    #[must_use]
    pub fn within(&self, namespace: &str) -> Vec<Arc<Stored>> {
        self.state.lock().within(namespace)
    }

    /// Lists the objects whose controller ownerReference has this UID, without waiting for the cache to sync.
    #[must_use]
    pub fn controlled(&self, uid: &str) -> Vec<Arc<Stored>> {
        self.state.lock().controlled(uid)
    }

    /// Watches for changes after a revision.
    #[must_use]
    pub fn watch(self: &Arc<Self>, after: i64) -> CacheWatcher {
        CacheWatcher::new(self.clone(), after)
    }

    /// The revision that the cache has reached; 0 until it has synced.
    #[must_use]
    pub fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    /// Whether it has stopped, because its CRD changed or was deleted.
    pub(crate) fn is_terminated(&self) -> bool {
        self.terminated.load(Ordering::Acquire)
    }

    /// Waits until it has.
    pub(crate) async fn termination(&self) {
        let _ = self.revision.subscribe().wait_for(|_| self.is_terminated()).await;
    }

    /// Waits until the cache has reached a revision at which an object of this resource was written. Revision 1
    /// waits for the initial sync.
    ///
    /// # Errors
    /// 504 on timeout.
    pub async fn wait_for_revision(&self, wanted: i64) -> Result<()> {
        if self.revision() >= wanted {
            return Ok(());
        }
        let mut revision = self.revision.subscribe();
        let reached = tokio::time::timeout(SYNC_TIMEOUT, revision.wait_for(|revision| *revision >= wanted));
        match reached.await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::new(
                504,
                "Timeout",
                "timed out waiting for the watch cache to sync with the datastore",
            )
            .retry_after(1)),
        }
    }
}

/// The running watch caches.
#[derive(Clone)]
pub struct Caches(Arc<Shared>);

struct Shared {
    storage: Storage,
    /// Calls conversion webhooks.
    conversion: Arc<dyn ConversionClient>,
    caches: Mutex<HashMap<String, (Arc<Cache>, AbortHandle)>>,
    /// Some cache has seen an unreadable object.
    met_unreadable: AtomicBool,
    /// The bytes that the histories have gained since they were last measured.
    history_growth: AtomicUsize,
    /// Held while they are trimmed: two at once would each evict the whole excess.
    trimming: Mutex<()>,
    stop: watch::Receiver<bool>,
}

impl Caches {
    /// Starts with no caches.
    #[must_use]
    pub(crate) fn new(
        storage: Storage,
        conversion: Arc<dyn ConversionClient>,
        stop: watch::Receiver<bool>,
    ) -> Caches {
        Caches(Arc::new(Shared {
            storage,
            conversion,
            caches: Mutex::default(),
            met_unreadable: AtomicBool::new(false),
            history_growth: AtomicUsize::new(0),
            trimming: Mutex::default(),
            stop,
        }))
    }

    /// The cache of a resource, started on first use. Each group and version has its own, even if they share a
    /// storage prefix, since their selectable fields may differ.
    ///
    /// # Errors
    /// 405 if the resource is not persisted.
    pub fn of(&self, resource: &Arc<Resource>) -> Result<Arc<Cache>> {
        if resource.storage.is_none() {
            return Err(Error::method_not_allowed());
        }
        let key = name(resource);
        let mut running = self.0.caches.lock();
        // A request in flight may have started a cache, which prunes by its schema, after its CRD changed.
        if resource.custom.is_some()
            && !resource.is_replaced()
            && let Entry::Occupied(entry) = running.entry(key.clone())
            && entry.get().0.resource.is_replaced()
        {
            terminate(entry.remove());
        }
        let (cache, _) = running.entry(key).or_insert_with(|| {
            let cache = Arc::new(Cache {
                resource: resource.clone(),
                storage: self.0.storage.clone(),
                protobuf_events: Mutex::default(),
                pending: Mutex::default(),
                caches: Arc::downgrade(&self.0),
                state: Mutex::default(),
                revision: watch::Sender::new(0),
                progress_requested: Notify::new(),
                replay: Mutex::default(),
                terminated: AtomicBool::new(false),
                stop: self.0.stop.clone(),
            });
            let task = {
                let cache = cache.clone();
                tokio::spawn(supervise("watch cache", move || cacher::run(cache.clone())))
            };
            (cache, task.abort_handle())
        });
        Ok(cache.clone())
    }
}

fn terminate((cache, task): (Arc<Cache>, AbortHandle)) {
    task.abort();
    cache.terminated.store(true, Ordering::Release);
    // Wakes the watchers, which then see `terminated`.
    cache.state.lock().wake_parked();
    cache.revision.send_modify(|_| {});
}

fn name(resource: &Resource) -> String {
    [&*resource.group, &*resource.version, &*resource.plural].join("/")
}

impl Caches {
    /// The cache of a resource, if it is running and has synced.
    pub(crate) fn filled(&self, resource: &Resource) -> Option<Arc<Cache>> {
        let key = name(resource);
        let running = self.0.caches.lock();
        running
            .get(&key)
            .map(|(cache, _)| cache.clone())
            .filter(|cache| cache.revision() > 0 && !cache.resource.is_replaced())
    }

    /// Whether [`Caches::find_unreadable`] can find anything; it takes no lock.
    pub(crate) fn has_unreadable(&self) -> bool {
        self.0.met_unreadable.load(Ordering::Acquire)
    }

    /// The resource and key of the first unreadable object that `wanted` accepts.
    pub(crate) fn find_unreadable(
        &self,
        wanted: impl Fn(&Resource, &str) -> bool,
    ) -> Option<(String, String)> {
        self.0.caches.lock().values().find_map(|(cache, _)| {
            let key = cache.state.lock().unreadable.iter().find(|key| wanted(&cache.resource, key))?.clone();
            Some((cache.resource.qualified(), key))
        })
    }

    /// The number of cached objects, by resource.
    pub(crate) fn counts(&self) -> Vec<(String, usize)> {
        let running = self.0.caches.lock();
        running
            .values()
            .map(|(cache, _)| (cache.resource.qualified(), cache.state.lock().objects.len()))
            .collect()
    }

    /// Waits until the resource's cache, if it is running, is empty.
    pub(crate) async fn drained(&self, resource: &Resource) {
        let Some(cache) = self.0.caches.lock().get(&name(resource)).map(|(cache, _)| cache.clone()) else {
            return;
        };
        let mut revision = cache.revision.subscribe();
        let empty = revision.wait_for(|_| cache.state.lock().objects.is_empty());
        let _ = tokio::time::timeout(SYNC_TIMEOUT, empty).await;
    }

    /// Stops the cache of a resource that is no longer served, or whose CRD changed.
    pub(crate) fn forget(&self, resource: &Resource) {
        if let Some(custom) = &resource.custom {
            custom.replaced.store(true, Ordering::Release);
        }
        if let Some(running) = self.0.caches.lock().remove(&name(resource)) {
            terminate(running);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        for (_, task) in self.caches.lock().values() {
            task.abort();
        }
    }
}

// Former names.
impl Cache {
    #[doc(hidden)]
    #[must_use]
    pub fn follow(self: &Arc<Self>, after: i64) -> CacheWatcher {
        self.watch(after)
    }

    #[doc(hidden)]
    pub async fn reaches(&self, wanted: i64) -> Result<()> {
        self.wait_for_revision(wanted).await
    }
}
