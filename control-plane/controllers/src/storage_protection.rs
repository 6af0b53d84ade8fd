//! Removes the finalizers of the admission plugin `StorageObjectInUseProtection` once a PersistentVolumeClaim, a
//! PersistentVolume or a VolumeAttributesClass is no longer in use, and adds them to objects that have none.
//!
//! Upstream: `pkg/controller/volume/pvcprotection`, `pvprotection` and `vacprotection`.

use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use skiff_kube::api::storage::v1::VolumeAttributesClass;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, Request, WatchEvent, escape};

use crate::manager::ControllerContext;

/// How often an object that is deleted but in use is checked without a change of its users.
const RESYNC: Duration = Duration::from_secs(30);

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let claims: Lister<PersistentVolumeClaim> = context.lister()?;
    let volumes: Lister<PersistentVolume> = context.lister()?;
    let pvc = PvcProtection { pods: context.lister()? };
    context.spawn(ProtectionController { objects: claims.clone(), protection: pvc });
    let pv = PvProtection { claims: claims.clone() };
    context.spawn(ProtectionController { objects: volumes.clone(), protection: pv });
    let vac = VacProtection { claims, volumes };
    context.spawn(ProtectionController { objects: context.lister()?, protection: vac });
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
            // If its deletion began only now, it has not been checked for users: its event requeues it.
            if current.is_deleting() == object.is_deleting() {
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

/// The fields of a pod that say which claims it uses.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PodClaims {
    metadata: PodMetadata,
    spec: PodVolumes,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodMetadata {
    name: String,
    uid: String,
    deletion_grace_period_seconds: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodVolumes {
    node_name: Option<String>,
    volumes: Option<Vec<Volume>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Volume {
    name: String,
    persistent_volume_claim: Option<PersistentVolumeClaimVolumeSource>,
    ephemeral: Option<serde::de::IgnoredAny>,
}

impl PodClaims {
    /// A pod that is not scheduled yet does not keep a claim.
    fn uses(&self, claim: &PersistentVolumeClaim) -> bool {
        let PodClaims { metadata, spec } = self;
        // The claim of an ephemeral volume may hold up its pod's deletion in turn.
        let is_shut_down = metadata.deletion_grace_period_seconds == Some(0);
        let is_owner =
            claim.metadata.owner_references.iter().flatten().any(|owner| owner.uid == metadata.uid);
        let mounts = |volume: &Volume| {
            volume.persistent_volume_claim.as_ref().is_some_and(|source| source.claim_name == claim.name())
                || volume.ephemeral.is_some()
                    && is_owner
                    && !is_shut_down
                    && claim.name() == format!("{}-{}", metadata.name, volume.name)
        };
        spec.node_name.as_ref().is_some_and(|node| !node.is_empty())
            && spec.volumes.iter().flatten().any(mounts)
    }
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
            items: Option<Vec<PodClaims>>,
        }
        let uses = |pod: &Cached<Pod>| pod.project::<PodClaims>().is_ok_and(|pod| pod.uses(claim));
        if self.pods.list(claim.namespace()).iter().any(uses) {
            return Ok(true);
        }
        // The cache may not have the pod yet that has just been bound.
        let list = Request::get(format!("/api/v1/namespaces/{}/pods", escape(claim.namespace())));
        let live: PodList = skiff_kube::decode(&context.client().send(list).await?)?;
        Ok(live.items.iter().flatten().any(|pod| pod.uses(claim)))
    }
}

struct PvProtection {
    claims: Lister<PersistentVolumeClaim>,
}

#[async_trait]
impl Protection for PvProtection {
    type Kind = PersistentVolume;
    const CONTROLLER: &'static str = "pv-protection-controller";
    const FINALIZER: &'static str = "kubernetes.io/pv-protection";

    fn watch_users<'a>(&'a self, volumes: &'a Lister<PersistentVolume>) -> Vec<Watch<'a>> {
        vec![watch_changes(&self.claims, volumes)]
    }

    /// Upstream goes by the phase alone, which its volume binder changes when the claim is gone.
    async fn is_in_use(&self, _: &ReconcileContext, volume: &PersistentVolume) -> Result<bool, Error> {
        let claim = || {
            let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
            self.claims.get(&ObjectKey::new(claim.namespace.as_ref()?, claim.name.as_ref()?))
        };
        Ok(volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
            && claim().is_some())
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
