//! Keeps one `ETCDSnapshotFile` object for each entry of the index, and drops the entries of servers that are gone.
//! K3s: `ReconcileSnapshotData` and `emitEvent` of `pkg/etcd/snapshot.go`.
//!
//! It runs on every server with an API server, without leader election: all compute the same objects, and the one
//! whose write succeeds records the event.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use serde_json::{Value, json};
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::Node;
use skiff_kube::events::Recorder;
use skiff_kube::{Backoff, Error, Lister, Loopback, ObjectKey, Patch};
use skiff_store::watch::WatchItem;
use tokio::time::MissedTickBehavior;

use super::SnapshotManager;
use super::index::{self, SnapshotIndex};
use super::object::{API_VERSION, EtcdSnapshotFile, KIND, crd};
use crate::supervisor::Supervisor;

/// The field manager, and the component in events.
const COMPONENT: &str = "skiff-supervisor";
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// On the objects in a restored K3s datastore. Nothing else would remove it.
const K3S_FINALIZER: &str = "wrangler.cattle.io/managed-etcd-snapshots-controller";

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Api(#[from] Error),
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
    #[error("a watch has ended")]
    WatchEnded,
}

impl SnapshotManager {
    /// Maintains the `ETCDSnapshotFile` objects, until dropped. The S3 config Secret is read through this client too.
    pub async fn run_controller(&self, client: Arc<dyn Loopback>, supervisor: &Supervisor) {
        self.config_secrets.set_client(client.clone());
        tokio::join!(self.sync_objects(&client, supervisor), self.forget_deleted_nodes(&client));
    }

    async fn sync_objects(&self, client: &Arc<dyn Loopback>, supervisor: &Supervisor) {
        let recorder = Recorder::start(client.clone(), COMPONENT, &self.node);
        let mut backoff = RETRY;
        loop {
            let Err(error) = self.list_and_watch(client, &recorder, supervisor, &mut backoff).await;
            match &error {
                SyncError::Api(cause)
                    if !cause.is_transient() && !cause.is_conflict() && cause.code() != Some(410) =>
                {
                    tracing::warn!(%error, "failed to reconcile ETCDSnapshotFile objects; retrying");
                }
                _ => tracing::debug!(%error, "failed to reconcile ETCDSnapshotFile objects; retrying"),
            }
            tokio::time::sleep(backoff.delay()).await;
        }
    }

    async fn list_and_watch(
        &self,
        client: &Arc<dyn Loopback>,
        recorder: &Recorder,
        supervisor: &Supervisor,
        backoff: &mut Backoff,
    ) -> Result<Infallible, SyncError> {
        let resource = skiff_kube::crd::install(client, COMPONENT, &crd(), (API_VERSION, KIND)).await?;
        let lister = Lister::dynamic(client, resource)?;
        let mut object_events = lister.events_after(lister.snapshot().await?.1);
        let mut index_events = index::watch(&self.records, self.store.vitals().revision + 1);
        // Its first tick is immediate.
        let mut resync = tokio::time::interval(self.settings.reconcile);
        resync.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let objects = Objects { lister, context: ReconcileContext::new(client.clone(), recorder.clone()) };
        loop {
            tokio::select! {
                _ = resync.tick() => self.forget_servers(&supervisor.removed_servers().await?).await?,
                Some(events) = object_events.next() => drop(events?),
                item = index_events.next() => match item {
                    Some(WatchItem::Events { events, .. }) if events.is_empty() => continue,
                    Some(WatchItem::Events { .. }) => {}
                    _ => return Err(SyncError::WatchEnded),
                },
            }
            // The objects are listed first, so that one that another server has just created is in the index.
            let existing = objects.list()?;
            objects.reconcile(existing, &SnapshotIndex::read(&self.records).await?).await?;
            backoff.reset();
        }
    }

    /// A server with `--disable-agent` has no Node, so only one that was seen counts as deleted.
    async fn forget_deleted_nodes(&self, client: &Arc<dyn Loopback>) {
        let (mut seen, mut backoff) = (BTreeSet::new(), RETRY);
        loop {
            let Err(error) = self.watch_nodes(client, &mut seen).await;
            tracing::debug!(%error, "failed to drop the snapshot records of deleted Nodes; retrying");
            tokio::time::sleep(backoff.delay()).await;
        }
    }

    async fn watch_nodes(
        &self,
        client: &Arc<dyn Loopback>,
        seen: &mut BTreeSet<String>,
    ) -> Result<Infallible, SyncError> {
        let nodes = Lister::<Node>::new(client)?;
        let (listed, revision) = nodes.snapshot().await?;
        let listed: BTreeSet<String> = listed.iter().map(|node| node.name().to_owned()).collect();
        self.forget_servers(&(&*seen - &listed)).await?;
        *seen = listed;
        let mut batches = nodes.events_after(revision);
        loop {
            for event in batches.next().await.ok_or(SyncError::WatchEnded)?? {
                match (event.old, event.new) {
                    (None, Some(node)) => _ = seen.insert(node.name().to_owned()),
                    (Some(node), None) => {
                        self.forget_servers(&BTreeSet::from([node.name().to_owned()])).await?;
                        seen.remove(node.name());
                    }
                    _ => {}
                }
            }
        }
    }

    /// Drops the entries of other servers' local snapshots. A server that still runs adds its own again.
    async fn forget_servers(&self, names: &BTreeSet<String>) -> Result<(), SyncError> {
        if !names.is_empty() {
            let index = SnapshotIndex::read(&self.records).await?;
            let is_gone = |storage: &str| storage != self.node && names.contains(storage);
            index.settle(Vec::new(), |file| !file.is_in_bucket() && is_gone(file.storage())).await?;
        }
        Ok(())
    }
}

/// The cluster's `ETCDSnapshotFile` objects.
struct Objects {
    lister: Lister<Value>,
    context: ReconcileContext,
}

impl Objects {
    fn list(&self) -> Result<BTreeMap<String, EtcdSnapshotFile>, Error> {
        self.lister.all().iter().map(|object| Ok((object.name().to_owned(), object.project()?))).collect()
    }

    /// A write that fails holds up no other; the first error is returned.
    async fn reconcile(
        &self,
        mut existing: BTreeMap<String, EtcdSnapshotFile>,
        index: &SnapshotIndex,
    ) -> Result<(), Error> {
        // By name: with a shared directory, several servers list the same file.
        let desired = index.files().map(EtcdSnapshotFile::new);
        let desired: BTreeMap<_, _> = desired.map(|object| (object.name().to_owned(), object)).collect();
        let mut result = Ok(());
        for (name, desired) in &desired {
            result = result.and(match existing.remove(name) {
                None => self.create(desired).await,
                Some(object) if object.metadata.deletion_timestamp.is_some() => self.delete(&object).await,
                Some(object) if object.matches(desired) => Ok(()),
                Some(_) => self.patch(name, desired.to_json()).await,
            });
        }
        for object in existing.values() {
            result = result.and(self.delete(object).await);
        }
        self.context.wait_for_cache().await?;
        result
    }

    async fn create(&self, desired: &EtcdSnapshotFile) -> Result<(), Error> {
        let request = self.lister.resource().create("", desired.to_json().to_string().into_bytes());
        let created: EtcdSnapshotFile = match self.context.write(&self.lister, request).await {
            Err(error) if error.is_already_exists() => return Ok(()),
            written => serde_json::from_slice(&written?)?,
        };
        let (name, node) = (&created.spec.snapshot_name, &created.spec.node_name);
        let (recorder, reference) = (self.context.recorder(), created.reference());
        match &created.status.error {
            None => {
                recorder.normal(&reference, "ETCDSnapshotCreated", format!("Snapshot {name} saved on {node}"))
            }
            Some(error) => {
                let message = format!("Failed to save snapshot {name} on {node}: {}", error.message);
                recorder.warning(&reference, "ETCDSnapshotFailed", message);
            }
        }
        Ok(())
    }

    async fn patch(&self, name: &str, patch: Value) -> Result<(), Error> {
        let request = self.lister.resource().patch(&ObjectKey::new("", name), "", &Patch::Merge(patch));
        match self.context.write(&self.lister, request).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn delete(&self, object: &EtcdSnapshotFile) -> Result<(), Error> {
        let metadata = &object.metadata;
        let (k3s, others): (Vec<_>, Vec<_>) =
            metadata.finalizers.iter().flatten().partition(|finalizer| *finalizer == K3S_FINALIZER);
        if !k3s.is_empty() {
            let metadata = json!({ "finalizers": others, "resourceVersion": metadata.resource_version });
            self.patch(object.name(), json!({ "metadata": metadata })).await?;
        }
        if metadata.deletion_timestamp.is_some() {
            return Ok(());
        }
        let options = delete_options(metadata.uid.as_deref().unwrap_or_default());
        let request = self.lister.resource().delete(&ObjectKey::new("", object.name()), &options)?;
        match self.context.write(&self.lister, request).await {
            Err(error) if !error.is_not_found() => return Err(error),
            Ok(_) if object.status.error.is_none() => {
                let message = format!("Snapshot {} deleted", object.spec.snapshot_name);
                self.context.recorder().normal(&object.reference(), "ETCDSnapshotDeleted", message);
            }
            _ => {}
        }
        Ok(())
    }
}
