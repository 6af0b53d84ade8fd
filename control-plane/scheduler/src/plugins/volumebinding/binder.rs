//! Reserve and PreBind of VolumeBinding: sets the claimRef of each chosen PV and the selected node of each PVC to
//! provision. The PV controller and the provisioner do the rest.
//!
//! Upstream: `binder.go` in `plugins/volumebinding`.

use std::sync::Arc;

use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::events::Recorder;
use skiff_kube::storage::{BOUND_BY_CONTROLLER, SELECTED_NODE, is_bound_to_claim};
use skiff_kube::{Cached, Error, Lister, Loopback, Object, ObjectKey};

use crate::framework::NodeInfo;
use crate::storage::{ClaimInfo, ClaimRef, StorageCache, VolumeInfo};

/// Why PreBind has failed. The pod is then scheduled again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BindError {
    #[error(transparent)]
    Write(#[from] Error),
    #[error("binding volumes: node {0:?} not found")]
    NodeDeleted(String),
    #[error("binding volumes: persistentvolumeclaim {0:?} was deleted")]
    ClaimDeleted(String),
    #[error("binding volumes: persistentvolume {0:?} not found")]
    VolumeDeleted(String),
    #[error("binding volumes: ClaimRef got reset for pv {0:?}")]
    ClaimRefReset(String),
    #[error("binding volumes: provisioning failed for PVC {0:?}")]
    ProvisioningFailed(String),
    #[error("binding volumes: pv {volume:?} node affinity doesn't match node {node:?}")]
    NodeAffinity { volume: String, node: String },
    #[error("binding volumes: context deadline exceeded")]
    Timeout,
}

/// How one PVC gets its volume. Upstream: `BindingInfo` and `DynamicProvision`.
#[derive(Clone, Debug)]
pub(super) struct ClaimBinding {
    claim: ClaimRef,
    /// The existing PV; `None` to provision one.
    pub(super) volume: Option<String>,
}

impl ClaimBinding {
    pub(super) fn new(claim: &ClaimInfo, volume: Option<&VolumeInfo>) -> Self {
        ClaimBinding {
            claim: ClaimRef { key: claim.key.clone(), uid: claim.uid.clone() },
            volume: volume.map(|volume| volume.name.clone()),
        }
    }

    /// Whether the PVC is bound. Until the cache shows `written`, the resourceVersion of PreBind's write, what is
    /// missing from it has not been removed.
    fn check(&self, storage: &StorageCache, node: &NodeInfo, written: i64) -> Result<bool, BindError> {
        let name = || self.claim.key.name.clone();
        let claim = storage.claims.get(&self.claim.key);
        let claim = claim.filter(|claim| self.claim.refers_to(claim) && !claim.is_terminating);
        let claim = claim.ok_or_else(|| BindError::ClaimDeleted(name()))?;
        if claim.is_bound {
            return match storage.volumes.named(&claim.volume_name) {
                Some(volume) if volume.matches_node(node) => Ok(true),
                Some(volume) => {
                    Err(BindError::NodeAffinity { volume: volume.name.clone(), node: node.name.clone() })
                }
                None if claim.is_lost => Err(BindError::VolumeDeleted(claim.volume_name.clone())),
                // The PV's event is yet to come.
                None => Ok(false),
            };
        }
        if let Some(name) = &self.volume {
            let key = ObjectKey::new("", name);
            let volume = storage.volumes.get(&key).ok_or_else(|| BindError::VolumeDeleted(name.clone()))?;
            let is_current = storage.volumes.object(&key).is_some_and(|volume| volume.revision() >= written);
            if is_current && volume.claim_ref.as_ref() != Some(&self.claim) {
                return Err(BindError::ClaimRefReset(name.clone()));
            }
        } else {
            let is_current =
                storage.claims.object(&claim.key).is_some_and(|claim| claim.revision() >= written);
            if is_current && claim.selected_node.as_ref() != Some(&node.name) {
                return Err(BindError::ProvisioningFailed(name()));
            }
        }
        Ok(false)
    }
}

/// What a pod's unbound PVCs get on its node.
#[derive(Clone, Debug, Default)]
pub(crate) struct PodVolumes(pub(super) Vec<ClaimBinding>);

impl PodVolumes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Makes the next pods see these bindings. Upstream: `AssumePodVolumes`.
    pub(crate) fn assume(&self, storage: &mut StorageCache, node: &str) {
        for ClaimBinding { claim, volume } in &self.0 {
            match volume {
                Some(volume) => _ = storage.assumed_claim_refs.insert(volume.clone(), claim.clone()),
                None => _ = storage.assumed_nodes.insert(claim.uid.clone(), node.to_owned()),
            }
        }
    }

    /// Upstream: `RevertAssumedPodVolumes`.
    pub(crate) fn revert(&self, storage: &mut StorageCache) {
        for ClaimBinding { claim, volume } in &self.0 {
            match volume {
                Some(volume) => _ = storage.assumed_claim_refs.remove(volume),
                None => _ = storage.assumed_nodes.remove(&claim.uid),
            }
        }
    }

    /// Whether all PVCs are bound; `written` is what [`VolumeWriter::write`] returned. Upstream: `checkBindings`.
    pub(crate) fn check(
        &self,
        storage: &StorageCache,
        node: &NodeInfo,
        written: &[i64],
    ) -> Result<bool, BindError> {
        let mut bindings = self.0.iter().zip(written);
        bindings.try_fold(true, |all, (binding, written)| Ok(binding.check(storage, node, *written)? && all))
    }
}

/// Writes to PVs and PVCs.
#[derive(Clone)]
pub(crate) struct VolumeWriter {
    client: Arc<dyn Loopback>,
    recorder: Recorder,
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
}

impl VolumeWriter {
    pub(crate) fn new(client: &Arc<dyn Loopback>, recorder: &Recorder) -> Result<Self, Error> {
        let (claims, volumes) = (Lister::new(client)?, Lister::new(client)?);
        Ok(VolumeWriter { client: client.clone(), recorder: recorder.clone(), claims, volumes })
    }

    /// Returns the resourceVersion of each binding's write. Upstream: `bindAPIUpdate`.
    pub(crate) fn write(
        &self,
        volumes: &PodVolumes,
        storage: &StorageCache,
        node: &str,
    ) -> impl Future<Output = Result<Vec<i64>, Error>> + use<> {
        // The objects as the filter saw them.
        let objects = |binding: &ClaimBinding| {
            let volume = match &binding.volume {
                Some(name) => Some(storage.volumes.object(&ObjectKey::new("", name))?.clone()),
                None => None,
            };
            Some((storage.claims.object(&binding.claim.key)?.clone(), volume))
        };
        let objects: Option<Vec<_>> = volumes.0.iter().map(objects).collect();
        let (writer, node) = (self.clone(), node.to_owned());
        async move {
            let context = ReconcileContext::new(writer.client.clone(), writer.recorder.clone());
            let mut written = Vec::new();
            for (claim, volume) in objects.ok_or_else(|| Error::not_found("a PV or PVC was deleted"))? {
                let version = match volume {
                    Some(volume) => Box::pin(writer.set_claim_ref(&context, &volume, &claim)).await?,
                    None => Box::pin(writer.select_node(&context, &claim, &node)).await?,
                };
                written.push(version.and_then(|version| version.parse().ok()).unwrap_or(0));
            }
            Ok(written)
        }
    }

    /// Upstream: `GetBindVolumeToClaim`.
    async fn set_claim_ref(
        &self,
        context: &ReconcileContext,
        volume: &Cached<PersistentVolume>,
        claim: &Cached<PersistentVolumeClaim>,
    ) -> Result<Option<String>, Error> {
        let claim = claim.decode()?;
        let bind = |volume: &mut PersistentVolume| {
            let uid =
                volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()).map(|to| to.uid.as_deref());
            if volume.is_deleting() || uid.is_some() && !is_bound_to_claim(volume, &claim) {
                return Err(Error::conflict(format!("pv {:?} is no longer available", volume.name())));
            }
            match uid {
                Some(uid) if uid == Some(claim.uid()) => return Ok(()),
                Some(_) => {}
                None => {
                    let annotations = volume.metadata.annotations.get_or_insert_default();
                    annotations.insert(BOUND_BY_CONTROLLER.to_owned(), "yes".to_owned());
                }
            }
            volume.spec.get_or_insert_default().claim_ref = Some(claim.versioned_reference());
            Ok(())
        };
        Ok(context.modify(&self.volumes, &volume.decode()?, bind).await?.metadata.resource_version)
    }

    async fn select_node(
        &self,
        context: &ReconcileContext,
        claim: &Cached<PersistentVolumeClaim>,
        node: &str,
    ) -> Result<Option<String>, Error> {
        let select = |claim: &mut PersistentVolumeClaim| {
            let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
            match (claim.annotation(SELECTED_NODE), volume.unwrap_or_default()) {
                (Some(selected), _) if selected == node => return Ok(()),
                (None, "") => {}
                _ => {
                    return Err(Error::conflict(format!(
                        "PVC {:?} has another node or volume",
                        claim.name()
                    )));
                }
            }
            claim
                .metadata
                .annotations
                .get_or_insert_default()
                .insert(SELECTED_NODE.to_owned(), node.to_owned());
            Ok(())
        };
        Ok(context.modify(&self.claims, &claim.decode()?, select).await?.metadata.resource_version)
    }
}
