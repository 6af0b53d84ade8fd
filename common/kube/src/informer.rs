//! A local copy of some objects, kept current by list and watch.
//!
//! Upstream: `client-go/tools/cache` (reflector, store and informer).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use parking_lot::RwLock;
use rand::RngExt;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::raw::decode_unmanaged;
use crate::recovery::{Panicked, recover, recover_sync};
use crate::{Api, Backoff, Error, Object, ObjectKey, Selector, Task, checkpoint};

/// The first retry is quick: the node authorizer may learn of a pod a moment after its node.
const RETRY: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));
/// A watch is asked to last between this many seconds and twice as many.
const WATCH_SECONDS: u64 = 300;
/// A watch that lasted this long was healthy.
const HEALTHY: Duration = Duration::from_secs(1);
/// The largest event.
const MAX_EVENT: usize = 32 << 20;

/// What an informer tells its handler, after its store has changed.
#[derive(Debug)]
pub enum Change<'a, K> {
    /// The object was added or updated.
    Applied(&'a Arc<K>),
    /// The object is gone; this is the last that is known of it. Its name may return with another UID.
    Deleted(&'a Arc<K>),
    /// The store holds a whole list.
    Synced,
}

/// Some objects of a kind, without their `managedFields`. It runs until it is dropped.
pub struct Informer<K> {
    store: Arc<Store<K>>,
    _reflector: Task,
}

struct Store<K> {
    objects: RwLock<BTreeMap<ObjectKey, Arc<K>>>,
    /// `Ok` from the first whole list on; before, why there is none.
    synced: watch::Sender<Result<(), Error>>,
    has_live_list: AtomicBool,
}

impl<K: Object> Informer<K> {
    /// Starts it. The handler must not block.
    pub fn start(
        api: Api<K>,
        selector: Selector,
        handler: impl FnMut(Change<'_, K>) + Send + 'static,
    ) -> Self {
        Self::with_transform(api, selector, |_| {}, handler)
    }

    /// Starts one that stores objects as `transform` leaves them, to save memory. Upstream: `SetTransform`.
    pub fn with_transform(
        api: Api<K>,
        selector: Selector,
        transform: fn(&mut K),
        handler: impl FnMut(Change<'_, K>) + Send + 'static,
    ) -> Self {
        let store = Arc::new(Store {
            objects: RwLock::default(),
            synced: watch::Sender::new(Err(Error::NotSynced)),
            has_live_list: AtomicBool::new(false),
        });
        let reflector = Reflector {
            api,
            selector,
            transform,
            store: store.clone(),
            handler: isolated(Box::new(handler)),
        };
        Informer { store, _reflector: Task::spawn(reflector.run()) }
    }

    /// Waits for the first whole list, for at most so long; the error is why there is none.
    pub async fn wait_for_sync(&self, limit: Duration) -> Result<(), Error> {
        let mut synced = self.store.synced.subscribe();
        let _ = timeout(limit, synced.wait_for(Result::is_ok)).await;
        self.store.synced.borrow().clone()
    }

    /// Whether it has had a whole list from an API server, and not only from a [`checkpoint`].
    pub fn has_live_list(&self) -> bool {
        self.store.has_live_list.load(Ordering::Acquire)
    }

    /// One object.
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.store.objects.read().get(key).cloned()
    }

    /// All objects, by namespace and name.
    pub fn list(&self) -> Vec<Arc<K>> {
        self.store.objects.read().values().cloned().collect()
    }
}

type Handler<K> = Box<dyn FnMut(Change<'_, K>) + Send>;

/// A change at which the handler panics is dropped, and those of other objects are still delivered.
fn isolated<K: Object>(mut handler: Handler<K>) -> Handler<K> {
    Box::new(move |change| {
        let handled = recover_sync(|| {
            handler(change);
            Ok(())
        });
        if let Err(Panicked) = handled {
            tracing::error!(kind = K::KIND, "an informer's handler panicked; event dropped");
        }
    })
}

struct Reflector<K> {
    api: Api<K>,
    selector: Selector,
    transform: fn(&mut K),
    store: Arc<Store<K>>,
    handler: Handler<K>,
}

#[derive(Deserialize)]
struct WatchEvent<'a> {
    #[serde(rename = "type")]
    kind: EventType,
    #[serde(borrow)]
    object: &'a RawValue,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "UPPERCASE")]
enum EventType {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

impl<K: Object> Reflector<K> {
    async fn run(mut self) {
        let mut backoff = RETRY;
        loop {
            let Err(error) = recover(self.list_and_watch(&mut backoff)).await;
            tracing::debug!(kind = K::KIND, selector = self.selector.fields, %error, "list or watch failed");
            self.store.synced.send_if_modified(|synced| {
                if synced.is_err() {
                    *synced = Err(error);
                }
                false
            });
            sleep(backoff.jittered()).await;
        }
    }

    /// Any break leads to a new list: after a restore the server's resourceVersions may have gone back.
    async fn list_and_watch(&mut self, backoff: &mut Backoff) -> Result<std::convert::Infallible, Error> {
        let list = self.api.list_with(&self.selector, decode_unmanaged::<K>).await?;
        let mut version = list.resource_version;
        self.replace(list.items, version != checkpoint::RESOURCE_VERSION);
        loop {
            let began = Instant::now();
            let ended = self.watch(&mut version).await;
            if began.elapsed() < HEALTHY {
                ended?;
                return Err(Error::Transport("the watch ended at once".to_owned()));
            }
            backoff.reset();
            ended?;
        }
    }

    async fn watch(&mut self, version: &mut String) -> Result<(), Error> {
        let seconds = rand::rng().random_range(WATCH_SECONDS..2 * WATCH_SECONDS);
        let deadline = Instant::now() + Duration::from_secs(seconds + 30);
        let mut pieces = self.api.watch(&self.selector, version, seconds).await?;
        let mut line = Vec::new();
        let overdue = |_| Error::Transport("the watch outlived its timeout".to_owned());
        while let Some(piece) = timeout_at(deadline, pieces.next()).await.map_err(overdue)? {
            for part in piece?.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > MAX_EVENT {
                    return Err(Error::Decode(format!("an event has more than {MAX_EVENT} bytes")));
                }
                if part.ends_with(b"\n") {
                    self.event(&std::mem::take(&mut line), version)?;
                }
            }
        }
        Ok(())
    }

    fn event(&mut self, line: &[u8], version: &mut String) -> Result<(), Error> {
        let WatchEvent { kind, object } = serde_json::from_slice(line)?;
        if kind == EventType::Error {
            return Err(Error::from_response(500, object.get().as_bytes()));
        }
        let object = decode_unmanaged::<K>(object.get().as_bytes())?;
        if let Some(newer) = &object.meta().resource_version {
            version.clone_from(newer);
        }
        match kind {
            EventType::Added | EventType::Modified => self.apply(object),
            EventType::Deleted => {
                self.store.objects.write().remove(&object.key());
                (self.handler)(Change::Deleted(&Arc::new(object)));
            }
            EventType::Bookmark | EventType::Error => {}
        }
        Ok(())
    }

    fn apply(&mut self, mut object: K) {
        (self.transform)(&mut object);
        let new = Arc::new(object);
        let old = self.store.objects.write().insert(new.key(), new.clone());
        match old {
            Some(old) if old.uid() != new.uid() => (self.handler)(Change::Deleted(&old)),
            Some(old) if old.meta().resource_version == new.meta().resource_version => return,
            _ => {}
        }
        (self.handler)(Change::Applied(&new));
    }

    fn replace(&mut self, items: Vec<K>, is_live: bool) {
        let mut gone = self.store.objects.read().clone();
        for item in &items {
            gone.remove(&item.key());
        }
        for (key, object) in gone {
            self.store.objects.write().remove(&key);
            (self.handler)(Change::Deleted(&object));
        }
        for item in items {
            self.apply(item);
        }
        self.store.has_live_list.fetch_or(is_live, Ordering::Release);
        let _ = self.store.synced.send_replace(Ok(()));
        (self.handler)(Change::Synced);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::sync::mpsc;

    use super::*;
    use crate::core::ConfigMap;
    use crate::testing::FakeServer;

    fn map(name: &str, uid: &str, version: &str) -> Value {
        json!({"metadata": {"name": name, "uid": uid, "resourceVersion": version}})
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_panics_at_one_object_gets_the_others() {
        let (client, mut server) = FakeServer::start();
        let (sender, mut names) = mpsc::unbounded_channel();
        let _informer = Informer::<ConfigMap>::start(Api::all(&client), Selector::default(), move |change| {
            if let Change::Applied(object) = change {
                assert_ne!(object.name(), "a");
                sender.send(object.name().to_owned()).unwrap();
            }
        });
        server.request().await.list("2", [map("a", "a1", "1"), map("b", "b1", "2")]);
        assert_eq!(timeout(HEALTHY, names.recv()).await.unwrap().unwrap(), "b");
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_after_a_break_reports_what_changed_meanwhile() {
        let (client, mut server) = FakeServer::start();
        let (sender, mut changes) = mpsc::unbounded_channel();
        let informer = Informer::<ConfigMap>::start(Api::all(&client), Selector::default(), move |change| {
            let _ = sender.send(match change {
                Change::Applied(object) => format!("+{}", object.uid()),
                Change::Deleted(object) => format!("-{}", object.uid()),
                Change::Synced => "synced".to_owned(),
            });
        });
        server.request().await.fail(403, "Forbidden");
        let retry = server.request().await;
        assert!(informer.wait_for_sync(Duration::from_secs(1)).await.unwrap_err().is_forbidden());
        retry.list("3", [map("a", "a1", "1"), map("b", "b1", "2"), map("c", "c1", "3")]);

        let watch = server.watch().await;
        assert!(watch.path.ends_with("resourceVersion=3"), "{}", watch.path);
        let event = format!("{}\n", json!({"type": "ADDED", "object": map("d", "d1", "4")}));
        watch.send(&event[..9]);
        watch.send(&format!("{}{}\n", &event[9..], json!({"type": "BOOKMARK", "object": map("", "", "9")})));
        sleep(HEALTHY).await;
        drop(watch);
        let watch = server.watch().await;
        assert!(watch.path.ends_with("resourceVersion=9"), "{}", watch.path);

        watch.send(&format!("{}\n", json!({"type": "ERROR", "object": {"code": 410}})));
        server.request().await.list("20", [map("b", "b2", "15"), map("c", "c1", "3"), map("d", "d1", "16")]);
        let _watch = server.watch().await;
        let seen: Vec<_> = std::iter::from_fn(|| changes.try_recv().ok()).collect();
        assert_eq!(seen, ["+a1", "+b1", "+c1", "synced", "+d1", "-a1", "-b1", "+b2", "+d1", "synced"]);
        assert_eq!(informer.list().len(), 3);
    }
}
