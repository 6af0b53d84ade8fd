//! A watch cache that advances only when the world says so.
//!
//! Showing a change, reporting it to watches and waking those who wait for it are separate steps. So a controller has
//! one reason to wake at a time, and the random order of its `select!` decides nothing.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use futures::stream::BoxStream;
use parking_lot::Mutex;
use skiff_kube::cache::{RawEvent, RawObject, WatchCache};
use skiff_kube::{Error, ObjectKey};

use super::api::refusal;
use super::record::{Change, Record, Records};

/// As the real one, a wait gives up, and sooner than the longest lag ends.
const WAIT_TIMEOUT: Duration = Duration::from_millis(1500);

/// By default it has not synced, so that a controller that watches it never starts.
#[derive(Default)]
pub(super) struct Cache(Mutex<State>);

#[derive(Default)]
struct State {
    records: Records,
    revision: i64,
    /// The revision of the last change that it has to show.
    committed: i64,
    history: Vec<Change>,
    watchers: Vec<Watcher>,
    waiters: Vec<(i64, oneshot::Sender<()>)>,
}

struct Watcher {
    after: i64,
    events: mpsc::UnboundedSender<Vec<RawEvent>>,
}

fn raw(record: &Arc<Record>) -> Arc<dyn RawObject> {
    record.clone()
}

impl Cache {
    pub(super) fn synced() -> Cache {
        Cache(Mutex::new(State { revision: 1, ..State::default() }))
    }

    pub(super) fn record(&self, name: &str) -> Option<Arc<Record>> {
        self.0.lock().records.get(name).cloned()
    }

    pub(super) fn note_commit(&self, revision: i64) {
        self.0.lock().committed = revision;
    }

    pub(super) fn show(&self, change: Change) {
        let mut state = self.0.lock();
        change.apply(&mut state.records);
        state.revision = change.revision;
        state.history.push(change);
    }

    pub(super) fn notify_watchers(&self) {
        let State { watchers, history, revision, .. } = &mut *self.0.lock();
        let event = |change: &Change| RawEvent {
            revision: change.revision,
            old: change.old.as_ref().map(raw),
            new: change.new.as_ref().map(raw),
        };
        watchers.retain_mut(|watcher| {
            let unseen = &history[history.partition_point(|change| change.revision <= watcher.after)..];
            watcher.after = *revision;
            unseen.is_empty() || watcher.events.unbounded_send(unseen.iter().map(event).collect()).is_ok()
        });
    }

    pub(super) fn wake_waiters(&self) {
        let State { waiters, revision, .. } = &mut *self.0.lock();
        // Dropping its sender wakes one.
        waiters.retain(|(wanted, _)| *wanted > *revision);
    }
}

#[async_trait]
impl WatchCache for Cache {
    fn get(&self, key: &ObjectKey) -> Option<Arc<dyn RawObject>> {
        self.record(&key.name).as_ref().map(raw)
    }

    fn list(&self, _namespace: &str) -> Vec<Arc<dyn RawObject>> {
        self.0.lock().records.values().map(raw).collect()
    }

    fn controlled_by(&self, uid: &str) -> Vec<Arc<dyn RawObject>> {
        let mut objects = self.list("");
        objects.retain(|object| object.controller().is_some_and(|owner| owner.uid == uid));
        objects
    }

    async fn snapshot(&self) -> Result<(Vec<Arc<dyn RawObject>>, i64), Error> {
        self.wait_for(1).await?;
        Ok((self.list(""), self.0.lock().revision))
    }

    fn watch(&self, after: i64) -> BoxStream<'static, Result<Vec<RawEvent>, Error>> {
        let (events, stream) = mpsc::unbounded();
        self.0.lock().watchers.push(Watcher { after, events });
        stream.map(Ok).boxed()
    }

    async fn wait_until_current(&self) -> Result<(), Error> {
        let committed = self.0.lock().committed;
        self.wait_for(committed).await
    }

    async fn wait_for(&self, revision: i64) -> Result<(), Error> {
        if self.0.lock().revision == 0 {
            return std::future::pending().await;
        }
        if self.0.lock().revision < revision {
            let (waiter, woken) = oneshot::channel();
            self.0.lock().waiters.push((revision, waiter));
            if tokio::time::timeout(WAIT_TIMEOUT, woken).await.is_err() {
                return Err(refusal(504, "Timeout", "the cache lags"));
            }
        }
        Ok(())
    }
}
