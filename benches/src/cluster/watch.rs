//! Watches on the run's pods: the delay of events, and waiting for pods.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::Error;
use super::api::{Api, Events, Status};
use super::objects::Object;
use super::run::Run;
use crate::client::Failure;
use crate::load::Series;
use crate::report::Figures;

/// An annotation with the time at which its patch was sent, in microseconds since the start of the step.
const SENT: &str = "skiff.bench/sent";
/// Patches that every watcher receives.
const CHANGES: usize = 100;

#[derive(Deserialize)]
struct WatchEvent<T> {
    r#type: String,
    object: T,
}

/// A watch that resumes where the server ends it, as a reflector does.
pub(super) struct RetryWatcher {
    api: Arc<Api>,
    path: String,
    resource_version: String,
    events: Events,
    /// Whether `events` has brought any; a watch that ends without one is not resumed.
    progressed: bool,
}

impl RetryWatcher {
    /// `path` ends in `resourceVersion=`.
    pub(super) async fn start(
        api: Arc<Api>,
        path: String,
        resource_version: String,
    ) -> Result<RetryWatcher, Error> {
        let events = api.watch(&format!("{path}{resource_version}")).await?;
        Ok(RetryWatcher { api, path, resource_version, events, progressed: false })
    }

    /// The name of the next object that is added to the selection or modified in it.
    pub(super) async fn next(&mut self) -> Result<String, Error> {
        loop {
            let Some(line) = self.events.next().await? else {
                if !std::mem::take(&mut self.progressed) {
                    return Err(closed());
                }
                self.events = self.api.watch(&format!("{}{}", self.path, self.resource_version)).await?;
                continue;
            };
            let event: WatchEvent<Object> = serde_json::from_slice(line)?;
            if event.r#type == "ERROR" {
                let Status { code, message } = serde_json::from_slice::<WatchEvent<Status>>(line)?.object;
                return Err(Error::Status(code.unwrap_or_default(), message.unwrap_or_default()));
            }
            (self.resource_version, self.progressed) = (event.object.metadata.resource_version, true);
            if matches!(event.r#type.as_str(), "ADDED" | "MODIFIED") {
                return Ok(event.object.metadata.name);
            }
        }
    }
}

impl Run<'_> {
    /// Watches, from now on, the pods that an escaped query selects.
    pub(super) async fn watch_pods(&self, query: &str) -> Result<RetryWatcher, Error> {
        let (api, resource_version) = (self.connect(1).await?, self.resource_version().await?);
        let path = format!("{}?watch=1&{query}&resourceVersion=", self.scope.pods());
        RetryWatcher::start(Arc::new(api), path, resource_version).await
    }

    /// Patches pods one at a time, and measures how late each watcher receives each patch.
    pub(super) async fn watch_delay(&mut self) -> Result<(), Error> {
        let (watchers, changes) = (self.options.size.watchers, CHANGES.min(self.options.size.pods));
        let api = self.connect(watchers).await?;
        let path =
            format!("{}?watch=1&resourceVersion={}", self.scope.pods(), self.resource_version().await?);
        let mut watches = Vec::new();
        for _ in 0..watchers {
            watches.push(api.watch(&path).await?);
        }
        let begun = Instant::now();
        let patches = async {
            for pod in 0..changes {
                let sent = begun.elapsed().as_micros().to_string();
                self.api
                    .patch(&self.placed_pod(pod), json!({ "metadata": { "annotations": { SENT: sent } } }))
                    .await?;
            }
            Ok(())
        };
        let watches = watches.into_iter().map(|events| receive(events, changes, begun, self.options.timeout));
        let ((), received) = tokio::try_join!(patches, try_join_all(watches))?;
        let mut series = Series::default();
        for (sent, received) in received.into_iter().flatten() {
            series.record(begun, sent, received);
        }
        self.results.note_rate(format!("{changes} changes to {watchers} watchers"), &series, "events/s");
        let delay = Figures::new("event", &series).latency_us;
        self.results.note("delay of an event, median", delay.p50 / 1e3, "ms");
        self.results.note("delay of an event, p99", delay.p99 / 1e3, "ms");
        self.results.add("event", &series);
        Ok(())
    }

    /// The resourceVersion of the newest state.
    async fn resource_version(&self) -> Result<String, Error> {
        let list: Object = self.api.read(&format!("{}?limit=1", self.scope.pods())).await?;
        Ok(list.metadata.resource_version)
    }
}

pub(super) fn closed() -> Error {
    Failure::Lost("a watch closed unexpectedly".to_owned()).into()
}

/// When each of `count` patches was sent, and when its event arrived.
async fn receive(
    mut events: Events,
    count: usize,
    begun: Instant,
    limit: Duration,
) -> Result<Vec<(Instant, Instant)>, Error> {
    let mark = format!("\"{SENT}\":\"");
    let mut times: Vec<(Instant, Instant)> = Vec::with_capacity(count);
    while times.len() < count {
        let late = |_| Error::Timeout(format!("a watcher received {} of {count} events", times.len()), limit);
        let event = timeout(limit, events.next()).await.map_err(late)??.ok_or_else(closed)?;
        let now = Instant::now();
        // Not parsed: the clients may share the machine with the server.
        let event = String::from_utf8_lossy(event);
        let micros = event.split_once(&mark).and_then(|(_, rest)| rest.split('"').next()?.parse().ok());
        let sent = micros.and_then(|micros| begun.checked_add(Duration::from_micros(micros)));
        // A later change of the same pod, by anybody, repeats the annotation.
        if let Some(sent) = sent.filter(|sent| times.last().is_none_or(|(last, _)| sent > last)) {
            times.push((sent, now));
        }
    }
    Ok(times)
}
