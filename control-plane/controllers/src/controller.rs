//! How every controller works: it follows resources, learns from each change which of its
//! objects are due, and brings these in order, one by one.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, FuturesUnordered, SelectAll, StreamExt};
use skiff_apiserver::cache::{Change, Followed, Follower};
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::storage::Stored;
use skiff_kube::recovery::{recover, recover_sync};
use tokio::time::Instant;

use crate::key::Key;
use crate::lister::Lister;
use crate::pacing::{Pacing, Writes};
use crate::queue::Queue;
use crate::work::{Tools, Work};

/// Objects that a controller works on at a time.
const WORKERS: usize = 8;
/// Pause before everything is read anew.
const PAUSE: Duration = Duration::from_secs(1);

/// Brings objects of one kind in order.
#[async_trait]
pub(crate) trait Controller: Send + Sync {
    /// What it is called in logs and events.
    fn name(&self) -> &'static str;

    /// What it follows.
    fn follows(&self) -> Vec<&Lister>;

    /// Its objects that are due after a change of an object of this kind. At its start it is
    /// asked for every object, as if each were new.
    fn due(&self, kind: &str, change: &Change) -> Vec<Key>;

    /// Brings one in order. May be asked at any time, also for one that is gone. Answers when it
    /// has to be asked again without a change.
    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>>;
}

/// The object before and after a change, as far as there are any.
pub(crate) fn sides(change: &Change) -> impl Iterator<Item = &Arc<Stored>> {
    change.before.iter().chain(&change.after)
}

/// The changed object itself is due.
pub(crate) fn itself(change: &Change) -> Vec<Key> {
    change.after.as_ref().or(change.before.as_ref()).map(|object| Key::of(object)).into_iter().collect()
}

/// Works for as long as it is polled.
pub(crate) async fn run(controller: Arc<dyn Controller>, tools: Tools) {
    loop {
        let error = match recover(work(&*controller, &tools)).await {
            Err(error) => error,
            Ok(()) => return,
        };
        tracing::warn!(controller = controller.name(), %error, "cannot follow changes; everything is read anew");
        tokio::time::sleep(PAUSE).await;
    }
}

type Changes<'a> = SelectAll<BoxStream<'a, (&'a str, Result<Followed>)>>;

fn follow<'a>(kind: &'a str, follower: Follower) -> BoxStream<'a, (&'a str, Result<Followed>)> {
    let next = move |mut follower: Follower| async move {
        let followed = follower.next().await;
        Some(((kind, followed), follower))
    };
    stream::unfold(follower, next).boxed()
}

/// Ends only with an error.
async fn work(controller: &dyn Controller, tools: &Tools) -> Result<()> {
    let mut queue = Queue::default();
    let mut changes = Changes::new();
    let mut first = Vec::new();
    for lister in controller.follows() {
        let (objects, revision) = lister.cache.objects("").await?;
        changes.push(follow(lister.kind(), lister.cache.follow(revision)));
        first.push((lister.kind(), objects, revision));
    }
    // Only now: what is due may depend on objects of other kinds.
    for (kind, objects, revision) in first {
        for object in objects {
            let new = Change { revision, before: None, after: Some(object) };
            due(controller, kind, &new).into_iter().for_each(|key| queue.add(key));
        }
    }
    let mut pacing = Pacing::new(Instant::now());
    let mut working = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        let paused = pacing.paused_until(now);
        while paused.is_none()
            && working.len() < WORKERS
            && let Some(key) = queue.next(now)
        {
            match pacing.start(&key, now) {
                Ok(()) => working.push(attempt(controller, tools, key)),
                Err(until) => queue.defer(key, until),
            }
        }
        // With every worker busy, nothing can start before one of them ends.
        let wakes = paused.or(queue.wakes()).filter(|_| working.len() < WORKERS);
        tokio::select! {
            Some((kind, followed)) = changes.next() => {

                for change in followed?.changes {
                    for key in due(controller, kind, &change) {
                        if pacing.changed(&key, change.revision) {
                            queue.add(key);
                        }

                    }
                }
            }
            Some((key, outcome, writes)) = working.next(), if !working.is_empty() => {
                let now = Instant::now();
                if pacing.finish(&key, writes, outcome.is_err(), now) {
                    queue.add(key.clone());
                }
                match outcome {
                    Ok(again) => queue.done(key, again, now),
                    Err(error) => {
                        let told = key.to_string();
                        tell(controller.name(), &told, &error, queue.failed(key, now));
                    }
                }
            }
            () = tokio::time::sleep_until(wakes.unwrap_or(now)), if wakes.is_some() => {}
        }
    }
}

/// [`Controller::due`]; a change at which it panics is skipped, since it would panic there again.
fn due(controller: &dyn Controller, kind: &str, change: &Change) -> Vec<Key> {
    recover_sync(|| Ok(controller.due(kind, change))).unwrap_or_else(|error: Error| {
        tracing::error!(controller = controller.name(), kind, object = ?itself(change), %error, "a change is skipped");
        Vec::new()
    })
}

async fn attempt(
    controller: &dyn Controller,
    tools: &Tools,
    key: Key,
) -> (Key, Result<Option<Duration>>, Writes) {
    let work = Work::new(tools, controller.name());
    let outcome = recover(controller.reconcile(&work, &key)).await;
    // Who looks again too early would do everything a second time.
    let settled = work.settle().await;
    let outcome = outcome.and_then(|again| settled.map(|()| again));
    (key, outcome, work.into_writes())
}

/// Somebody else being faster is nothing to worry about.
fn tell(controller: &str, key: &str, error: &Error, pause: Duration) {
    let retry_ms = pause.as_millis();
    match error.code() {
        404 | 409 => tracing::debug!(controller, key, %error, retry_ms, "an object has changed meanwhile"),
        _ => tracing::warn!(controller, key, %error, retry_ms, "cannot bring an object in order yet"),
    }
}
