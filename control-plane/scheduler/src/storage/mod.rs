//! The storage objects that the volume plugins read, and what the scheduler assumes about them until its writes
//! are visible.
//!
//! Upstream: the volume plugins' listers, and `assume_cache.go` in `plugins/volumebinding`.

mod info;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use futures::stream::{BoxStream, SelectAll, StreamExt};
use skiff_kube::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::recovery::recover_sync;
use skiff_kube::{Cached, Error, Lister, Loopback, Object, ObjectKey, WatchEvent};

pub(crate) use self::info::{
    AttachmentInfo, CapacityInfo, ClaimInfo, ClaimRef, ClassInfo, CsiNodeInfo, CsiVolume, DriverInfo, Info,
    VolumeInfo,
};

/// A batch of events of one kind. Applying it returns whether anything that the plugins read has changed.
pub(crate) type Events<C> = Box<dyn FnOnce(&mut C) -> bool + Send>;

/// The objects of one kind, and the resourceVersion of their last event.
#[derive(Debug)]
pub(crate) struct Store<K, T>(BTreeMap<ObjectKey, (Cached<K>, T)>, i64);

impl<K, T> Default for Store<K, T> {
    fn default() -> Self {
        Store(BTreeMap::new(), 0)
    }
}

impl<K: Object, T: Info<K>> Store<K, T> {
    /// Returns whether the event has changed anything that the plugins read.
    pub(crate) fn apply(&mut self, event: &WatchEvent<K>) -> bool {
        self.1 = event.revision;
        let Some(key) = event.objects().last().map(Cached::key) else { return false };
        let old = self.0.remove(&key).map(|(_, info)| info);
        let Some(object) = &event.new else { return old.is_some() };
        match recover_sync(|| object.decode().map(T::new)) {
            Ok(info) => {
                let is_changed = old.as_ref() != Some(&info);
                self.0.insert(key, (object.clone(), info));
                is_changed
            }
            Err(error) => {
                tracing::error!(kind = K::KIND, object = %key, %error, "failed to handle event; dropped");
                old.is_some()
            }
        }
    }

    pub(crate) fn revision(&self) -> i64 {
        self.1
    }

    pub(crate) fn get(&self, key: &ObjectKey) -> Option<&T> {
        self.0.get(key).map(|(_, info)| info)
    }

    /// An object of a cluster-scoped kind.
    pub(crate) fn named(&self, name: &str) -> Option<&T> {
        self.get(&ObjectKey::new("", name))
    }

    /// The whole object, for a write.
    pub(crate) fn object(&self, key: &ObjectKey) -> Option<&Cached<K>> {
        self.0.get(key).map(|(object, _)| object)
    }

    /// By namespace and name.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().map(|(_, info)| info)
    }
}

/// The scheduler's view of storage.
#[derive(Debug, Default)]
pub(crate) struct StorageCache {
    pub(crate) claims: Store<PersistentVolumeClaim, ClaimInfo>,
    pub(crate) volumes: Store<PersistentVolume, VolumeInfo>,
    pub(crate) classes: Store<StorageClass, ClassInfo>,
    pub(crate) csi_nodes: Store<CSINode, CsiNodeInfo>,
    pub(crate) drivers: Store<CSIDriver, DriverInfo>,
    pub(crate) capacities: Store<CSIStorageCapacity, CapacityInfo>,
    pub(crate) attachments: Store<VolumeAttachment, AttachmentInfo>,
    /// The claimRefs of pods in PreBind, by the name of the PV.
    pub(crate) assumed_claim_refs: HashMap<String, ClaimRef>,
    /// The selected nodes of pods in PreBind, by the UID of the PVC.
    pub(crate) assumed_nodes: HashMap<String, String>,
}

pub(crate) type EventStream<C> = BoxStream<'static, Result<Events<C>, Error>>;

impl StorageCache {
    /// Lists all kinds; returns their later events.
    pub(crate) async fn list_and_watch(
        &mut self,
        client: &Arc<dyn Loopback>,
    ) -> Result<SelectAll<EventStream<Self>>, Error> {
        Ok(SelectAll::from_iter([
            watch(self, client, |cache| &mut cache.claims).await?,
            watch(self, client, |cache| &mut cache.volumes).await?,
            watch(self, client, |cache| &mut cache.classes).await?,
            watch(self, client, |cache| &mut cache.csi_nodes).await?,
            watch(self, client, |cache| &mut cache.drivers).await?,
            watch(self, client, |cache| &mut cache.capacities).await?,
            watch(self, client, |cache| &mut cache.attachments).await?,
        ]))
    }

    /// A PV's claimRef, written or assumed.
    pub(crate) fn claim_ref<'a>(&'a self, volume: &'a VolumeInfo) -> Option<&'a ClaimRef> {
        volume.claim_ref.as_ref().or_else(|| self.assumed_claim_refs.get(&volume.name))
    }

    /// The node on which a PVC's volume is to be provisioned, written or assumed.
    pub(crate) fn selected_node<'a>(&'a self, claim: &'a ClaimInfo) -> Option<&'a str> {
        claim.selected_node.as_ref().or_else(|| self.assumed_nodes.get(&claim.uid)).map(String::as_str)
    }
}

/// Lists a kind into its store; returns its later events.
pub(crate) async fn watch<C: 'static, K: Object, T: Info<K> + 'static>(
    cache: &mut C,
    client: &Arc<dyn Loopback>,
    store: fn(&mut C) -> &mut Store<K, T>,
) -> Result<EventStream<C>, Error> {
    let lister = Lister::<K>::new(client)?;
    let (listed, revision) = lister.snapshot().await?;
    for object in listed {
        store(cache).apply(&WatchEvent::added(object, revision));
    }
    let batch = move |events: Vec<WatchEvent<K>>| -> Events<C> {
        Box::new(move |cache| events.iter().filter(|event| store(cache).apply(event)).count() > 0)
    };
    Ok(lister.events_after(revision).map(move |events| events.map(batch)).boxed())
}
