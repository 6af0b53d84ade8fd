//! The loop that every controller runs in: watch events become keys in a workqueue, and workers reconcile them.
//!
//! Upstream: the `Run` and `processNextWorkItem` of each controller in `pkg/controller`; controller-runtime.

mod context;
mod metrics;
#[doc(hidden)]
pub mod names;
mod pacing;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::try_join_all;
use futures::stream::{self, BoxStream, FuturesUnordered, SelectAll, StreamExt};
use skiff_health::{Area, Check};
use tokio::time::Instant;

pub use self::context::{ReconcileContext, delete_options};
pub use self::pacing::RateLimit;
use self::pacing::{Pacing, Writes};
use crate::cache::{RawEvent, WatchCache};
use crate::clock::JumpDetector;
use crate::events::Recorder;
use crate::recovery::{recover, recover_sync};
use crate::workqueue::Queue;
use crate::{Backoff, Error, Lister, Loopback, ObjectKey, WatchEvent};

/// Keys that one controller reconciles at a time.
const WORKERS: usize = 8;
/// The delays before a failed reconcile is retried.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(300));
/// The delay before a controller asks a cache again that has failed it.
const RELIST_DELAY: Duration = Duration::from_secs(1);
/// How soon delayed keys are reconciled after the wall clock was set: their delays may come from dates.
const CLOCK_CHECK: Duration = Duration::from_secs(10);

/// The result of a reconcile: the delay after which to requeue the key even without an event, if any.
pub type ReconcileResult = Result<Option<Duration>, Error>;

/// Reconciles the objects of one kind.
#[async_trait]
pub trait Controller: Send + Sync {
    /// Its name in logs, metrics and events.
    fn name(&self) -> &'static str;

    /// The resources that it watches. All are current before the first event is handled, and each existing
    /// object is reported as added.
    fn watches(&self) -> Vec<Watch<'_>>;

    /// Keys to reconcile that come from elsewhere, such as watches that it starts while it runs.
    fn other_keys(&self) -> BoxStream<'_, Vec<ObjectKey>> {
        stream::pending().boxed()
    }

    /// Reconciles a key, whose object may be gone. No two workers have the same key at once.
    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult;
}

/// A watched resource with its event handler; from [`Lister::watch`].
pub struct Watch<'a> {
    kind: &'a str,
    cache: &'a dyn WatchCache,
    keys_for_event: Box<dyn Fn(RawEvent) -> Vec<ObjectKey> + Send + Sync + 'a>,
}

impl<K: 'static> Lister<K> {
    /// Watches its objects for a controller; `keys_for_event` returns the keys to reconcile, and must not block.
    pub fn watch<'a>(
        &'a self,
        keys_for_event: impl Fn(&WatchEvent<K>) -> Vec<ObjectKey> + Send + Sync + 'a,
    ) -> Watch<'a> {
        let keys_for_event = Box::new(move |event: RawEvent| keys_for_event(&event.into()));
        Watch { kind: &self.resource.kind, cache: &*self.cache, keys_for_event }
    }
}

impl Watch<'_> {
    /// An event at which the handler panics is dropped, since it would panic there again.
    fn keys(&self, controller: &str, event: RawEvent) -> Vec<ObjectKey> {
        let revision = event.revision;
        recover_sync(|| Ok((self.keys_for_event)(event))).unwrap_or_else(|error: Error| {
            tracing::error!(controller, kind = self.kind, revision, %error, "event handler failed; event dropped");
            Vec::new()
        })
    }
}

/// Runs a controller for as long as it is polled.
pub async fn run(controller: Arc<dyn Controller>, client: Arc<dyn Loopback>, recorder: Recorder) {
    run_limited(controller, client, recorder, RateLimit::default()).await;
}

/// As [`run`], with a user's limit on its writes.
pub async fn run_limited(
    controller: Arc<dyn Controller>,
    client: Arc<dyn Loopback>,
    recorder: Recorder,
    limit: RateLimit,
) {
    let recorder = recorder.for_component(controller.name());
    let runner = Runner { controller: &*controller, client, recorder, limit };
    loop {
        let Err(error) = recover(runner.list_and_watch()).await;
        tracing::warn!(controller = controller.name(), %error, "watch failed; relisting");
        tokio::time::sleep(RELIST_DELAY).await;
    }
}

struct Runner<'a> {
    controller: &'a dyn Controller,
    client: Arc<dyn Loopback>,
    recorder: Recorder,
    limit: RateLimit,
}

impl Runner<'_> {
    async fn list_and_watch(&self) -> Result<std::convert::Infallible, Error> {
        let (name, watches) = (self.controller.name(), self.controller.watches());
        let (mut queue, mut events, mut lists) = (Queue::new(RETRY), SelectAll::new(), Vec::new());
        // The caches may lack the last writes of the former leader, or of the workers before a relist.
        try_join_all(watches.iter().map(|watch| watch.cache.wait_until_current())).await?;
        for (index, watch) in watches.iter().enumerate() {
            let (objects, revision) = watch.cache.snapshot().await?;
            events.push(watch.cache.watch(revision).map(move |batch| (index, batch)));
            lists.push((objects, revision));
        }
        // Only now: a handler may read the caches of other kinds.
        for (watch, (objects, revision)) in watches.iter().zip(lists) {
            for object in objects {
                let added = RawEvent { revision, old: None, new: Some(object) };
                watch.keys(name, added).into_iter().for_each(|key| queue.add(key));
            }
        }
        let mut pacing = Pacing::new(self.limit, Instant::now());
        let (mut workers, mut other_keys) = (FuturesUnordered::new(), self.controller.other_keys().fuse());
        let (mut clock, mut panicked, check) =
            (JumpDetector::default(), BTreeSet::new(), Check::new(Area::Server));
        loop {
            if clock.has_jumped() {
                queue.expire_delays();
            }
            let now = Instant::now();
            let paused = pacing.paused_until(now);
            while paused.is_none()
                && workers.len() < WORKERS
                && let Some((key, waited)) = queue.next_with_wait(now)
            {
                metrics::taken(name, waited, queue.depth());
                match pacing.start(&key, now) {
                    Ok(()) => workers.push(self.reconcile(key)),
                    Err(until) => queue.defer(key, until),
                }
            }
            // With every worker busy, nothing can start before one of them ends.
            let wakes = paused.or(queue.next_deadline()).filter(|_| workers.len() < WORKERS);
            tokio::select! {
                Some((index, batch)) = events.next() => {
                    let mut added = 0;
                    for event in batch? {
                        let revision = event.revision;
                        for key in watches[index].keys(name, event) {
                            if pacing.changed(&key, revision) {
                                queue.add(key);
                            }
                            added += 1;
                        }
                    }
                    metrics::added(name, added, queue.depth());
                }
                Some(keys) = other_keys.next() => keys.into_iter().for_each(|key| queue.add(key)),
                Some((key, result, writes)) = workers.next(), if !workers.is_empty() => {
                    let now = Instant::now();
                    if pacing.finish(&key, writes, result.is_err(), now) {
                        queue.add(key.clone());
                    }
                    let is_news = match result {
                        Err(Error::Panicked(_)) => panicked.insert(key.clone()),
                        _ => panicked.remove(&key),
                    };
                    if is_news {
                        check.set(describe_panics(name, &panicked));
                    }
                    match result {
                        Ok(requeue_after) => queue.succeeded(key, requeue_after, now),
                        Err(error) => log_failure(name, &key, &error, queue.failed(key.clone(), now)),
                    }
                }
                () = tokio::time::sleep_until(wakes.unwrap_or(now).min(now + CLOCK_CHECK)), if wakes.is_some() => {}
            }
        }
    }

    async fn reconcile(&self, key: ObjectKey) -> (ObjectKey, ReconcileResult, Writes) {
        let began = Instant::now();
        let context = ReconcileContext::new(self.client.clone(), self.recorder.clone());
        let result = recover(self.controller.reconcile(&context, &key)).await;
        // In place of upstream's expectations: a reconcile on a stale cache would repeat these writes.
        let visible = loop {
            match context.wait_for_cache().await {
                Err(error) if error.is_transient() => {
                    tracing::debug!(controller = self.controller.name(), %key, %error, "still waiting for the cache");
                    tokio::time::sleep(RELIST_DELAY).await;
                }
                visible => break visible,
            }
        };
        let result = result.and_then(|requeue_after| visible.map(|()| requeue_after));
        metrics::reconciled(self.controller.name(), began.elapsed(), result.is_err());
        (key, result, context.into_writes())
    }
}

fn describe_panics(controller: &str, keys: &BTreeSet<ObjectKey>) -> Option<String> {
    let (first, count) = (keys.first()?, keys.len());
    Some(format!(
        "{controller} panics on {first} ({count} in all) and goes on with other objects; see the log"
    ))
}

/// Losing a race with another writer is normal.
fn log_failure(controller: &str, key: &ObjectKey, error: &Error, delay: Duration) {
    let (key, retry_ms) = (key.to_string(), delay.as_millis());
    match error.is_not_found() || error.is_conflict() || error.is_already_exists() {
        true => {
            tracing::debug!(controller, key, %error, retry_ms, "object changed during reconcile; requeued")
        }
        false => tracing::warn!(controller, key, %error, retry_ms, "reconcile failed; requeued"),
    }
}
