//! Sends audit events to a webhook, in order, as `EventList`s.
//!
//! Upstream: `k8s.io/apiserver/plugin/pkg/audit/{webhook,buffered,truncate}`.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use prometheus::{IntCounter, IntCounterVec, Opts};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Url};
use serde_json::Value;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::auth::{AuthenticationConfigError, FetchError, webhook_client};

/// Of all events that wait or are being sent.
const MAX_BUFFERED_BYTES: usize = 64 << 20;
const ATTEMPTS: u32 = 5;
const MAX_DELAY: Duration = Duration::from_secs(3600);
/// At shutdown: how long events are still sent, and the silence after which no more are expected.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
const FLUSH_IDLE: Duration = Duration::from_millis(500);

static ERRORS: LazyLock<IntCounter> = LazyLock::new(|| {
    let options =
        Opts::new("apiserver_audit_error_total", "Number of audit events that were lost, by backend.");
    skiff_metrics::register(IntCounterVec::new(options, &["plugin"])).with_label_values(&["webhook"])
});

/// `audit-webhook-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WebhookMode {
    /// Events are buffered, and no request waits.
    Batch,
    /// Events are sent at once, and a request waits for its `RequestReceived` event.
    Blocking,
    /// The same, and it fails if that event is lost.
    BlockingStrict,
}

/// The `audit-webhook-*` flags, with upstream's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WebhookOptions {
    /// Whether requests wait.
    pub mode: WebhookMode,
    /// The delay before the first retry.
    pub initial_backoff: Duration,
    /// How many events may wait; further ones are dropped.
    pub buffer_size: usize,
    /// The most events of a batch.
    pub max_size: usize,
    /// How long a batch may take to fill.
    pub max_wait: Duration,
    /// Whether the rate of batches is limited.
    pub throttle: bool,
    /// The average time between batches then.
    pub throttle_interval: Duration,
    /// How many batches may exceed that rate.
    pub throttle_burst: u32,
    /// Whether an event above `max_event_bytes` loses its bodies.
    pub truncate: bool,
    /// The size of an event then.
    pub max_event_bytes: usize,
    /// The size of the events of a batch, unless it has only one.
    pub max_batch_bytes: usize,
}

impl Default for WebhookOptions {
    fn default() -> Self {
        WebhookOptions {
            mode: WebhookMode::Batch,
            initial_backoff: Duration::from_secs(10),
            buffer_size: 10_000,
            max_size: 400,
            max_wait: Duration::from_secs(30),
            throttle: true,
            throttle_interval: Duration::from_millis(100),
            throttle_burst: 15,
            truncate: false,
            max_event_bytes: 100 << 10,
            max_batch_bytes: 10 << 20,
        }
    }
}

struct Queued {
    json: String,
    /// Dropped if the event is lost.
    delivered: oneshot::Sender<()>,
    _bytes: OwnedSemaphorePermit,
}

/// The webhook backend.
pub struct AuditWebhook {
    url: Url,
    client: Client,
    pub(super) options: WebhookOptions,
    sender: mpsc::Sender<Queued>,
    receiver: Mutex<mpsc::Receiver<Queued>>,
    bytes: Arc<Semaphore>,
    /// The events that found no room and are not logged yet.
    dropped: AtomicU64,
}

impl AuditWebhook {
    /// Reads the webhook's kubeconfig. It blocks, but connects to nothing.
    ///
    /// # Errors
    /// The file cannot be used.
    pub fn load(
        kubeconfig: &Path,
        options: WebhookOptions,
    ) -> Result<AuditWebhook, AuthenticationConfigError> {
        let (url, client) = webhook_client::load(kubeconfig, "an audit webhook")?;
        let (sender, receiver) = mpsc::channel(options.buffer_size.clamp(1, MAX_BUFFERED_BYTES));
        let (receiver, bytes) = (Mutex::new(receiver), Arc::new(Semaphore::new(MAX_BUFFERED_BYTES)));
        LazyLock::force(&ERRORS);
        Ok(AuditWebhook { url, client, options, sender, receiver, bytes, dropped: AtomicU64::new(0) })
    }

    /// Queues an event. The receiver fails if it is lost.
    pub(super) fn enqueue(&self, event: Value) -> oneshot::Receiver<()> {
        let (delivered, receipt) = oneshot::channel();
        let limit = if self.options.truncate { self.options.max_event_bytes } else { usize::MAX };
        let queued = encode(event, limit).and_then(|json| {
            let bytes = self.bytes.clone().try_acquire_many_owned(json.len().try_into().ok()?).ok()?;
            self.sender.try_send(Queued { json, delivered, _bytes: bytes }).ok()
        });
        if queued.is_none() {
            ERRORS.inc();
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        receipt
    }

    pub(crate) async fn run(&self, stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.send_batches(&stop) => {}
            () = after_stop(&stop, FLUSH_TIMEOUT) => tracing::error!("timed out sending the last audit events"),
        }
    }

    async fn send_batches(&self, stop: &watch::Receiver<bool>) {
        let (mut events, options) = (self.receiver.lock().await, &self.options);
        let is_batch = options.mode == WebhookMode::Batch;
        let max_wait = if is_batch { options.max_wait } else { Duration::ZERO };
        let interval = options.throttle_interval.min(MAX_DELAY);
        // When the throttle has its whole burst again.
        let mut refilled = Instant::now();
        let mut next: Option<Queued> = None;
        loop {
            if next.is_none() {
                next = receive(&mut events, after_stop(stop, FLUSH_IDLE)).await;
            }
            let Some(first) = next.take() else { return };
            let (mut bytes, mut batch, began) = (first.json.len(), vec![first], Instant::now());
            while batch.len() < options.max_size {
                let due = timeout(max_wait.saturating_sub(began.elapsed()), after_stop(stop, Duration::ZERO));
                let Some(event) = receive(&mut events, due).await else { break };
                bytes += event.json.len() + 1;
                if bytes > options.max_batch_bytes {
                    next = Some(event);
                    break;
                }
                batch.push(event);
            }
            if is_batch && options.throttle {
                let now = Instant::now();
                refilled = refilled.max(now) + interval;
                sleep((refilled - now).saturating_sub(interval.saturating_mul(options.throttle_burst))).await;
            }
            self.send(batch).await;
        }
    }

    async fn send(&self, batch: Vec<Queued>) {
        let body = event_list(&batch);
        let (mut sent, mut backoff) =
            (self.post(body.clone()).await, self.options.initial_backoff.min(MAX_DELAY));
        for _ in 1..ATTEMPTS {
            if !sent.as_ref().is_err_and(|error| error.is_transient() || matches!(error, FetchError::Timeout))
            {
                break;
            }
            sleep(backoff).await;
            backoff += backoff / 2;
            sent = self.post(body.clone()).await;
        }
        match sent {
            Ok(()) => {
                for event in batch {
                    let _ = event.delivered.send(());
                }
            }
            Err(error) => {
                ERRORS.inc_by(batch.len() as u64);
                tracing::error!(%error, events = batch.len(), "failed to send audit events to the webhook");
            }
        }
        let events = self.dropped.swap(0, Ordering::Relaxed);
        if events > 0 {
            tracing::error!(events, "dropped audit events that were too large or found the buffer full");
        }
    }

    async fn post(&self, body: Bytes) -> Result<(), FetchError> {
        let request = self.client.post(self.url.clone()).header(CONTENT_TYPE, "application/json");
        let status = request.body(body).send().await?.status();
        if status.is_success() { Ok(()) } else { Err(FetchError::Status(status)) }
    }
}

async fn after_stop(stop: &watch::Receiver<bool>, delay: Duration) {
    let mut stop = stop.clone();
    let _ = stop.wait_for(|stopped| *stopped).await;
    sleep(delay).await;
}

/// The next event, unless `until` ends while there is none.
async fn receive(events: &mut mpsc::Receiver<Queued>, until: impl Future) -> Option<Queued> {
    tokio::select! {
        biased;
        event = events.recv() => event,
        _ = until => None,
    }
}

fn event_list(batch: &[Queued]) -> Bytes {
    let items = batch.iter().map(|event| event.json.as_str()).collect::<Vec<_>>().join(",");
    format!(r#"{{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{{}},"items":[{items}]}}"#)
        .into()
}

/// An item of a list; `None` if it exceeds the limit even without its bodies.
fn encode(mut event: Value, limit: usize) -> Option<String> {
    event.as_object_mut()?.retain(|field, _| field != "kind" && field != "apiVersion");
    let json = event.to_string();
    if json.len() <= limit {
        return Some(json);
    }
    event.as_object_mut()?.retain(|field, _| field != "requestObject" && field != "responseObject");
    event["annotations"]["audit.k8s.io/truncated"] = "true".into();
    Some(event.to_string()).filter(|json| json.len() <= limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_event_loses_its_bodies_or_is_dropped() {
        let event = serde_json::json!({ "kind": "Event", "verb": "get", "responseObject": "x".repeat(100) });
        let truncated = r#"{"verb":"get","annotations":{"audit.k8s.io/truncated":"true"}}"#;
        assert!(encode(event.clone(), 200).unwrap().contains("responseObject"));
        assert_eq!(encode(event.clone(), 100).as_deref(), Some(truncated));
        assert_eq!(encode(event, 10), None);
    }
}
