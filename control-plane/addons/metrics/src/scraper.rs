//! Scrapes the kubelets that a request needs, and bounds its wait. Concurrent requests share a scrape, which runs
//! on when they have left.
//!
//! Upstream: `pkg/scraper` of metrics-server, which scrapes all nodes on a timer.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use skiff_kube::{KubeletClient, ObjectKey, Request, Task};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::decode::{Batch, DecodeError, decode};
use crate::storage::Storage;

/// How long the result of a scrape, or its failure, is reused.
const CACHE_TTL: Duration = Duration::from_secs(5);
/// The time between the two scrapes that a first rate takes, and how long a result that lacks a pod is reused.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request waits for its nodes.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The deadline of one scrape.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a slow node's metrics are served, and how long it counts as slow.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Concurrent scrapes. Slow nodes have a limit of their own, so that they cannot starve the others.
const CONCURRENCY: usize = 64;
const SLOW_CONCURRENCY: usize = 8;

/// The nodes that a request needs, each with the pods that it needs there.
pub(crate) type Wanted<'a> = BTreeMap<&'a str, Vec<ObjectKey>>;

#[derive(Debug, thiserror::Error)]
enum ScrapeError {
    #[error(transparent)]
    Request(#[from] skiff_kube::Error),
    #[error("no response within {SCRAPE_TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// How a node's last refresh ended.
#[derive(Clone, Copy)]
struct Outcome {
    at: Instant,
    has_failed: bool,
    /// It took longer than a request waits.
    was_slow: bool,
}

#[derive(Default)]
struct NodeState {
    storage: Storage,
    outcome: Option<Outcome>,
}

impl NodeState {
    fn recent(&self, age: Duration) -> Option<Outcome> {
        self.outcome.filter(|outcome| outcome.at.elapsed() < age)
    }
}

/// One or two scrapes of a node.
struct Refresh {
    /// After this, no request waits for it.
    deadline: Instant,
    /// Closed when the task has ended.
    done: watch::Receiver<()>,
    task: Task,
}

#[derive(Default)]
struct Node {
    state: Arc<Mutex<NodeState>>,
    refresh: Option<Refresh>,
}

pub(crate) struct Scraper {
    kubelets: Arc<dyn KubeletClient>,
    nodes: Mutex<HashMap<String, Node>>,
    permits: Arc<Semaphore>,
    slow_permits: Arc<Semaphore>,
}

impl Scraper {
    pub(crate) fn new(kubelets: Arc<dyn KubeletClient>) -> Scraper {
        Scraper {
            kubelets,
            nodes: Mutex::default(),
            permits: Arc::new(Semaphore::new(CONCURRENCY)),
            slow_permits: Arc::new(Semaphore::new(SLOW_CONCURRENCY)),
        }
    }

    /// Forgets the other nodes.
    pub(crate) fn retain(&self, keeps: impl Fn(&str) -> bool) {
        self.nodes.lock().retain(|name, _| keeps(name));
    }

    /// Scrapes those of the nodes that are due, and waits for all but the slow ones.
    pub(crate) async fn refresh(&self, wanted: &Wanted<'_>) {
        let pending = wanted.iter().filter_map(|(node, pods)| self.start(node, pods));
        join_all(pending.map(|(deadline, mut done)| async move {
            let _ = tokio::time::timeout_at(deadline, done.changed()).await;
        }))
        .await;
    }

    /// Reads a node's metrics, unless its last scrape has failed or is too old.
    pub(crate) fn read<T>(&self, node: &str, read: impl FnOnce(&Storage) -> Option<T>) -> Option<T> {
        let state = self.nodes.lock().get(node)?.state.clone();
        let state = state.lock();
        state.recent(MAX_AGE).filter(|outcome| !outcome.has_failed).and_then(|_| read(&state.storage))
    }

    /// Starts or joins a refresh, unless the cached result will do.
    fn start(&self, name: &str, pods: &[ObjectKey]) -> Option<(Instant, watch::Receiver<()>)> {
        let mut nodes = self.nodes.lock();
        let node = nodes.entry(name.to_owned()).or_default();
        if node.refresh.as_ref().is_none_or(|refresh| refresh.task.is_finished()) {
            let state = node.state.lock();
            let has_pods = || pods.iter().all(|pod| state.storage.pod(pod).is_some());
            let will_do =
                |outcome: Outcome| outcome.has_failed || outcome.at.elapsed() < SAMPLE_INTERVAL || has_pods();
            if state.recent(CACHE_TTL).is_some_and(will_do) {
                return None;
            }
            let (permits, wait) = match state.recent(MAX_AGE).is_some_and(|outcome| outcome.was_slow) {
                true => (&self.slow_permits, Duration::ZERO),
                false => (&self.permits, MAX_WAIT),
            };
            let target = Target {
                name: name.to_owned(),
                state: node.state.clone(),
                kubelets: self.kubelets.clone(),
                permits: permits.clone(),
            };
            let (running, done) = watch::channel(());
            let task = Task::spawn(async move {
                target.refresh().await;
                drop(running);
            });
            node.refresh = Some(Refresh { deadline: Instant::now() + wait, done, task });
        }
        node.refresh.as_ref().map(|refresh| (refresh.deadline, refresh.done.clone()))
    }
}

/// What the task of a refresh works with.
struct Target {
    name: String,
    state: Arc<Mutex<NodeState>>,
    kubelets: Arc<dyn KubeletClient>,
    permits: Arc<Semaphore>,
}

impl Target {
    async fn refresh(&self) {
        // Without the time in the queue, which is not this node's fault.
        let mut took = Duration::ZERO;
        let mut result = self.scrape(&mut took).await;
        if result.is_ok() && !self.state.lock().storage.is_complete() {
            sleep(SAMPLE_INTERVAL).await;
            took += SAMPLE_INTERVAL;
            result = self.scrape(&mut took).await;
        }
        let outcome = Outcome { at: Instant::now(), has_failed: result.is_err(), was_slow: took >= MAX_WAIT };
        let previous = self.state.lock().outcome.replace(outcome);
        match (result, previous.is_some_and(|previous| previous.has_failed)) {
            (Err(error), false) => {
                tracing::warn!(node = self.name, %error, "failed to scrape a node's metrics")
            }
            (Err(error), true) => {
                tracing::debug!(node = self.name, %error, "failed to scrape a node's metrics")
            }
            (Ok(()), _) => {}
        }
    }

    async fn scrape(&self, took: &mut Duration) -> Result<(), ScrapeError> {
        let _permit = self.permits.acquire().await;
        let began = Instant::now();
        let batch = self.fetch().await;
        *took += began.elapsed();
        self.state.lock().storage.store(batch?);
        Ok(())
    }

    async fn fetch(&self) -> Result<Batch, ScrapeError> {
        let response = self.kubelets.send(&self.name, Request::get("/metrics/resource".to_owned()));
        let body = timeout(SCRAPE_TIMEOUT, response).await.map_err(|_| ScrapeError::Timeout)??;
        Ok(tokio::task::spawn_blocking(move || decode(&body)).await??)
    }
}

#[cfg(test)]
mod tests;
