//! Single objects by name, each watched for as long as somebody uses it. A node may read only the ConfigMaps
//! and Secrets of its pods, so it cannot have an informer of all.
//!
//! Upstream: `pkg/kubelet/util/manager`.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::informer::Informer;
use crate::{Api, Client, Error, Object, ObjectKey, Selector};

/// Readers wait for the first list until this long after the watch was started.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// The watched objects of a kind.
pub struct ObjectCache<K> {
    client: Arc<dyn Client>,
    watched: Mutex<HashMap<ObjectKey, Weak<Watched<K>>>>,
}

type Subscribers = Arc<Mutex<Vec<Weak<Notify>>>>;

struct Watched<K> {
    key: ObjectKey,
    informer: Informer<K>,
    started: Instant,
    subscribers: Subscribers,
}

/// One object. Its watch ends with its last subscription.
#[derive(Clone)]
pub struct Subscription<K>(Arc<Watched<K>>);

impl<K: Object> ObjectCache<K> {
    /// A cache that watches nothing yet.
    pub fn new(client: Arc<dyn Client>) -> Self {
        ObjectCache { client, watched: Mutex::default() }
    }

    /// Watches an object; `changed` is notified whenever it appears, changes or goes.
    pub fn subscribe(&self, key: ObjectKey, changed: &Arc<Notify>) -> Subscription<K> {
        let mut all = self.watched.lock();
        all.retain(|_, watched| watched.strong_count() > 0);
        let watched = all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let watched = Arc::new(self.watch(key.clone()));
            all.insert(key, Arc::downgrade(&watched));
            watched
        });
        let mut subscribers = watched.subscribers.lock();
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        subscribers.push(Arc::downgrade(changed));
        drop(subscribers);
        Subscription(watched)
    }

    fn watch(&self, key: ObjectKey) -> Watched<K> {
        let subscribers = Subscribers::default();
        let notified = subscribers.clone();
        let api = Api::namespaced(&self.client, &key.namespace);
        let informer = Informer::start(api, Selector::name(&key.name), move |_| {
            notified.lock().iter().filter_map(Weak::upgrade).for_each(|changed| changed.notify_one());
        });
        Watched { key, informer, started: Instant::now(), subscribers }
    }
}

impl<K: Object> Subscription<K> {
    /// The object, or `None` where it does not exist. It fails only until it has been read once.
    pub async fn get(&self) -> Result<Option<Arc<K>>, Error> {
        let Watched { key, informer, started, .. } = &*self.0;
        informer.wait_for_sync(SYNC_TIMEOUT.saturating_sub(started.elapsed())).await?;
        Ok(informer.get(key))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::core::Secret;
    use crate::testing::FakeServer;

    #[tokio::test(start_paused = true)]
    async fn subscribers_share_a_watch_that_ends_with_the_last() {
        let (client, mut server) = FakeServer::start();
        let cache = ObjectCache::<Secret>::new(client);
        let (first, second) = (Arc::default(), Arc::default());
        let a = cache.subscribe(ObjectKey::new("ns", "s"), &first);
        let b = cache.subscribe(ObjectKey::new("ns", "s"), &second);
        server.request().await.list("1", []);
        assert!(a.get().await.unwrap().is_none());
        let watch = server.watch().await;
        second.notified().await;

        drop(a);
        let secret = json!({"metadata": {"namespace": "ns", "name": "s", "resourceVersion": "2"}});
        watch.send(&format!("{}\n", json!({"type": "ADDED", "object": secret})));
        second.notified().await;
        assert!(b.get().await.unwrap().is_some());
        drop(b);
        tokio::time::timeout(Duration::from_secs(1), watch.closed()).await.expect("the watch ends");
    }
}
