//! `--node-autonomy`: a checkpoint of all that the node reads from the API, from which it starts its pods while no
//! server is reachable. K3s has no counterpart; OpenYurt's YurtHub is similar.
//!
//! It sits below the node's clients, so the kubelet and the network run their usual code. Only reads are replayed.
//! Writes always go to a server, and fail without one: nothing is queued, and there is nothing to merge afterwards.

mod cache;
mod client;
mod disk;
mod endpoints;
mod key;
mod object;
mod pods;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use skiff_health::{Area, Check};
use skiff_kube::api::networking::v1::NetworkPolicy;
use skiff_kube::core::{Node, Pod, Secret};
use skiff_kube::{Api, Client, Error, Object, Selector, memory};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use self::cache::Cache;
use self::client::RecordingClient;
use self::endpoints::LocalPods;
use self::key::{Key, Target};

/// How long a node tries the servers before it does without them.
pub const SERVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Under the agent's directory.
const DIR: &str = "autonomy";
const TICK: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The bounds of the size limit, which is a 32nd of the process's memory.
const MIN_BYTES: usize = 8 << 20;
const MAX_BYTES: usize = 64 << 20;
/// A file that keeps changing is rewritten at this rate, but at least every [`MAX_WRITE_DELAY`].
const WRITE_BYTES_PER_SECOND: usize = 16 << 10;
const MAX_WRITE_DELAY: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    Online,
    /// At the start, and after a request has failed.
    Probing,
    Offline,
}

/// The checkpoint of one node.
pub struct Autonomy {
    dir: PathBuf,
    node: String,
    cache: Mutex<Cache>,
    link: watch::Sender<Link>,
    local_pods: watch::Sender<LocalPods>,
    /// When files may be written again. It is locked while any is written.
    next_writes: Mutex<BTreeMap<Key, Instant>>,
}

/// A server that refuses a request is reachable; one without its datastore is as good as none.
fn is_outage(error: &Error) -> bool {
    matches!(error, Error::Transport(_) | Error::Status { code: 500.., .. })
}

fn size_limit() -> usize {
    memory::budget(32, MIN_BYTES, MAX_BYTES)
}

impl Autonomy {
    /// Loads what an earlier run has saved in the agent's directory. It blocks.
    pub fn open(agent_dir: &Path, node: &str) -> Arc<Autonomy> {
        let dir = agent_dir.join(DIR);
        Arc::new(Autonomy {
            cache: Mutex::new(Cache::new(node, disk::load(&dir))),
            dir,
            node: node.to_owned(),
            link: watch::Sender::new(Link::Probing),
            local_pods: watch::Sender::default(),
            next_writes: Mutex::default(),
        })
    }

    /// Deletes the checkpoint, if there is one. It blocks.
    pub fn remove(agent_dir: &Path) {
        if let Err(error) = disk::remove_all(&agent_dir.join(DIR)) {
            tracing::warn!(%error, "failed to delete the checkpoint of --node-autonomy, which has Secrets");
        }
    }

    /// Puts the checkpoint below a client.
    pub fn wrap(self: &Arc<Self>, inner: Arc<dyn Client>) -> Arc<dyn Client> {
        Arc::new(RecordingClient {
            autonomy: self.clone(),
            inner,
            local_pods: Mutex::new(self.local_pods.subscribe()),
        })
    }

    /// Probes the servers and saves the checkpoint, until dropped. `client` is the kubelet's, not wrapped.
    pub fn run(self: Arc<Self>, client: Arc<dyn Client>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(
                self.monitor(&client),
                self.keep_saved(),
                self.fetch_secrets(self.wrap(client.clone()))
            );
        })
    }

    /// While there is no server, hands the kubelet its saved Node, and updates endpoints by the status of its `pods`.
    pub async fn follow_kubelet(
        &self,
        restore_node: impl Fn(Node),
        pods: impl Fn() -> Vec<Arc<Pod>>,
    ) -> Infallible {
        loop {
            self.wait_for(Link::Offline).await;
            self.saved_node().into_iter().for_each(&restore_node);
            while *self.link.borrow() == Link::Offline {
                let current = endpoints::local_pods(&pods());
                if *self.local_pods.borrow() != current {
                    self.local_pods.send_replace(current);
                }
                sleep(TICK).await;
            }
            self.local_pods.send_replace(LocalPods::new());
        }
    }

    /// Saves all changes now.
    pub async fn flush(self: Arc<Self>) {
        let saved = spawn_blocking(move || self.save(Instant::now() + MAX_WRITE_DELAY)).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, "failed to save the node's checkpoint");
        }
    }

    fn saved_node(&self) -> Option<Node> {
        let mut node: Node = self.cache.lock().get("", &self.node)?;
        // Without one, a patch that is computed from it would have no precondition.
        node.metadata.resource_version = Some(skiff_kube::checkpoint::RESOURCE_VERSION.to_owned());
        Some(node)
    }

    async fn wait_for(&self, state: Link) {
        let _ = self.link.subscribe().wait_for(|link| *link == state).await;
    }

    fn observe(&self, error: &Error) {
        self.link.send_if_modified(|link| {
            let is_news = *link == Link::Online && is_outage(error);
            if is_news {
                *link = Link::Probing;
            }
            is_news
        });
    }

    async fn monitor(&self, client: &Arc<dyn Client>) {
        let (nodes, check) = (Api::<Node>::all(client), Check::new(Area::Node));
        loop {
            self.wait_for(Link::Probing).await;
            let mut reached = std::pin::pin!(async {
                while nodes.get(&self.node).await.is_err_and(|error| is_outage(&error)) {
                    sleep(PROBE_INTERVAL).await;
                }
            });
            if timeout(SERVER_TIMEOUT, &mut reached).await.is_err() {
                let message = "no server is reachable; the node runs from its checkpoint";
                tracing::warn!("{message}");
                check.fail(message);
                self.log_waiting_pods();
                self.link.send_replace(Link::Offline);
                reached.await;
                tracing::info!("a server is reachable again; reconciling the node with it");
                check.pass();
            }
            self.link.send_replace(Link::Online);
            sleep(PROBE_INTERVAL).await;
        }
    }

    fn log_waiting_pods(&self) {
        let cache = self.cache.lock();
        let restored = cache.decoded::<Pod>(&cache.own_pods).filter(|_| !cache.is_live(&cache.own_pods));
        for pod in restored.filter(|pod| !skiff_kube::pod::is_terminal(pod) && pods::must_wait(&cache, pod)) {
            tracing::info!(pod = %pod.key(), "the pod must not run twice, so it does not start without a server");
        }
    }

    async fn fetch_secrets(&self, client: Arc<dyn Client>) {
        let mut tried = BTreeSet::new();
        loop {
            sleep(2 * TICK).await;
            self.wait_for(Link::Online).await;
            let mut missing = self.cache.lock().missing_secrets();
            for secret in &missing - &tried {
                let listed = Api::<Secret>::namespaced(&client, &secret.namespace)
                    .list(&Selector::name(&secret.name))
                    .await;
                if listed.is_err_and(|error| error.is_transient()) {
                    missing.remove(&secret);
                }
            }
            tried = missing;
        }
    }

    async fn keep_saved(self: &Arc<Self>) {
        let (check, mut reported) = (Check::new(Area::Node), Vec::new());
        loop {
            sleep(TICK).await;
            if *self.link.borrow() == Link::Online {
                self.cache.lock().collect_garbage(TICK);
            }
            if self.cache.lock().dirty.is_empty() {
                continue;
            }
            let (this, now) = (self.clone(), Instant::now());
            let saved = spawn_blocking(move || this.save(now)).await.map_err(io::Error::from).flatten();
            let mut problems = Vec::from_iter(
                saved.err().map(|error| format!("failed to save the node's checkpoint: {error}")),
            );
            problems.extend(self.cache.lock().evicted().map(|key| {
                let (Target { resource, namespace, name }, mib) = (&key.target, size_limit() >> 20);
                let which = if name.is_empty() { String::new() } else { format!(" {namespace}/{name}") };
                format!(
                    "the node's checkpoint lacks {resource}{which}: it has reached its limit of {mib} MiB"
                )
            }));
            problems
                .iter()
                .filter(|problem| !reported.contains(*problem))
                .for_each(|problem| tracing::warn!("{problem}"));
            check.set(problems.clone());
            reported = problems;
        }
    }

    /// Writes the files that are out of date and due. It blocks.
    fn save(&self, now: Instant) -> io::Result<()> {
        let (mut next_writes, limit) = (self.next_writes.lock(), size_limit());
        next_writes.retain(|_, at| *at > now);
        let mut cache = self.cache.lock();
        cache.enforce_limit(limit);
        let own_pods = cache.own_pods.clone();
        let changes = cache.dirty.iter().map(|key| (key.clone(), cache.stored(key)));
        let mut due: Vec<_> =
            changes.filter(|(key, objects)| objects.is_none() || !next_writes.contains_key(key)).collect();
        for (key, _) in &due {
            cache.dirty.remove(key);
        }
        drop(cache);
        // After a power cut, no pod is newer than the policies or lacks what it uses.
        due.sort_by_key(|(key, _)| *key == own_pods);
        for (index, (key, objects)) in due.iter().enumerate() {
            if let Err(error) = disk::write(&self.dir, key, objects.as_ref()) {
                self.cache.lock().dirty.extend(due[index..].iter().map(|(key, _)| key.clone()));
                return Err(error);
            }
            if *key != own_pods && !key.target.is::<NetworkPolicy>() {
                let seconds = objects.as_ref().map_or(0, cache::size) / WRITE_BYTES_PER_SECOND;
                next_writes
                    .insert(key.clone(), now + Duration::from_secs(seconds as u64).min(MAX_WRITE_DELAY));
            }
        }
        Ok(())
    }
}
