//! Binds PersistentVolumeClaims to PersistentVolumes, hands the others to external provisioners, and releases the
//! volumes of deleted claims.
//!
//! A binding is four writes: the volume's `claimRef`, its phase, the claim's `volumeName`, its status. The first
//! decides, and the rest follows from it after any crash. Each write holds only for the resourceVersion that it was
//! decided on, so no volume is bound twice. Upstream resyncs everything periodically; here indexes map each
//! event to the objects that it concerns.
//!
//! Upstream: `pkg/controller/volume/persistentvolume`.

mod bind;
mod claim;
mod matching;
mod volume;

use async_trait::async_trait;
use skiff_kube::api::storage::v1::StorageClass;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim, Pod};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent, storage};

use super::{claim_key, claim_ref, volume_key, volume_phase};
use crate::manager::{ControllerContext, ControllerName};
use crate::util::index::Index;

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = PersistentVolumeController {
        claims: context.lister()?,
        volumes: context.lister()?,
        classes: context.lister()?,
        pods: context.lister()?,
        claim_index: Index::default(),
        volume_index: Index::default(),
        matching: tokio::sync::Mutex::new(()),
    };
    context.spawn(ControllerName::PvBinder, controller);
    Ok(())
}

/// What a claim or a volume is indexed by.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Counterpart {
    /// Its `volumeName` or `claimRef`.
    Named(ObjectKey),
    /// It names none: any of this class.
    OfClass(String),
}

/// Its keys are those of claims and, without a namespace, of volumes.
struct PersistentVolumeController {
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
    classes: Lister<StorageClass>,
    pods: Lister<Pod>,
    claim_index: Index<Counterpart>,
    volume_index: Index<Counterpart>,
    /// Held from the choice of a free volume until its `claimRef` is cached, or all workers would choose the same.
    matching: tokio::sync::Mutex<()>,
}

fn claim_counterpart(claim: &PersistentVolumeClaim) -> Option<Counterpart> {
    let class = || Counterpart::OfClass(storage::claim_class(claim).to_owned());
    Some(volume_key(claim).map_or_else(class, Counterpart::Named))
}

fn volume_counterpart(volume: &PersistentVolume) -> Option<Counterpart> {
    match claim_ref(volume) {
        Some(_) => claim_key(volume).map(Counterpart::Named),
        None => Some(Counterpart::OfClass(storage::volume_class(volume).to_owned())),
    }
}

/// Updates the index of an event's object, and returns its key and those of the objects that name it.
fn reindex<K: Object>(
    event: &WatchEvent<K>,
    own: &Index<Counterpart>,
    others: &Index<Counterpart>,
    counterpart: fn(&K) -> Option<Counterpart>,
) -> (Vec<ObjectKey>, Option<K>) {
    let decode = |object: &Option<Cached<K>>| object.as_ref().and_then(|object| object.decode().ok());
    let (old, new) = (decode(&event.old), decode(&event.new));
    let mut keys = event.keys();
    if let Some(key) = keys.first().cloned() {
        let (from, to) = (old.as_ref().and_then(counterpart), new.as_ref().and_then(counterpart));
        own.update(&key, from.as_slice(), to.as_slice());
        keys.extend(others.get(&Counterpart::Named(key)));
    }
    (keys, new)
}

impl PersistentVolumeController {
    fn volume_changed(&self, event: &WatchEvent<PersistentVolume>) -> Vec<ObjectKey> {
        let (mut keys, volume) = reindex(event, &self.volume_index, &self.claim_index, volume_counterpart);
        match volume.as_ref().and_then(volume_counterpart) {
            Some(Counterpart::Named(claim)) => keys.push(claim),
            Some(class) if volume.is_some_and(|volume| volume_phase(&volume) == "Available") => {
                keys.extend(self.claim_index.get(&class));
            }
            _ => {}
        }
        keys
    }

    /// The claims without a volume that have this class, or none and may get it as their default.
    fn class_changed(&self, event: &WatchEvent<StorageClass>) -> Vec<ObjectKey> {
        let classes = event.keys().into_iter().map(|key| key.name).chain([String::new()]);
        classes.flat_map(|class| self.claim_index.get(&Counterpart::OfClass(class))).collect()
    }
}

#[async_trait]
impl Controller for PersistentVolumeController {
    fn name(&self) -> &'static str {
        "persistentvolume-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        self.claim_index.clear();
        self.volume_index.clear();
        vec![
            self.classes.watch(|event| self.class_changed(event)),
            self.volumes.watch(|event| self.volume_changed(event)),
            self.claims
                .watch(|event| reindex(event, &self.claim_index, &self.volume_index, claim_counterpart).0),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        if key.namespace.is_empty() {
            let Some(volume) = self.volumes.get_decoded(key)? else { return Ok(None) };
            return self.sync_volume(context, volume).await.map(|()| None);
        }
        let Some(claim) = self.claims.get_decoded(key)? else { return Ok(None) };
        self.sync_claim(context, claim).await
    }
}
