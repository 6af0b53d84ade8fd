//! The newest state of each resource in memory, and its latest changes: fed by one watch of the
//! store, shared by all clients that watch.
//!
//! * [`Cache`]: of one resource.
//! * [`Caches`]: those in use; one begins when somebody needs it first.
//! * `convert`: between the versions of resources that users define.
//! * [`CacheWatcher`]: a client's watch. Where it lags behind what is remembered, it reads the
//!   store's own history, so that a slow client loses nothing until that is compacted.

mod cache_watcher;
mod cacher;
mod change;
mod conversion;
#[cfg(test)]
mod tests;
mod watch_cache;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

pub use cache_watcher::{CacheWatcher, WatchBatch};
pub use change::Change;
pub(crate) use conversion::ConversionClient;
use watch_cache::State;

use crate::error::{Error, Result};
use crate::resource::Resource;
use crate::storage::{Storage, Stored};
use skiff_kube::recovery::supervise;

#[doc(hidden)]
pub use self::{CacheWatcher as Follower, WatchBatch as Followed};

/// How long a request waits for a cache that has only begun.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a list waits for a cache to be as new as the store: no longer than it would take to read each
/// object there, within these bounds.
const LAG: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(3));
const LAG_PER_OBJECT: Duration = Duration::from_micros(100);
/// How often a cache is asked how far it is, if the store tells its watches later than its readers.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);

/// The newest state of a resource.
pub struct Cache {
    resource: Arc<Resource>,
    storage: Storage,
    caches: Weak<Shared>,
    state: Mutex<State>,
    /// The revision up to which everything is known; 0 until it is filled.
    revision: watch::Sender<i64>,
    /// Somebody wants to know how far it is, without a change.
    progress_requested: Notify,
    /// The resource is not served any more, or is another one now.
    terminated: AtomicBool,
}

impl Cache {
    /// The objects of a namespace, or all where it has no name, and the revision they are of.
    ///
    /// # Errors
    /// 504: it could not be filled in time.
    pub async fn objects(&self, namespace: &str) -> Result<(Vec<Arc<Stored>>, i64)> {
        self.wait_for_revision(1).await?;
        let state = self.state.lock();
        Ok((state.within(namespace), state.revision))
    }

    /// The same, as it is at a revision of the store or a newer one, whatever was written there.
    /// Nothing where that takes too long, or where some object cannot be read.
    pub(crate) async fn since(&self, wanted: i64, namespace: &str) -> Option<(Vec<Arc<Stored>>, i64)> {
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
        tokio::time::timeout(lag, reached).await.ok()?;
        let state = self.state.lock();
        state.unreadable.is_empty().then(|| (state.within(namespace), state.revision))
    }

    /// The keys of the objects that cannot be read, in a namespace or in all.
    pub(crate) fn unreadable(&self, namespace: &str) -> Vec<String> {
        let is_within = |key: &&String| namespace.is_empty() || key.split('/').next() == Some(namespace);
        self.state.lock().unreadable.iter().filter(is_within).cloned().collect()
    }

    /// One object.
    ///
    /// # Errors
    /// As [`Cache::objects`].
    pub async fn get(&self, key: &str) -> Result<Option<Arc<Stored>>> {
        self.wait_for_revision(1).await?;
        Ok(self.state.lock().objects.get(key).cloned())
    }

    /// One object, as far as that is known now.
    #[must_use]
    pub fn known(&self, key: &str) -> Option<Arc<Stored>> {
        self.state.lock().objects.get(key).cloned()
    }

    /// All objects, as far as they are known now.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Stored>> {
        self.state.lock().objects.values().cloned().collect()
    }

    /// The objects of a namespace, or all where it has no name, as far as they are known now.
    #[must_use]
    pub fn within(&self, namespace: &str) -> Vec<Arc<Stored>> {
        self.state.lock().within(namespace)
    }

    /// The objects that the one with this id looks after, as far as they are known now.
    #[must_use]
    pub fn controlled(&self, uid: &str) -> Vec<Arc<Stored>> {
        self.state.lock().controlled(uid)
    }

    /// Follows the changes after a revision.
    #[must_use]
    pub fn watch(self: &Arc<Self>, after: i64) -> CacheWatcher {
        CacheWatcher::new(self.clone(), after)
    }

    /// The revision up to which everything is known; 0 until it is filled.
    #[must_use]
    pub fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    /// Waits until everything up to a revision is known, at which an object of the resource was
    /// written.
    ///
    /// # Errors
    /// 504: that takes too long.
    pub async fn wait_for_revision(&self, wanted: i64) -> Result<()> {
        let mut revision = self.revision.subscribe();
        let reached = tokio::time::timeout(SYNC_TIMEOUT, revision.wait_for(|revision| *revision >= wanted));
        match reached.await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::new(504, "Timeout", "the datastore did not answer in time").retry_after(1)),
        }
    }
}

/// The caches in use.
#[derive(Clone)]
pub struct Caches(Arc<Shared>);

struct Shared {
    storage: Storage,
    /// Asks who converts objects.
    conversion: Arc<dyn ConversionClient>,
    caches: Mutex<HashMap<String, (Arc<Cache>, AbortHandle)>>,
    /// Some cache has met an object that cannot be read.
    met_unreadable: AtomicBool,
}

impl Caches {
    /// None yet.
    #[must_use]
    pub(crate) fn new(storage: Storage, conversion: Arc<dyn ConversionClient>) -> Caches {
        Caches(Arc::new(Shared {
            storage,
            conversion,
            caches: Mutex::default(),
            met_unreadable: AtomicBool::new(false),
        }))
    }

    /// That of a resource; it begins to fill if nobody has asked for it before. Resources that
    /// are kept in one place share it only if selectors know the same fields of them.
    ///
    /// # Errors
    /// 405: nothing is kept of the resource.
    pub fn of(&self, resource: &Arc<Resource>) -> Result<Arc<Cache>> {
        if resource.storage.is_none() {
            return Err(Error::method_not_allowed());
        }
        let mut running = self.0.caches.lock();
        let (cache, _) = running.entry(name(resource)).or_insert_with(|| {
            let cache = Arc::new(Cache {
                resource: resource.clone(),
                storage: self.0.storage.clone(),
                caches: Arc::downgrade(&self.0),
                state: Mutex::default(),
                revision: watch::Sender::new(0),
                progress_requested: Notify::new(),
                terminated: AtomicBool::new(false),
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

fn name(resource: &Resource) -> String {
    format!("{}/{}", resource.api_version(), resource.plural)
}

impl Caches {
    /// That of a resource, if somebody has needed it before and it is filled.
    pub(crate) fn filled(&self, resource: &Resource) -> Option<Arc<Cache>> {
        let running = self.0.caches.lock();
        running.get(&name(resource)).map(|(cache, _)| cache.clone()).filter(|cache| cache.revision() > 0)
    }

    /// Whether [`Caches::find_unreadable`] can find anything; it takes no lock.
    pub(crate) fn has_unreadable(&self) -> bool {
        self.0.met_unreadable.load(Ordering::Acquire)
    }

    /// The resource and the key of an object that cannot be read, and is wanted.
    pub(crate) fn find_unreadable(
        &self,
        wanted: impl Fn(&Resource, &str) -> bool,
    ) -> Option<(String, String)> {
        self.0.caches.lock().values().find_map(|(cache, _)| {
            let key = cache.state.lock().unreadable.iter().find(|key| wanted(&cache.resource, key))?.clone();
            Some((cache.resource.qualified(), key))
        })
    }

    /// How many objects there are, by resource, as far as that is known now.
    pub(crate) fn counts(&self) -> Vec<(String, usize)> {
        let running = self.0.caches.lock();
        running
            .values()
            .map(|(cache, _)| (cache.resource.qualified(), cache.state.lock().objects.len()))
            .collect()
    }

    /// Waits until the cache of a resource knows that all its objects are gone, if there is one.
    pub(crate) async fn drained(&self, resource: &Resource) {
        let Some(cache) = self.0.caches.lock().get(&name(resource)).map(|(cache, _)| cache.clone()) else {
            return;
        };
        let mut revision = cache.revision.subscribe();
        let empty = revision.wait_for(|_| cache.state.lock().objects.is_empty());
        let _ = tokio::time::timeout(SYNC_TIMEOUT, empty).await;
    }

    /// Forgets the cache of a resource that is not served any more, or is another one now.
    pub(crate) fn forget(&self, resource: &Resource) {
        if let Some((cache, task)) = self.0.caches.lock().remove(&name(resource)) {
            task.abort();
            cache.terminated.store(true, Ordering::Release);
            // Whoever waits for a change looks again.
            cache.revision.send_modify(|_| {});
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
