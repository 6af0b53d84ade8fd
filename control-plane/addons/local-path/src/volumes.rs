//! Deletes and expands volumes. Upstream: `syncVolume` of `sig-storage-lib-external-provisioner`, and
//! `external-resizer`.

use std::path::Path;

use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::{Error, Object, ObjectKey, storage};
use skiff_local_path::api::{Operation, Response};

use crate::controller::{Outcome, Provisioner};
use crate::error::Failure;
use crate::nodes::unexpected;
use crate::objects::{self, VOLUME_FINALIZER};
use crate::{keep, teardown};

pub(crate) fn volume_has_work(volume: &PersistentVolume) -> bool {
    objects::is_provisioned(volume)
        && (objects::is_reclaimable(volume)
            || objects::wants_finalizer(volume) != volume.has_finalizer(VOLUME_FINALIZER))
}

impl Provisioner {
    pub(crate) async fn sync_volume(
        &self,
        context: &ReconcileContext,
        key: &ObjectKey,
    ) -> Result<Outcome, Error> {
        if !self.volumes.get_decoded(key)?.as_ref().is_some_and(volume_has_work) {
            return Ok(Outcome::Done);
        }
        // Data is never deleted on the word of a cache.
        let Some(volume) = self.get_live(&self.volumes, key).await?.filter(volume_has_work) else {
            return Ok(Outcome::Done);
        };
        if !objects::is_reclaimable(&volume) {
            self.set_finalizer(context, &volume, objects::wants_finalizer).await?;
            return Ok(Outcome::Done);
        }
        if self.is_claimed(&volume).await? {
            return Ok(Outcome::Failed);
        }
        match self.delete_directory(&volume).await {
            Ok(None) => {}
            Ok(Some(reason)) => context.warning(&volume, "DirectoryKept", reason),
            Err(failure) => {
                context.warning(&volume, "VolumeFailedDelete", failure.to_string());
                let is_refused =
                    matches!(failure, Failure::Foreign(_) | Failure::CustomTeardown(_) | Failure::NoSource);
                if !(volume.is_deleting() && is_refused) {
                    return Ok(Outcome::Failed);
                }
            }
        }
        context.delete(&self.volumes, key, &delete_options(volume.uid())).await?;
        if let Some(deleted) =
            self.get_live(&self.volumes, key).await?.filter(|live| live.uid() == volume.uid())
        {
            self.set_finalizer(context, &deleted, |_| false).await?;
        }
        Ok(Outcome::Done)
    }

    pub(crate) async fn set_finalizer(
        &self,
        context: &ReconcileContext,
        volume: &PersistentVolume,
        wanted: fn(&PersistentVolume) -> bool,
    ) -> Result<(), Error> {
        let change = |current: &mut PersistentVolume| {
            let wanted = wanted(current);
            objects::set_finalizer(current, VOLUME_FINALIZER, wanted);
            Ok(())
        };
        context.modify(&self.volumes, volume, change).await.map(drop)
    }

    /// Whether a volume's claim exists, and has not been bound to another volume meanwhile.
    async fn is_claimed(&self, volume: &PersistentVolume) -> Result<bool, Error> {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        let names = reference.and_then(|claim| claim.namespace.as_deref().zip(claim.name.as_deref()));
        let Some((namespace, name)) = names else { return Ok(false) };
        let claim = self.get_live(&self.claims, &ObjectKey::new(namespace, name)).await?;
        Ok(claim.is_some_and(|claim| {
            storage::is_bound_to_claim(volume, &claim)
                && objects::bound_volume(&claim).is_none_or(|name| name == volume.name())
        }))
    }

    /// Returns the reason if the directory stays although the volume can go.
    async fn delete_directory(&self, volume: &PersistentVolume) -> Result<Option<String>, Failure> {
        let path = objects::volume_path(volume).ok_or(Failure::NoSource)?;
        let Some(node) = self.node_of(volume).await? else {
            return Ok(Some(format!("{} was not deleted: its node no longer exists", path.display())));
        };
        if self.config_map()?.as_ref().is_some_and(teardown::is_custom) {
            return Err(Failure::CustomTeardown(path.to_owned()));
        }
        let adopt = !objects::is_recorded(volume);
        if adopt {
            let config = self.config(storage::volume_class(volume))?;
            let is_base = |parent: &Path| config.bases(node.name()).iter().any(|base| base == parent);
            if !is_named_after(path, volume) || !path.parent().is_some_and(is_base) {
                return Err(Failure::Foreign(path.to_owned()));
            }
        }
        let class = self.classes.get_decoded(&ObjectKey::new("", storage::volume_class(volume)))?;
        let time = keep::of_volume(volume, class.as_ref())?.unwrap_or_else(|| *self.keep_deleted.lock());
        let operation = match time.as_secs() {
            0 => Operation::Delete { path: path.to_owned(), adopt },
            seconds => Operation::Keep { path: path.to_owned(), adopt, seconds },
        };
        let response = self.send(&node, volume.name(), operation).await?;
        if time.as_secs() > 0 {
            self.keeping.lock().insert(node.name().to_owned());
            // The monitor repeats it.
            _ = self.list_kept(&node).await;
        }
        match response {
            Response::Done => Ok(None),
            Response::Kept(reason) => Ok(Some(format!("not deleted on node {}: {reason}", node.name()))),
            response => Err(unexpected(&node, &response)),
        }
    }

    /// The volume of a claim that requests more than it has.
    pub(crate) fn volume_to_expand(&self, claim: &PersistentVolumeClaim) -> Option<PersistentVolume> {
        let name = objects::bound_volume(claim).filter(|_| objects::has_grown(claim))?;
        let volume = self.volumes.get(&ObjectKey::new("", name))?.decode().ok()?;
        (objects::is_provisioned(&volume) && storage::is_bound_to_claim(&volume, claim)).then_some(volume)
    }

    /// A directory has no size of its own, so only the objects change.
    pub(crate) async fn expand(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
    ) -> Result<(), Error> {
        let Some(volume) = self.volume_to_expand(claim) else { return Ok(()) };
        let requests = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
        let size = requests.and_then(|requests| requests.get_key_value("storage"));
        let grow = |current: &mut PersistentVolume| {
            if storage::capacity_bytes(current) < storage::requested_bytes(claim) {
                let capacity = current.spec.get_or_insert_default().capacity.get_or_insert_default();
                capacity.extend(size.map(|(name, size)| (name.clone(), size.clone())));
            }
            Ok(())
        };
        let volume = context.modify(&self.volumes, &volume, grow).await?;
        let mut status = claim.status.clone().unwrap_or_default();
        status.capacity = volume.spec.and_then(|spec| spec.capacity);
        context.update_status(&self.claims, claim, status).await?;
        context.normal(claim, "VolumeResizeSuccessful", "Resize volume succeeded");
        Ok(())
    }
}

/// Whether a directory has the name that rancher/local-path-provisioner gives it. The claim's may have changed.
fn is_named_after(path: &Path, volume: &PersistentVolume) -> bool {
    let parts: Vec<&str> =
        path.file_name().and_then(|name| name.to_str()).unwrap_or_default().split('_').collect();
    matches!(parts[..], [name, _, _] if name == volume.name() && name.starts_with("pvc-"))
}
