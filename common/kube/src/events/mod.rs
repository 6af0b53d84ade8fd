//! Records events without ever making the caller wait. Repeats raise a count, and an object that has too many
//! is throttled.
//!
//! Upstream: `client-go/tools/record`.

mod aggregator;

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use self::aggregator::Aggregator;
use crate::core::{Event, EventSource, ObjectReference};
use crate::meta::{ObjectMeta, Time};
use crate::{Api, Backoff, Client, Error, Patch, jiff, now};

/// Events that wait to be written; more are dropped.
const QUEUE: usize = 1000;
/// Events and objects that are remembered; beyond, the older half is forgotten.
const REMEMBERED: usize = 1024;
/// An object may have so many events of a type at once, and one more for each `REFILL`.
const BURST: f64 = 25.0;
const REFILL: Duration = Duration::from_secs(300);
/// Attempts to write an event while the server is away.
const ATTEMPTS: usize = 12;
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
/// Bytes of a message.
const MAX_MESSAGE: usize = 10 << 10;
/// Bytes of the object's name in the event's.
const MAX_NAME: usize = 230;

/// Records events. The task that writes them ends with the last clone.
#[derive(Clone, Debug)]
pub struct Recorder {
    sink: mpsc::Sender<Box<Occurrence>>,
    component: Arc<str>,
    author: Author,
}

/// The client that writes an event, if it is not the sink's own.
#[derive(Clone)]
struct Author(Option<Arc<dyn Client>>);

impl std::fmt::Debug for Author {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Author")
    }
}

#[derive(Debug)]
struct Occurrence {
    author: Author,
    component: Arc<str>,
    object: ObjectReference,
    kind: &'static str,
    reason: String,
    message: String,
    time: Time,
}

impl Recorder {
    /// A recorder for a component on a host, whose events a spawned task writes.
    pub fn start(client: Arc<dyn Client>, component: &str, host: &str) -> Recorder {
        let (recorder, writer) = Recorder::new(client, component, host);
        tokio::spawn(writer);
        recorder
    }

    /// A recorder, and the future that writes its events. The control plane's components give no host.
    pub fn new(client: Arc<dyn Client>, component: &str, host: &str) -> (Recorder, BoxFuture<'static, ()>) {
        let (sender, mut occurrences) = mpsc::channel::<Box<Occurrence>>(QUEUE);
        let host = (!host.is_empty()).then(|| host.to_owned());
        let (written, tokens) = (HashMap::new(), HashMap::new());
        let mut sink = EventSink { client, host, aggregator: Aggregator::default(), written, tokens };
        let writer = Box::pin(async move {
            while let Some(occurrence) = occurrences.recv().await {
                sink.record(occurrence, || occurrences.is_closed()).await;
            }
        });
        (Recorder { sink: sender, component: component.into(), author: Author(None) }, writer)
    }

    /// A recorder for another component, with the same queue.
    pub fn for_component(&self, component: &str) -> Recorder {
        Recorder { component: component.into(), ..self.clone() }
    }

    /// A recorder whose events another user writes, with the same queue.
    #[doc(hidden)]
    #[must_use]
    pub fn with_client(&self, client: Arc<dyn Client>) -> Recorder {
        Recorder { author: Author(Some(client)), ..self.clone() }
    }

    /// Records an event of type Normal.
    pub fn normal(&self, object: &ObjectReference, reason: &str, message: impl Into<String>) {
        self.record(object, "Normal", reason, message.into());
    }

    /// Records an event of type Warning.
    pub fn warning(&self, object: &ObjectReference, reason: &str, message: impl Into<String>) {
        self.record(object, "Warning", reason, message.into());
    }

    fn record(&self, object: &ObjectReference, kind: &'static str, reason: &str, mut message: String) {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE));
        let component = self.component.clone();
        let occurrence = Occurrence {
            author: self.author.clone(),
            component,
            object: object.clone(),
            kind,
            reason: reason.to_owned(),
            message,
            time: now(),
        };
        if self.sink.try_send(Box::new(occurrence)).is_err() {
            tracing::debug!(reason, "event dropped: the queue is full");
        }
    }
}

struct EventSink {
    client: Arc<dyn Client>,
    host: Option<String>,
    aggregator: Aggregator,
    /// The name and count of events, by all that they say.
    written: HashMap<String, (Instant, (String, i32))>,
    /// The token buckets of objects.
    tokens: HashMap<String, (Instant, f64)>,
}

impl EventSink {
    /// Does not retry once the recorder is dropped: a loopback client keeps its server's datastore open.
    async fn record(&mut self, mut occurrence: Box<Occurrence>, is_dropped: impl Fn() -> bool) {
        let Occurrence { component, object, kind, reason, message, .. } = &mut *occurrence;
        let subject = (component, &object.kind, &object.namespace, &object.name, &object.uid, kind, &reason);
        let subject = format!("{subject:?}");
        let similar = format!("{subject}{:?}", object.field_path);
        *message = self.aggregator.aggregate(similar.clone(), std::mem::take(message));
        let key = format!("{similar}{message}");
        let (name, count) = match self.written.remove(&key) {
            Some((_, (name, count))) => (name, count.saturating_add(1)),
            None => (event_name(object), 1),
        };
        remember(&mut self.written, key, (name.clone(), count));
        // Each reason has its own bucket: a probe that keeps failing must not hide why the pod is killed.
        if !self.take_token(subject) {
            return;
        }
        let mut backoff = RETRY;
        for _ in 0..ATTEMPTS {
            match self.write(&occurrence, &name, count).await {
                Ok(()) => return,
                Err(error) if error.is_transient() && !is_dropped() => sleep(backoff.jittered()).await,
                Err(error) => {
                    return tracing::debug!(reason = occurrence.reason, %error, "the server rejected an event");
                }
            }
        }
    }

    fn take_token(&mut self, key: String) -> bool {
        let refilled = |(at, tokens): &(Instant, f64)| tokens + at.elapsed().div_duration_f64(REFILL);
        let tokens = self.tokens.get(&key).map_or(BURST, refilled).min(BURST);
        remember(&mut self.tokens, key, if tokens >= 1.0 { tokens - 1.0 } else { tokens });
        tokens >= 1.0
    }

    async fn write(&self, occurrence: &Occurrence, name: &str, count: i32) -> Result<(), Error> {
        let Occurrence { author, component, object, kind, reason, message, time } = occurrence;
        let namespace = object.namespace.as_deref().unwrap_or("default");
        let api = Api::<Event>::namespaced(author.0.as_ref().unwrap_or(&self.client), namespace);
        if count > 1 {
            match api.patch(name, &Patch::Strategic(json!({"count": count, "lastTimestamp": time}))).await {
                Err(error) if error.is_not_found() => {}
                patched => return patched.map(drop),
            }
        }
        let event = Event {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                namespace: Some(namespace.to_owned()),
                ..ObjectMeta::default()
            },
            involved_object: object.clone(),
            type_: Some((*kind).to_owned()),
            reason: Some(reason.clone()),
            message: Some(message.clone()),
            count: Some(count),
            first_timestamp: Some(time.clone()),
            last_timestamp: Some(time.clone()),
            source: Some(EventSource { component: Some(component.to_string()), host: self.host.clone() }),
            reporting_component: Some(component.to_string()),
            reporting_instance: self.host.clone(),
            ..Event::default()
        };
        api.create(&event).await.map(drop)
    }
}

fn event_name(object: &ObjectReference) -> String {
    let name = object.name.as_deref().unwrap_or("event");
    let name = name[..name.floor_char_boundary(MAX_NAME)].trim_end_matches(['.', '-']);
    format!("{name}.{:x}", jiff::Timestamp::now().as_nanosecond())
}

fn remember<K: Eq + Hash, V>(map: &mut HashMap<K, (Instant, V)>, key: K, value: V) {
    if map.len() >= REMEMBERED {
        let mut times: Vec<Instant> = map.values().map(|(at, _)| *at).collect();
        let median = *times.select_nth_unstable(REMEMBERED / 2).1;
        map.retain(|_, (at, _)| *at > median);
    }
    map.insert(key, (Instant::now(), value));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Method;
    use crate::testing::FakeServer;

    #[tokio::test(start_paused = true)]
    async fn repeats_are_counted_and_a_flood_hides_no_other_reason() {
        let (client, mut server) = FakeServer::start();
        let recorder = Recorder::start(client, "kubelet", "n");
        let pod =
            ObjectReference { name: Some("p".into()), namespace: Some("ns".into()), ..Default::default() };
        for _ in 0..100 {
            recorder.warning(&pod, "Unhealthy", "probe failed");
        }
        recorder.warning(&pod, "Evicted", "no memory");
        server.request().await.fail(503, "ServiceUnavailable");
        for count in 1..=25 {
            let write = server.request().await;
            assert_eq!(write.request.method, if count == 1 { Method::POST } else { Method::PATCH });
            assert_eq!(write.json()["count"], count);
            write.answer(json!({}));
        }
        assert_eq!(server.request().await.json()["reason"], "Evicted");
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_recorder_tries_once_and_releases_its_client() {
        let (client, mut server) = FakeServer::start();
        let held = Arc::downgrade(&client);
        let pod = ObjectReference { name: Some("p".into()), ..Default::default() };
        Recorder::start(client, "deploy", "").normal(&pod, "Applied", "done");
        server.request().await.fail(503, "ServiceUnavailable");
        sleep(Duration::from_millis(1)).await;
        assert_eq!(held.strong_count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_bucket_refills_and_what_is_remembered_is_bounded() {
        let (client, _server) = FakeServer::start();
        let (written, tokens) = (HashMap::new(), HashMap::new());
        let mut sink = EventSink { client, host: None, aggregator: Aggregator::default(), written, tokens };
        assert_eq!((0..100).filter(|_| sink.take_token("a".to_owned())).count(), 25);
        assert!(sink.take_token("b".to_owned()), "another object has its own bucket");
        sleep(REFILL - Duration::from_secs(1)).await;
        assert!(!sink.take_token("a".to_owned()));
        sleep(REFILL).await;
        assert!(sink.take_token("a".to_owned()));
        for n in 0..10_000 {
            sink.take_token(n.to_string());
        }
        assert!(sink.tokens.len() <= REMEMBERED);
    }
}
