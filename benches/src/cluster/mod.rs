//! A Kubernetes cluster on paper: as many nodes and pods as wanted, with nothing that runs them.
//!
//! Nodes only say that they are well, as often as real ones do. What is measured is the control plane: how fast objects
//! are written, how long lists take, how late watchers hear of a change, and how fast pods get their nodes.

mod api;
mod objects;

use std::collections::HashSet;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use chrono::{SecondsFormat, Utc};
use futures::stream::{self, StreamExt, TryStreamExt};
use hdrhistogram::Histogram;
use http::Method;
use serde::Serialize;
use serde_json::{Value, json};
use skiff_console::table::{Column, row};

use self::api::{Api, Events};
use self::objects::{NAMESPACE, SENT};
use crate::client::{Access, Failure};
use crate::gauge::memory;
use crate::report::Machine;

/// How often a node says that it is well.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Changes that watchers are told of.
const CHANGES: usize = 100;
/// How often each list is read.
const LISTS: usize = 3;

/// How large the cluster is to be.
#[derive(Debug, Clone)]
pub struct Size {
    /// Nodes.
    pub nodes: usize,
    /// Pods that have a node.
    pub pods: usize,
    /// Pods that the scheduler has to find one for.
    pub pending: usize,
    /// Watches on all pods.
    pub watchers: usize,
    /// Who writes at the same time.
    pub clients: usize,
    /// The server's process, where it is on this machine: its memory is told too.
    pub pid: Option<u32>,
}

/// A thing that was measured.
#[derive(Debug, Clone, Serialize)]
pub struct Figure {
    /// What it is.
    pub what: String,
    /// How much.
    pub value: f64,
    /// Of what.
    pub unit: &'static str,
}

/// What came of a run.
#[derive(Debug, Clone, Serialize)]
pub struct Cluster {
    /// The machine the clients ran on.
    pub machine: Machine,
    /// What was measured, in turn.
    pub figures: Vec<Figure>,
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        let columns = [Column::left(56), Column::right(12)];
        self.figures.iter().try_for_each(|Figure { what, value, unit }| {
            f.write_str(&row(&columns, &[what, &format!("{value:.1}"), unit]))
        })
    }
}

/// Fills the first of the servers with a cluster, measures, and removes it all. `tell` hears what is done.
///
/// # Errors
/// A sentence: what could not be done. What was made by then stays.
pub async fn run(access: &Access, size: &Size, tell: impl Fn(&str)) -> Result<Cluster, String> {
    let api = Api::open(access, size.clients + size.watchers).await.map_err(|e| e.to_string())?;
    let mut run = Run { api: Arc::new(api), size: size.clone(), figures: Vec::new() };
    let step = |what: &'static str| move |error: Failure| format!("{what}: {error}");
    run.memory("memory at the beginning")?;
    tell("creating nodes");
    run.nodes().await.map_err(step("nodes"))?;
    let heartbeats = tokio::spawn(heartbeats(run.api.clone(), size.nodes));
    tell("creating pods");
    run.pods().await.map_err(step("pods"))?;
    run.memory("memory with all pods")?;
    tell("listing");
    run.lists().await.map_err(step("lists"))?;
    run.memory("memory after lists")?;
    tell("watching");
    run.watches().await.map_err(step("watches"))?;
    run.memory("memory after watches")?;
    tell("scheduling");
    run.schedule().await.map_err(step("scheduling"))?;
    run.memory("memory at the end")?;
    tell("cleaning up");
    run.clear().await.map_err(step("cleaning up"))?;
    heartbeats.abort();
    Ok(Cluster { machine: Machine::this(), figures: run.figures })
}

struct Run {
    api: Arc<Api>,
    size: Size,
    figures: Vec<Figure>,
}

impl Run {
    fn note(&mut self, what: impl Into<String>, value: f64, unit: &'static str) {
        self.figures.push(Figure { what: what.into(), value, unit });
    }

    fn memory(&mut self, what: &str) -> Result<(), String> {
        if let Some(pid) = self.size.pid {
            self.note(what, memory(pid)?.0 as f64 / f64::from(1 << 20), "MiB");
        }
        Ok(())
    }

    /// Does something so many times, as many at once as there are clients; answers how often in a second.
    async fn each<F>(&self, count: usize, work: impl Fn(usize) -> F) -> Result<f64, Failure>
    where
        F: Future<Output = Result<usize, Failure>>,
    {
        let begun = Instant::now();
        let all = stream::iter(0..count).map(work).buffer_unordered(self.size.clients.max(1));
        all.try_for_each(|_| async { Ok(()) }).await?;
        Ok(count as f64 / begun.elapsed().as_secs_f64())
    }

    async fn create(&self, path: &str, object: Value) -> Result<usize, Failure> {
        self.api.call(Method::POST, path, "json", &object).await
    }

    async fn nodes(&mut self) -> Result<(), Failure> {
        let this = &*self;
        let made = this.each(this.size.nodes, |node| async move {
            let namespace = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
            let lease = json!({ "metadata": { "name": objects::name(node) }, "spec": renewed(node) });
            this.create(namespace, lease).await?;
            this.create("/api/v1/nodes", objects::node(node)).await
        });
        let rate = made.await?;
        self.note(format!("{} nodes made", self.size.nodes), rate, "/s");
        Ok(())
    }

    async fn pods(&mut self) -> Result<(), Failure> {
        self.create("/api/v1/namespaces", json!({ "metadata": { "name": NAMESPACE } })).await?;
        // Pods need the account that every namespace gets, a moment later.
        let accounts = format!("/api/v1/namespaces/{NAMESPACE}/serviceaccounts");
        match self.create(&accounts, json!({ "metadata": { "name": "default" } })).await {
            Err(Failure::Refused(409, _)) => {}
            made => drop(made?),
        }
        let (this, nodes) = (&*self, self.size.nodes.max(1));
        let made = this.each(this.size.pods, |pod| async move {
            let pod = objects::pod(&format!("placed-{pod}"), "placed", Some(pod % nodes));
            this.create(&objects::pods(), pod).await
        });
        let rate = made.await?;
        self.note(format!("{} pods made", self.size.pods), rate, "/s");
        Ok(())
    }

    async fn lists(&mut self) -> Result<(), Failure> {
        for (what, query) in [
            ("list of all pods", ""),
            ("list of all pods, from memory", "?resourceVersion=0"),
            ("page of 500 pods", "?limit=500"),
        ] {
            let (mut best, mut bytes) = (f64::MAX, 0);
            for _ in 0..LISTS {
                let begun = Instant::now();
                bytes = self
                    .api
                    .call(Method::GET, &format!("{}{query}", objects::pods()), "json", &Value::Null)
                    .await?;
                best = best.min(begun.elapsed().as_secs_f64() * 1e3);
            }
            let size = bytes as f64 / f64::from(1 << 20);
            self.note(format!("{what} ({size:.1} MiB)"), best, "ms");
        }
        Ok(())
    }

    async fn watches(&mut self) -> Result<(), Failure> {
        let (watchers, changes) = (self.size.watchers, CHANGES.min(self.size.pods));
        let path = format!("{}?watch=1&resourceVersion={}", objects::pods(), self.revision().await?);
        let mut watches = Vec::new();
        for _ in 0..watchers {
            let events = self.api.open_body(Method::GET, &path, "json", &Value::Null).await?;
            watches.push(tokio::spawn(delays(Events::new(events), changes)));
        }
        let begun = Instant::now();
        for pod in 0..changes {
            let path = format!("{}/placed-{pod}", objects::pods());
            let change = json!({ "metadata": { "annotations": { SENT: micros().to_string() } } });
            self.api.call(Method::PATCH, &path, "merge-patch+json", &change).await?;
        }
        let mut all = delays_of_nobody();
        for watch in watches {
            let seen = watch.await.map_err(|e| Failure::Lost(e.to_string()))??;
            all.add(seen).map_err(|_| Failure::Odd("latency out of range"))?;
        }
        let rate = all.len() as f64 / begun.elapsed().as_secs_f64();
        self.note(format!("{changes} changes to {watchers} watchers"), rate, "events/s");
        for (what, quantile) in [("median", 0.5), ("p99", 0.99)] {
            let delay = all.value_at_quantile(quantile) as f64 / 1e3;
            self.note(format!("delay of an event, {what}"), delay, "ms");
        }
        Ok(())
    }

    /// The revision of the newest state.
    async fn revision(&self) -> Result<String, Failure> {
        let path = format!("{}?limit=1", objects::pods());
        let mut body = self.api.open_body(Method::GET, &path, "json", &Value::Null).await?;
        let mut text = Vec::new();
        while let Some(data) = crate::client::received(&mut body).await? {
            text.extend_from_slice(&data);
        }
        let list: Value =
            serde_json::from_slice(&text).map_err(|_| Failure::Odd("list response is not valid JSON"))?;
        let revision = list["metadata"]["resourceVersion"].as_str();
        revision.map(str::to_owned).ok_or(Failure::Odd("list response has no resourceVersion"))
    }

    async fn schedule(&mut self) -> Result<(), Failure> {
        let revision = self.revision().await?;
        let path =
            format!("{}?watch=1&labelSelector=kind%3Dpending&resourceVersion={revision}", objects::pods());
        let events = self.api.open_body(Method::GET, &path, "json", &Value::Null).await?;
        let begun = Instant::now();
        let placed = tokio::spawn(placed(Events::new(events), self.size.pending));
        let this = &*self;
        let made = this.each(this.size.pending, |pod| async move {
            this.create(&objects::pods(), objects::pod(&format!("pending-{pod}"), "pending", None)).await
        });
        made.await?;
        placed.await.map_err(|e| Failure::Lost(e.to_string()))??;
        let rate = self.size.pending as f64 / begun.elapsed().as_secs_f64();
        self.note(format!("{} pods made and given nodes", self.size.pending), rate, "/s");
        Ok(())
    }

    async fn clear(&self) -> Result<(), Failure> {
        for (kind, count) in [("placed", self.size.pods), ("pending", self.size.pending)] {
            let path = |pod| format!("{}/{kind}-{pod}?gracePeriodSeconds=0", objects::pods());
            self.each(count, |pod| self.delete(path(pod))).await?;
        }
        self.delete(format!("/api/v1/namespaces/{NAMESPACE}")).await?;
        self.each(self.size.nodes, |node| self.delete(objects::lease(node))).await?;
        let path = |node| format!("/api/v1/nodes/{}", objects::name(node));
        self.each(self.size.nodes, |node| self.delete(path(node))).await.map(drop)
    }

    async fn delete(&self, path: String) -> Result<usize, Failure> {
        match self.api.call(Method::DELETE, &path, "json", &Value::Null).await {
            Err(Failure::Refused(404, _)) => Ok(0),
            done => done,
        }
    }
}

fn micros() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_micros() as u64)
}

fn renewed(node: usize) -> Value {
    let now = Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true);
    json!({ "holderIdentity": objects::name(node), "leaseDurationSeconds": 40, "renewTime": now })
}

/// Says of each node that it is well, for as long as it is polled.
async fn heartbeats(api: Arc<Api>, nodes: usize) {
    let mut ticks = tokio::time::interval(HEARTBEAT / nodes.max(1) as u32);
    for node in (0..nodes).cycle() {
        ticks.tick().await;
        let api = api.clone();
        tokio::spawn(async move {
            let lease = json!({ "spec": renewed(node) });
            // The next one is soon.
            let _ = api.call(Method::PATCH, &objects::lease(node), "merge-patch+json", &lease).await;
        });
    }
}

fn delays_of_nobody() -> Histogram<u64> {
    // Two digits count.
    Histogram::new(2).unwrap_or_else(|_| unreachable!("2 is a valid number of significant digits"))
}

/// How late a watcher hears of so many changes, in microseconds.
async fn delays(mut events: Events, count: usize) -> Result<Histogram<u64>, Failure> {
    let mark = format!("\"{SENT}\":\"");
    let mut delays = delays_of_nobody();
    while delays.len() < count as u64 {
        let event = String::from_utf8_lossy(events.next().await?).into_owned();
        let now = micros();
        // Not parsed: the clients share the machine with the server.
        let sent = event.find(&mark).map(|at| &event[at + mark.len()..]);
        let sent = sent.and_then(|rest| rest.split('"').next()?.parse::<u64>().ok());
        if let Some(sent) = sent {
            let delay = now.saturating_sub(sent).max(1);
            delays.record(delay).map_err(|_| Failure::Odd("latency out of range"))?;
        }
    }
    Ok(delays)
}

/// Waits until so many pods have a node.
async fn placed(mut events: Events, count: usize) -> Result<(), Failure> {
    let mut placed = HashSet::new();
    while placed.len() < count {
        let event: Value = serde_json::from_slice(events.next().await?)
            .map_err(|_| Failure::Odd("watch event is not valid JSON"))?;
        let pod = &event["object"];
        if let (Some(name), Some(_)) = (pod["metadata"]["name"].as_str(), pod["spec"]["nodeName"].as_str()) {
            placed.insert(name.to_owned());
        }
    }
    Ok(())
}
