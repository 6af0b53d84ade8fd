//! Finds the claims and volumes that need work, and runs the workers.
//!
//! Workers wait for nodes, which may hang until a deadline. So there are many more of them than in other
//! controllers, behind a queue of their own. Upstream: `ProvisionController.Run`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use skiff_kube::api::storage::v1::StorageClass;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim};
use skiff_kube::events::Recorder;
use skiff_kube::recovery::recover;
use skiff_kube::workqueue::Queue;
use skiff_kube::{Backoff, Cached, Error, KubeletClient, Lister, Loopback, Object, ObjectKey, WatchEvent};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::config::{self, Config};
use crate::error::Failure;
use crate::volumes::volume_has_work;
use crate::{FIELD_MANAGER, PROVISIONER, RETRY, log_failure, objects};

const WORKERS: usize = 128;
/// How often a leader checks whether it is still needed.
const IDLE_PERIOD: Duration = Duration::from_secs(30);
/// The delays after failures, which no change of the object cuts short.
const COOLDOWN: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));
/// For how many nodes a claim's failures are remembered.
const MAX_COOLDOWNS: usize = 64;

/// How a sync ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// An event has the reason.
    Failed,
}

/// The failures of a claim on one node, or of a volume.
struct Cooldown {
    attempts: usize,
    backoff: Backoff,
    until: Instant,
}

/// By object, and then by what was attempted.
type Cooldowns = Mutex<HashMap<ObjectKey, HashMap<Attempt, Cooldown>>>;

/// What makes the sync of a claim a different attempt; the default for a volume.
#[derive(Default, PartialEq, Eq, Hash)]
struct Attempt {
    uid: String,
    node: Option<String>,
    is_deleting: bool,
}

pub(crate) struct Provisioner {
    client: Arc<dyn Loopback>,
    recorder: Recorder,
    pub(crate) kubelets: Arc<dyn KubeletClient>,
    pub(crate) claims: Lister<PersistentVolumeClaim>,
    pub(crate) volumes: Lister<PersistentVolume>,
    pub(crate) classes: Lister<StorageClass>,
    pub(crate) nodes: Lister<Node>,
    config_maps: Lister<ConfigMap>,
    /// `--local-storage-keep-deleted`.
    pub(crate) keep_deleted: Mutex<Duration>,
    /// The nodes that may have kept directories.
    pub(crate) keeping: Mutex<HashSet<String>>,
}

impl Provisioner {
    pub(crate) fn new(
        client: Arc<dyn Loopback>,
        kubelets: Arc<dyn KubeletClient>,
    ) -> Result<Provisioner, Error> {
        Ok(Provisioner {
            recorder: Recorder::start(client.clone(), PROVISIONER, ""),
            kubelets,
            claims: Lister::new(&client)?,
            volumes: Lister::new(&client)?,
            classes: Lister::new(&client)?,
            nodes: Lister::new(&client)?,
            config_maps: Lister::new(&client)?,
            keep_deleted: Mutex::default(),
            keeping: Mutex::default(),
            client,
        })
    }

    pub(crate) fn context(&self) -> ReconcileContext {
        ReconcileContext::new(self.client.clone(), self.recorder.clone())
    }

    pub(crate) async fn get_live<K: Object>(
        &self,
        lister: &Lister<K>,
        key: &ObjectKey,
    ) -> Result<Option<K>, Error> {
        match self.context().get_live(lister, key).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    pub(crate) fn config_map(&self) -> Result<Option<ConfigMap>, Error> {
        self.config_maps.get_decoded(&ObjectKey::new(config::NAMESPACE, config::NAME))
    }

    pub(crate) fn config(&self, class: &str) -> Result<Config, Failure> {
        Ok(Config::new(self.config_map()?.as_ref(), class)?)
    }

    pub(crate) fn claim_has_work(&self, claim: &PersistentVolumeClaim) -> bool {
        objects::needs_volume(claim) || objects::is_pending(claim) || self.volume_to_expand(claim).is_some()
    }

    fn is_busy_claim(&self, claim: &Cached<PersistentVolumeClaim>) -> bool {
        claim.decode().is_ok_and(|claim| self.claim_has_work(&claim))
    }

    fn has_work(&self) -> bool {
        self.claims.all().iter().any(|claim| self.is_busy_claim(claim))
            || self.volumes.all().iter().any(is_busy_volume)
    }

    pub(crate) async fn wait_for_work(&self) -> Result<(), Error> {
        tokio::try_join!(
            self.classes.wait_for_sync(),
            self.nodes.wait_for_sync(),
            self.config_maps.wait_for_sync()
        )?;
        let mut claims = self.claims.events_after(self.claims.snapshot().await?.1);
        let mut volumes = self.volumes.events_after(self.volumes.snapshot().await?.1);
        let mut found = self.has_work();
        while !found {
            found = tokio::select! {
                batch = claims.next() => {
                    batch.ok_or(Error::NotSynced)??.iter().flat_map(|event| &event.new).any(|claim| self.is_busy_claim(claim))
                }
                batch = volumes.next() => {
                    batch.ok_or(Error::NotSynced)??.iter().flat_map(|event| &event.new).any(is_busy_volume)
                }
            };
        }
        Ok(())
    }

    pub(crate) async fn run_until_idle(&self) {
        let (sender, keys) = mpsc::channel(WORKERS);
        let events = Arc::new(Events { claims: self.claims.clone(), volumes: self.volumes.clone(), sender });
        tokio::select! {
            () = skiff_kube::controller::run(events, self.client.clone(), self.recorder.clone()) => {}
            () = self.run_workers(keys) => {}
        }
    }

    async fn run_workers(&self, mut keys: mpsc::Receiver<ObjectKey>) {
        let cooldowns = Cooldowns::default();
        let (mut queue, mut workers) = (Queue::new(RETRY), FuturesUnordered::new());
        let mut idle = std::pin::pin!(sleep(IDLE_PERIOD));
        loop {
            while workers.len() < WORKERS
                && let Some(key) = queue.next(Instant::now())
            {
                let cooldowns = &cooldowns;
                workers.push(async move { (self.sync(&key, cooldowns).await, key) });
            }
            let wakes = queue.next_deadline().filter(|_| workers.len() < WORKERS);
            tokio::select! {
                Some(key) = keys.recv() => queue.add(key),
                Some((delay, key)) = workers.next() => queue.succeeded(key, delay, Instant::now()),
                () = sleep_until(wakes.unwrap_or_else(Instant::now)), if wakes.is_some() => {}
                () = &mut idle => {
                    if workers.is_empty() && !self.has_work() {
                        return;
                    }
                    idle.as_mut().reset(Instant::now() + IDLE_PERIOD);
                }
            }
        }
    }

    /// Returns when to sync again.
    ///
    /// The scheduler may select a node that has just failed again, so each node of a claim has a back-off of its
    /// own, which outlives the removal of `selected-node`.
    async fn sync(&self, key: &ObjectKey, cooldowns: &Cooldowns) -> Option<Duration> {
        let is_volume = key.namespace.is_empty();
        let attempt = match is_volume {
            true => self.volumes.get(key).filter(is_busy_volume).map(|_| Attempt::default()),
            false => {
                let claim = self.claims.get(key).and_then(|claim| claim.decode().ok());
                claim.filter(|claim| self.claim_has_work(claim)).map(|claim| Attempt {
                    uid: claim.uid().to_owned(),
                    node: objects::selected_node(&claim).map(str::to_owned),
                    is_deleting: claim.is_deleting(),
                })
            }
        };
        let Some(attempt) = attempt else {
            cooldowns.lock().remove(key);
            return None;
        };
        let attempts = match cooldowns.lock().get(key).and_then(|all| all.get(&attempt)) {
            Some(cooldown) if cooldown.until > Instant::now() => {
                return Some(cooldown.until - Instant::now());
            }
            cooldown => cooldown.map_or(0, |cooldown| cooldown.attempts),
        };
        let context = self.context();
        let result = match is_volume {
            true => recover(self.sync_volume(&context, key)).await,
            false => recover(self.sync_claim(&context, key, attempts)).await,
        };
        let visible = context.wait_for_cache().await;
        match result.and_then(|outcome| visible.map(|()| outcome)) {
            Ok(Outcome::Done) => return None,
            Ok(Outcome::Failed) => {}
            Err(error) => log_failure(&error, &key.to_string()),
        }
        let mut cooldowns = cooldowns.lock();
        let all = cooldowns.entry(key.clone()).or_default();
        if all.len() == MAX_COOLDOWNS && !all.contains_key(&attempt) {
            all.clear();
        }
        let cooldown =
            all.entry(attempt).or_insert(Cooldown { attempts, backoff: COOLDOWN, until: Instant::now() });
        let delay = cooldown.backoff.delay();
        (cooldown.attempts, cooldown.until) = (attempts + 1, Instant::now() + delay);
        Some(delay)
    }

    pub(crate) async fn remove_finalizers(&self) -> Result<(), Error> {
        let (context, mut result) = (self.context(), Ok(()));
        for claim in self.claims.snapshot().await?.0.iter().filter_map(|claim| claim.decode().ok()) {
            if objects::is_pending(&claim) {
                result = result.and(self.set_pending(&context, &claim, &[]).await.map(drop));
            }
        }
        for volume in self.volumes.snapshot().await?.0.iter().filter_map(|volume| volume.decode().ok()) {
            if objects::is_recorded(&volume) {
                result = result.and(self.set_finalizer(&context, &volume, |_| false).await);
            }
        }
        result
    }
}

fn is_busy_volume(volume: &Cached<PersistentVolume>) -> bool {
    volume.decode().is_ok_and(|volume| volume_has_work(&volume))
}

/// Passes the keys of changed claims and volumes to the workers.
struct Events {
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
    sender: mpsc::Sender<ObjectKey>,
}

#[async_trait]
impl Controller for Events {
    fn name(&self) -> &'static str {
        FIELD_MANAGER
    }

    /// What fails for a Node, a StorageClass or the ConfigMap is retried after its cooldown.
    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.claims.watch(WatchEvent::keys), self.volumes.watch(WatchEvent::keys)]
    }

    async fn reconcile(&self, _: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        _ = self.sender.send(key.clone()).await;
        Ok(None)
    }
}
