//! The garbage collector: deletes objects whose ownerReferences all point to absent owners, and carries out
//! foreground and orphan deletion.
//!
//! It never scans: a graph of all ownerReferences, fed by one metadata watch and by monitors of the aggregated APIs,
//! names the objects to process.
//!
//! Upstream: `pkg/controller/garbagecollector`.

mod absent;
mod discovery;
mod inherited;
mod monitor;

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_kube::core::ObjectReference;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::events::Recorder;
use skiff_kube::meta::{DeleteOptions, OwnerReference, Preconditions};
use skiff_kube::metadata::{Metadata, MetadataEvent, PartialObjectMetadata};
use skiff_kube::recovery::recover;
use skiff_kube::workqueue::Queue;
use skiff_kube::{Backoff, Error, Loopback, ObjectKey, Patch};
use skiff_kubeapis::ownership::{self, FOREGROUND, Graph, ORPHAN, Propagation};
use tokio::time::Instant;

use self::absent::{Absence, AbsentOwners};
use self::discovery::{Discovery, deletable_resources};
use self::monitor::Monitors;
use crate::manager::{ControllerContext, ControllerName};

/// Objects that are processed at a time.
const WORKERS: usize = 16;
/// The delays before an object is processed again after an error.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(300));
/// The delay before the graph is rebuilt after a failed watch.
const RELIST_DELAY: Duration = Duration::from_secs(1);
/// How often a patch is tried while others keep writing the object.
const CONFLICT_RETRIES: usize = 16;
/// How long after a start an owner waits for its dependents in aggregated APIs to be listed.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

type Node = ownership::Node<Arc<ApiResource>>;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let Some(client) = context.client_of(ControllerName::GarbageCollector) else { return Ok(()) };
    let discovery = Discovery::new(&client)?;
    context.spawn_with(client.clone(), discovery.clone());
    let recorder = context.recorder.with_client(client.clone()).for_component("garbage-collector-controller");
    context.spawn_task(run(client, recorder, discovery));
    Ok(())
}

async fn run(client: Arc<dyn Loopback>, recorder: Recorder, discovery: Discovery) {
    let (graph, absent) = (Mutex::default(), Mutex::default());
    let (mut monitors, started) = (Monitors::new(client.clone()), Instant::now());
    loop {
        match recover(list_and_watch(
            &*client,
            &recorder,
            &graph,
            &absent,
            &discovery,
            &mut monitors,
            started,
        ))
        .await
        {
            Ok(()) => tracing::debug!("served resources changed; resyncing the garbage collector"),
            Err(error) => {
                tracing::warn!(%error, "garbage collector watch failed; relisting");
                tokio::time::sleep(RELIST_DELAY).await;
            }
        }
    }
}

/// Collects garbage until the served resources change.
async fn list_and_watch(
    client: &dyn Loopback,
    recorder: &Recorder,
    current: &Mutex<Graph<Arc<ApiResource>>>,
    absent: &Mutex<AbsentOwners>,
    discovery: &Discovery,
    monitors: &mut Monitors,
    started: Instant,
) -> Result<(), Error> {
    let (mut watch, mut graph) = (client.watch_metadata(), Graph::default());
    let mut owners = std::mem::take(&mut *current.lock()).into_owners();
    // The objects of a resource that is not listed may still exist.
    owners.retain(|(_, owner)| client.resource(&owner.resource.group, &owner.resource.plural).is_some());
    while let Some(page) = watch.next_page().await? {
        page.into_iter().for_each(|event| drop(graph.apply(event)));
    }
    let aggregated = &discovery.resources().await?;
    monitors.sync(aggregated);
    monitors.replay(|event| drop(apply_aggregated(&mut graph, event)));
    for (uid, owner) in owners.into_iter().filter(|(uid, _)| graph.get(uid).is_none()) {
        absent.lock().insert(uid, owner, Absence::Unlisted);
    }
    let mut queue = Queue::new(RETRY);
    graph.pending().into_iter().for_each(|uid| queue.add(uid));
    *current.lock() = graph;
    let mut rediscovered = pin!(discovery.changed(aggregated));
    let collector = &GarbageCollector {
        client,
        recorder,
        graph: current,
        absent,
        discovery,
        aggregated,
        monitors_synced: monitors.have_synced().into(),
        started,
    };
    let mut workers = FuturesUnordered::new();
    loop {
        while workers.len() < WORKERS
            && let Some(uid) = queue.next(Instant::now())
        {
            workers.push(async move { (recover(collector.process(&uid)).await, uid) });
        }
        let wakes = queue.next_deadline().filter(|_| workers.len() < WORKERS);
        tokio::select! {
            changes = watch.next_changes() => {
                let Some(changes) = changes? else { return Ok(()) };
                changes.into_iter().flat_map(|event| collector.apply(event)).for_each(|uid| queue.add(uid));
            }
            update = monitors.next_update() => match update {
                Some(event) => {
                    apply_aggregated(&mut collector.graph.lock(), event).into_iter().for_each(|uid| queue.add(uid));
                }
                None => collector.monitors_synced.store(monitors.have_synced(), Ordering::Relaxed),
            },
            () = &mut rediscovered => return Ok(()),
            Some((result, uid)) = workers.next(), if !workers.is_empty() => match result {
                Ok(()) => queue.succeeded(uid, None, Instant::now()),
                Err(error) => {
                    tracing::debug!(%uid, %error, "failed to garbage collect an object; requeued");
                    queue.failed(uid, Instant::now());
                }
            },
            () = tokio::time::sleep_until(wakes.unwrap_or_else(Instant::now)), if wakes.is_some() => {}
        }
    }
}

struct GarbageCollector<'a> {
    client: &'a dyn Loopback,
    recorder: &'a Recorder,
    graph: &'a Mutex<Graph<Arc<ApiResource>>>,
    absent: &'a Mutex<AbsentOwners>,
    discovery: &'a Discovery,
    /// The resources of aggregated APIs, in all their versions.
    aggregated: &'a [Arc<ApiResource>],
    monitors_synced: AtomicBool,
    started: Instant,
}

/// What an ownerReference points to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnerState {
    /// An owner that keeps the dependent alive.
    Solid,
    /// An owner in foreground deletion.
    WaitingForDependents,
    /// No object.
    Dangling,
}

fn key(node: &Node) -> ObjectKey {
    ObjectKey::new(&node.namespace, &node.name)
}

/// The merge patch of a list in the metadata, if a change makes a difference. An emptied list is removed.
fn list_patch<T: Clone + PartialEq + serde::Serialize>(
    field: &str,
    old: &[T],
    change: impl FnOnce(&mut Vec<T>),
) -> Option<Value> {
    let mut new = old.to_vec();
    change(&mut new);
    (new != old).then(|| json!({ field: (!new.is_empty()).then_some(new) }))
}

/// Applies a monitor's event; returns the objects to process.
fn apply_aggregated(graph: &mut Graph<Arc<ApiResource>>, event: MetadataEvent) -> Vec<ownership::Uid> {
    // An aggregated API may show an object of another resource, with its UID.
    let known = event.metadata.as_ref().and_then(|metadata| graph.get(&metadata.uid));
    if known.is_some_and(|known| known.resource != event.resource) { Vec::new() } else { graph.apply(event) }
}

impl GarbageCollector<'_> {
    /// Applies an event of the datastore; returns the objects to process.
    fn apply(&self, event: MetadataEvent) -> Vec<ownership::Uid> {
        let mut graph = self.graph.lock();
        if event.metadata.is_none()
            && let Some((uid, owner)) = graph.owner_at(&event.key)
        {
            self.absent.lock().insert(uid.clone(), owner.clone(), Absence::Deleted);
        }
        graph.apply(event)
    }

    fn has_synced(&self) -> bool {
        self.started.elapsed() >= SYNC_TIMEOUT
            || self.monitors_synced.load(Ordering::Relaxed) && self.discovery.is_complete(self.aggregated)
    }

    async fn process(&self, uid: &str) -> Result<(), Error> {
        let Some(node) = self.graph.lock().get(uid).cloned() else { return Ok(()) };
        let Some(live) = self.get_live(&node.resource, &key(&node), uid).await? else { return Ok(()) };
        if live.deletion_timestamp.is_none() {
            return self.attempt_to_delete(&node, &live).await;
        }
        let Some(policy) = Propagation::from_finalizers(&live) else { return Ok(()) };
        // A dependent that is not known yet would be deleted instead of orphaned.
        if !self.has_synced() {
            return Err(Error::NotSynced);
        }
        let dependents = self.graph.lock().dependents(uid);
        if policy == Propagation::Orphan {
            let mut result = Ok(());
            for dependent in dependents {
                result = result
                    .and(self.remove_owners(&dependent.node, &dependent.uid, &HashSet::from([uid])).await);
            }
            result?;
            self.remove_finalizer(&node, uid, ORPHAN).await
        } else if dependents.iter().any(|dependent| dependent.blocks) {
            // Each dependent is queued itself, and its deletion requeues this owner.
            Ok(())
        } else {
            self.remove_finalizer(&node, uid, FOREGROUND).await
        }
    }

    /// Reads the object with a UID, not from a cache. One that cannot be decoded is an error, never absent.
    async fn get_live(
        &self,
        resource: &ApiResource,
        key: &ObjectKey,
        uid: &str,
    ) -> Result<Option<Metadata>, Error> {
        let object: PartialObjectMetadata = match self.client.send(resource.get(key, "")).await {
            Ok(body) => serde_json::from_slice(&body)?,
            // A version that is no longer served returns 404 too, though its objects exist.
            Err(error) if error.is_not_found() && self.is_served(resource).await? => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(object.metadata).filter(|metadata| metadata.uid == uid))
    }

    async fn is_served(&self, resource: &ApiResource) -> Result<bool, Error> {
        if !self.aggregated.iter().any(|other| **other == *resource) {
            return Ok(self.client.resource_for_kind(&resource.api_version(), &resource.kind).is_some());
        }
        let served = deletable_resources(self.client, &resource.group, &resource.version).await?;
        Ok(served.iter().any(|other| **other == *resource))
    }

    /// Deletes an object if none of its owners is solid; otherwise removes its other ownerReferences.
    async fn attempt_to_delete(&self, node: &Node, live: &Metadata) -> Result<(), Error> {
        let (mut has_solid_owner, mut has_waiting_owner, mut obsolete) = (false, false, HashSet::new());
        for owner in live.owners() {
            match self.classify(owner, node, &live.uid).await? {
                OwnerState::Solid => has_solid_owner = true,
                state => {
                    has_waiting_owner |= state == OwnerState::WaitingForDependents;
                    obsolete.insert(owner.uid.as_str());
                }
            }
        }
        if obsolete.is_empty() {
            return Ok(());
        }
        if has_solid_owner {
            return self.remove_owners(node, &live.uid, &obsolete).await;
        }
        let dependents = self.graph.lock().dependents(&live.uid);
        let blocks = live.owners().iter().any(|owner| owner.block_owner_deletion == Some(true));
        if blocks && has_waiting_owner && dependents.iter().any(|dependent| dependent.node.waits.is_some()) {
            // Objects that own each other would wait for each other forever. The patch requeues this one.
            return self.unblock_owners(node, &live.uid).await;
        }
        // Foreground deletion cascades: an owner that waits for this object also waits for its dependents.
        let cascades = has_waiting_owner && !dependents.is_empty();
        let default = if cascades { Propagation::Foreground } else { Propagation::Background };
        let options = DeleteOptions {
            propagation_policy: Some(
                Propagation::from_finalizers(live).unwrap_or(default).as_str().to_owned(),
            ),
            // It may have been given another owner meanwhile.
            preconditions: Some(Preconditions {
                uid: Some(live.uid.clone()),
                resource_version: live.resource_version.clone(),
            }),
            ..DeleteOptions::default()
        };
        match self.client.send(node.resource.delete(&key(node), &options)?).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn classify(
        &self,
        owner: &OwnerReference,
        dependent: &Node,
        uid: &str,
    ) -> Result<OwnerState, Error> {
        let mut known = self.graph.lock().get(&owner.uid).cloned();
        if known.take_if(|known| !known.can_own(dependent)).is_some() {
            self.report_invalid_namespace(owner, dependent, uid);
            if inherited::is_inherited(self.client, dependent).await? {
                return Ok(OwnerState::Solid);
            }
        }
        Ok(match known {
            Some(known) if known.waits == Some(Propagation::Foreground) => OwnerState::WaitingForDependents,
            None if self.is_dangling(owner, dependent).await? => OwnerState::Dangling,
            _ => OwnerState::Solid,
        })
    }

    fn report_invalid_namespace(&self, owner: &OwnerReference, dependent: &Node, uid: &str) {
        let namespace = &*dependent.namespace;
        let reference = ObjectReference {
            api_version: Some(dependent.resource.api_version()),
            kind: Some(dependent.resource.kind.clone()),
            namespace: (!namespace.is_empty()).then(|| namespace.to_owned()),
            name: Some(dependent.name.to_string()),
            uid: Some(uid.to_owned()),
            ..ObjectReference::default()
        };
        let OwnerReference { api_version, kind, name, uid, .. } = owner;
        let owner = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
        let message = format!("ownerRef {owner} does not exist in namespace {namespace:?}");
        self.recorder.warning(&reference, "OwnerRefInvalidNamespace", message);
    }

    /// Whether an owner that is not in the graph, which may lag, is absent from its API too.
    async fn is_dangling(&self, owner: &OwnerReference, dependent: &Node) -> Result<bool, Error> {
        let aggregated = self
            .aggregated
            .iter()
            .find(|resource| resource.kind == owner.kind && resource.api_version() == owner.api_version);
        let local = self.client.resource_for_kind(&owner.api_version, &owner.kind);
        let absence = self.absent.lock().get(owner, dependent);
        let has_lost_its_kind = || {
            let (group, _) = owner.api_version.split_once('/').unwrap_or_default();
            aggregated.is_none() && self.client.resource_for_group_kind(group, &owner.kind).is_none()
        };
        match absence {
            Some(Absence::Deleted) if local.is_some() => return Ok(true),
            Some(_) if has_lost_its_kind() => return Ok(true),
            _ => {}
        }
        let Some(resource) = local.as_ref().or(aggregated.map(Arc::as_ref)) else {
            tracing::debug!(kind = owner.kind, "the owner's kind is not served; its dependent is kept");
            return Ok(false);
        };
        if resource.namespaced && dependent.namespace.is_empty() {
            tracing::debug!(
                kind = owner.kind,
                "a cluster-scoped object names a namespaced owner; it is kept"
            );
            return Ok(false);
        }
        // No object has a name that is not a valid path segment.
        let is_invalid_name =
            matches!(owner.name.as_str(), "" | "." | "..") || owner.name.contains(['/', '%']);
        if is_invalid_name {
            return Ok(true);
        }
        let key = ObjectKey::new(&dependent.namespace, &owner.name);
        match self.get_live(resource, &key, &owner.uid).await? {
            // It may go again before its monitor has seen it, and so without an event.
            Some(_) if local.is_none() => Err(Error::NotSynced),
            live => Ok(live.is_none()),
        }
    }

    async fn remove_finalizer(&self, node: &Node, uid: &str, finalizer: &str) -> Result<(), Error> {
        let patch = |live: &Metadata| {
            let finalizers = live.finalizers.as_deref().unwrap_or_default();
            list_patch("finalizers", finalizers, |finalizers| finalizers.retain(|other| other != finalizer))
        };
        self.patch_metadata(node, uid, &patch).await
    }

    async fn remove_owners(&self, node: &Node, uid: &str, owner_uids: &HashSet<&str>) -> Result<(), Error> {
        let remove =
            |owners: &mut Vec<OwnerReference>| owners.retain(|owner| !owner_uids.contains(&*owner.uid));
        self.patch_metadata(node, uid, &|live| list_patch("ownerReferences", live.owners(), remove)).await
    }

    async fn unblock_owners(&self, node: &Node, uid: &str) -> Result<(), Error> {
        let unblock = |owners: &mut Vec<OwnerReference>| {
            owners.iter_mut().for_each(|owner| owner.block_owner_deletion = Some(false));
        };
        self.patch_metadata(node, uid, &|live| list_patch("ownerReferences", live.owners(), unblock)).await
    }

    /// Patches the metadata of the live object, again after a conflict. One that is gone or was recreated needs no
    /// patch.
    async fn patch_metadata(
        &self,
        node: &Node,
        uid: &str,
        patch: &(dyn Fn(&Metadata) -> Option<Value> + Sync),
    ) -> Result<(), Error> {
        let key = key(node);
        for _ in 0..CONFLICT_RETRIES {
            let Some(live) = self.get_live(&node.resource, &key, uid).await? else { return Ok(()) };
            let Some(mut metadata) = patch(&live) else { return Ok(()) };
            metadata["uid"] = uid.into();
            metadata["resourceVersion"] = live.resource_version.into();
            let patch = Patch::Merge(json!({ "metadata": metadata }));
            match self.client.send(node.resource.patch(&key, "", &patch)).await {
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                result => return result.map(drop),
            }
        }
        Err(Error::conflict(format!("{} {key} keeps being modified", node.resource.kind)))
    }
}
