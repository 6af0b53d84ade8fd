//! One informer for several consumers, each of which takes the changes at its own pace.
//!
//! Upstream: `SharedInformer` of `client-go/tools/cache`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::informer::{Change, Informer};
use crate::{Api, Object, ObjectKey, Selector};

/// The newest state of each object that has changed; `None` for one that is gone.
pub type Changes<K> = BTreeMap<ObjectKey, Option<Arc<K>>>;

/// An informer that runs until its last clone and its last [`Subscription`] are dropped.
pub struct SharedInformer<K> {
    informer: Arc<Informer<K>>,
    subscribers: Arc<Mutex<Subscribers<K>>>,
}

struct Subscribers<K> {
    synced: bool,
    queues: Vec<Weak<Queue<K>>>,
}

struct Queue<K> {
    /// `None` while there is nothing to deliver.
    pending: Mutex<Option<Changes<K>>>,
    notify: Notify,
}

impl<K> Queue<K> {
    fn push(&self, changes: impl IntoIterator<Item = (ObjectKey, Option<Arc<K>>)>) {
        self.pending.lock().get_or_insert_default().extend(changes);
        self.notify.notify_one();
    }
}

impl<K> Clone for SharedInformer<K> {
    fn clone(&self) -> Self {
        SharedInformer { informer: self.informer.clone(), subscribers: self.subscribers.clone() }
    }
}

impl<K: Object> SharedInformer<K> {
    /// Starts it. `transform` drops from each object what no consumer reads.
    pub fn start(api: Api<K>, selector: Selector, transform: fn(&mut K)) -> Self {
        let subscribers = Arc::new(Mutex::new(Subscribers { synced: false, queues: Vec::new() }));
        let shared = subscribers.clone();
        let handler = move |change: Change<'_, K>| {
            let mut subscribers = shared.lock();
            let change = match change {
                Change::Applied(object) => Some((object.key(), Some(object.clone()))),
                Change::Deleted(object) => Some((object.key(), None)),
                Change::Synced if std::mem::replace(&mut subscribers.synced, true) => return,
                Change::Synced => None,
            };
            subscribers
                .queues
                .retain(|queue| queue.upgrade().inspect(|queue| queue.push(change.clone())).is_some());
        };
        let informer = Arc::new(Informer::with_transform(api, selector, transform, handler));
        SharedInformer { informer, subscribers }
    }

    /// A new consumer.
    pub fn subscribe(&self) -> Subscription<K> {
        let queue = Arc::new(Queue { pending: Mutex::new(None), notify: Notify::new() });
        let mut subscribers = self.subscribers.lock();
        queue.push(self.informer.list().into_iter().map(|object| (object.key(), Some(object))));
        subscribers.queues.push(Arc::downgrade(&queue));
        Subscription { informer: self.clone(), queue }
    }

    /// Whether it has had a whole list.
    pub fn has_synced(&self) -> bool {
        self.subscribers.lock().synced
    }

    /// One object.
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.informer.get(key)
    }

    /// All objects, by namespace and name.
    pub fn list(&self) -> Vec<Arc<K>> {
        self.informer.list()
    }
}

/// A consumer of a [`SharedInformer`]. Changes of an object coalesce, so it holds one entry for each at most.
pub struct Subscription<K> {
    informer: SharedInformer<K>,
    queue: Arc<Queue<K>>,
}

impl<K: Object> Subscription<K> {
    /// Waits for changes. The first answer comes after the first whole list and has every object, even if
    /// there is none. Cancel safe.
    pub async fn changes(&mut self) -> Changes<K> {
        loop {
            if let Some(changes) = self.try_changes() {
                return changes;
            }
            self.queue.notify.notified().await;
        }
    }

    /// What [`Subscription::changes`] would answer without waiting.
    pub fn try_changes(&mut self) -> Option<Changes<K>> {
        self.informer.has_synced().then(|| self.queue.pending.lock().take()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::core::ConfigMap;
    use crate::testing::FakeServer;

    fn map(name: &str, version: &str) -> Value {
        json!({"metadata": {"name": name, "uid": name, "resourceVersion": version}, "data": {"a": "b"}})
    }

    fn versions(changes: &Changes<ConfigMap>) -> Vec<Option<&str>> {
        changes.values().map(|object| object.as_ref()?.metadata.resource_version.as_deref()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn each_consumer_gets_a_whole_list_and_then_coalesced_changes() {
        let (client, mut server) = FakeServer::start();
        let informer =
            SharedInformer::<ConfigMap>::start(Api::all(&client), Selector::default(), |map| map.data = None);
        let mut early = informer.subscribe();
        let list = server.request().await;
        assert!(early.try_changes().is_none());
        list.list("2", [map("a", "1"), map("b", "2")]);
        assert_eq!(versions(&early.changes().await), [Some("1"), Some("2")]);
        assert!(informer.list().iter().all(|map| map.data.is_none()));

        let watch = server.watch().await;
        let events = [("MODIFIED", map("a", "3")), ("MODIFIED", map("a", "4")), ("DELETED", map("b", "5"))];
        watch.send(&events.map(|(kind, map)| format!("{}\n", json!({"type": kind, "object": map}))).concat());
        assert_eq!(versions(&early.changes().await), [Some("4"), None]);
        assert!(early.try_changes().is_none());
        assert_eq!(versions(&informer.subscribe().changes().await), [Some("4")]);
    }
}
