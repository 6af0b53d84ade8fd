//! Removes the finalizers of the admission plugin `StorageObjectInUseProtection` once a PersistentVolumeClaim, a
//! PersistentVolume or a VolumeAttributesClass is no longer in use, and adds them to objects that have none.
//!
//! Upstream: `pkg/controller/volume/pvcprotection`, `pvprotection` and `vacprotection`.

use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use skiff_kube::api::storage::v1::VolumeAttributesClass;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim, Pod};
use skiff_kube::meta::ListMeta;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, Request, WatchEvent, escape};

use crate::manager::{ControllerContext, ControllerName};
use crate::volume::pod_claims::PodClaims;
use crate::volume::volume_phase;

/// How often an object that is deleted but in use is checked without a change of its users.
const RESYNC: Duration = Duration::from_secs(30);
/// About how much of a namespace's pods is listed at a time.
const PAGE_BYTES: usize = 2 << 20;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let claims: Lister<PersistentVolumeClaim> = context.lister()?;
    let volumes: Lister<PersistentVolume> = context.lister()?;
    let pvc = PvcProtection { pods: context.lister()? };
    context.spawn(
        ControllerName::PvcProtection,
        ProtectionController { objects: claims.clone(), protection: pvc },
    );
    context.spawn(
        ControllerName::PvProtection,
        ProtectionController { objects: volumes.clone(), protection: PvProtection },
    );
    let vac = VacProtection { claims, volumes };
    context.spawn(
        ControllerName::VacProtection,
        ProtectionController { objects: context.lister()?, protection: vac },
    );
    Ok(())
}

/// What differs between the protected kinds.
#[async_trait]
trait Protection: Send + Sync {
    type Kind: Object;
    const CONTROLLER: &'static str;
    const FINALIZER: &'static str;

    /// Watches the kinds that may use the objects.
    fn watch_users<'a>(&'a self, objects: &'a Lister<Self::Kind>) -> Vec<Watch<'a>>;

    async fn is_in_use(&self, context: &ReconcileContext, object: &Self::Kind) -> Result<bool, Error>;
}

struct ProtectionController<P: Protection> {
    objects: Lister<P::Kind>,
    protection: P,
}

#[async_trait]
impl<P: Protection> Controller for ProtectionController<P> {
    fn name(&self) -> &'static str {
        P::CONTROLLER
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        let mut watches = vec![self.objects.watch(WatchEvent::keys)];
        watches.extend(self.protection.watch_users(&self.objects));
        watches
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(object) = self.objects.get_decoded(key)? else { return Ok(None) };
        let is_protected = object.meta().finalizers.iter().flatten().any(|name| name == P::FINALIZER);
        if is_protected != object.is_deleting() {
            return Ok(None);
        }
        if object.is_deleting() && self.protection.is_in_use(context, &object).await? {
            return Ok(Some(RESYNC));
        }
        let update = |current: &mut P::Kind| {
            // A newer version has not been checked for users: its event requeues it.
            if current.meta().resource_version == object.meta().resource_version {
                update_finalizer(current, P::FINALIZER);
            }
            Ok(())
        };
        context.modify(&self.objects, &object, update).await?;
        Ok(None)
    }
}

/// Adds a finalizer to an object, or removes it if the object is being deleted.
fn update_finalizer<K: Object>(object: &mut K, finalizer: &str) {
    let mut finalizers = object.metadata_mut().finalizers.take().unwrap_or_default();
    finalizers.retain(|name| name != finalizer);
    if !object.is_deleting() {
        finalizers.push(finalizer.to_owned());
    }
    object.metadata_mut().finalizers = (!finalizers.is_empty()).then_some(finalizers);
}

fn deleting_keys<K>(objects: &[Cached<K>]) -> Vec<ObjectKey> {
    objects.iter().filter(|object| object.is_deleting()).map(Cached::key).collect()
}

/// Requeues all terminating objects when a user is updated or deleted; a new user frees nothing.
fn watch_changes<'a, U: 'static, K: 'static>(users: &'a Lister<U>, objects: &'a Lister<K>) -> Watch<'a> {
    users.watch(|event| if event.old.is_some() { deleting_keys(&objects.all()) } else { Vec::new() })
}

struct PvcProtection {
    pods: Lister<Pod>,
}

#[async_trait]
impl Protection for PvcProtection {
    type Kind = PersistentVolumeClaim;
    const CONTROLLER: &'static str = "pvc-protection-controller";
    const FINALIZER: &'static str = "kubernetes.io/pvc-protection";

    fn watch_users<'a>(&'a self, claims: &'a Lister<PersistentVolumeClaim>) -> Vec<Watch<'a>> {
        // Only the deletion of a pod frees its claims.
        vec![self.pods.watch(|event| match event.objects().last() {
            Some(pod) if event.new.is_none() || pod.is_deleting() => {
                deleting_keys(&claims.list(pod.namespace()))
            }
            _ => Vec::new(),
        })]
    }

    async fn is_in_use(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
    ) -> Result<bool, Error> {
        #[derive(Deserialize)]
        struct PodList {
            metadata: ListMeta,
            items: Option<Vec<PodClaims>>,
        }
        let uses = |pod: &Cached<Pod>| PodClaims::of(pod).is_some_and(|pod| pod.protects(claim));
        let cached = self.pods.list(claim.namespace());
        if cached.iter().any(uses) {
            return Ok(true);
        }
        // The cache may not have the pod yet that has just been bound.
        let limit = (PAGE_BYTES / cached.iter().map(|pod| pod.json().len()).fold(4 << 10, usize::max)).max(1);
        let first = format!("/api/v1/namespaces/{}/pods?limit={limit}", escape(claim.namespace()));
        let mut path = first.clone();
        loop {
            let live: PodList = skiff_kube::decode(&context.client().send(Request::get(path)).await?)?;
            let is_used = live.items.iter().flatten().any(|pod| pod.protects(claim));
            match live.metadata.continue_.filter(|token| !is_used && !token.is_empty()) {
                Some(token) => path = format!("{first}&continue={}", escape(&token)),
                None => return Ok(is_used),
            }
        }
    }
}

struct PvProtection;

#[async_trait]
impl Protection for PvProtection {
    type Kind = PersistentVolume;
    const CONTROLLER: &'static str = "pv-protection-controller";
    const FINALIZER: &'static str = "kubernetes.io/pv-protection";

    fn watch_users<'a>(&'a self, _: &'a Lister<PersistentVolume>) -> Vec<Watch<'a>> {
        Vec::new()
    }

    /// The PersistentVolume controller changes the phase when the claim is gone.
    async fn is_in_use(&self, _: &ReconcileContext, volume: &PersistentVolume) -> Result<bool, Error> {
        Ok(volume_phase(volume) == "Bound")
    }
}

struct VacProtection {
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
}

/// The classes that a claim requests, has, or is being modified to.
fn claim_classes(claim: PersistentVolumeClaim) -> impl Iterator<Item = String> {
    let status = claim.status.unwrap_or_default();
    let requested = claim.spec.and_then(|spec| spec.volume_attributes_class_name);
    let target = status.modify_volume_status.and_then(|status| status.target_volume_attributes_class_name);
    [requested, status.current_volume_attributes_class_name, target].into_iter().flatten()
}

#[async_trait]
impl Protection for VacProtection {
    type Kind = VolumeAttributesClass;
    const CONTROLLER: &'static str = "volumeattributesclass-protection-controller";
    const FINALIZER: &'static str = "kubernetes.io/vac-protection";

    fn watch_users<'a>(&'a self, classes: &'a Lister<VolumeAttributesClass>) -> Vec<Watch<'a>> {
        vec![watch_changes(&self.claims, classes), watch_changes(&self.volumes, classes)]
    }

    async fn is_in_use(&self, _: &ReconcileContext, class: &VolumeAttributesClass) -> Result<bool, Error> {
        let claims = self.claims.all().into_iter().filter_map(|claim| claim.decode().ok());
        let volumes = self.volumes.all().into_iter().filter_map(|volume| volume.decode().ok());
        let volume_classes = volumes.filter_map(|volume| volume.spec?.volume_attributes_class_name);
        Ok(claims.flat_map(claim_classes).chain(volume_classes).any(|name| name == class.name()))
    }
}
