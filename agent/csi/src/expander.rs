//! Expands a published volume on the node, and reports that in its claim. Upstream: `node_expander.go` and
//! `pkg/volume/csi/expander.go`.

use skiff_kube::core::PersistentVolumeClaimStatus as Status;
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::{Api, Object, Patch, storage};
use tonic::Code;

use crate::events::Events;
use crate::mount::{Shared, Volume};
use crate::resize_status::{is_pending, mark_failed, mark_finished, mark_in_progress};
use crate::spec::{Spec, secrets};
use crate::{Context, Error, pb, request};

/// On a claim: the driver's controller has done all there is to do.
const NOT_REQUIRED: &str = "volume.kubernetes.io/node-expansion-not-required";

pub(crate) struct Expansion<'a> {
    pub(crate) context: &'a Context,
    pub(crate) shared: &'a Shared,
    pub(crate) spec: &'a Spec,
    pub(crate) volume: &'a Volume,
}

/// Whether the claim asks for another size than the one that the resizer is carrying out.
fn is_superseded(claim: &PersistentVolumeClaim) -> bool {
    let allocated = claim.status.as_ref().and_then(|status| status.allocated_resources.as_ref());
    allocated.is_some() && storage::storage_bytes(allocated) != storage::requested_bytes(claim)
}

impl Expansion<'_> {
    /// Says whether nothing is left to retry. `known_bytes` is the size that the volume has on this node.
    pub(crate) async fn reconcile(&self, known_bytes: &mut Option<i64>) -> bool {
        let Some(name) = &self.spec.claim else { return true };
        if !self.volume.capabilities.has(pb::Capability::ExpandVolume) {
            return true;
        }
        // The claim is read under the lock, so that of several pods only the first expands the volume.
        let Some(_lock) = self.shared.unless_stopped(self.context.lock(&self.volume.record)).await else {
            return true;
        };
        // A node may get a claim, but not watch it.
        let Ok(claim) = request("get the claim", self.claims().get(name)).await else { return false };
        let status = claim.status.clone().unwrap_or_default();
        let (bytes, pending) = (storage::storage_bytes(status.capacity.as_ref()), is_pending(&status));
        // The first node to expand a shared volume finishes the claim; the others have yet to expand theirs.
        let is_behind = *known_bytes.get_or_insert(bytes) < bytes
            && self.spec.access_modes.iter().any(|mode| mode == "ReadWriteMany")
            && claim.annotation(NOT_REQUIRED).is_none();
        if !pending && !is_behind {
            return true;
        }
        let events = Events::of_expansion(&self.context.config.recorder, self.spec);
        match self.expand(claim, pending, &events).await {
            Ok(bytes) => *known_bytes = Some(bytes),
            Err(Error::Api { source, .. }) if source.is_conflict() => return false,
            Err(error) => {
                events.failed(error);
                return false;
            }
        }
        true
    }

    async fn expand(
        &self,
        mut claim: PersistentVolumeClaim,
        pending: bool,
        events: &Events,
    ) -> Result<i64, Error> {
        let Expansion { context, spec, volume, .. } = *self;
        let volumes = Api::<PersistentVolume>::all(&context.config.client);
        let resized = request(format!("get PersistentVolume {}", spec.name), volumes.get(&spec.name)).await?;
        let required_bytes = storage::capacity_bytes(&resized);
        let call = pb::NodeExpandVolumeRequest {
            volume_id: spec.handle.clone(),
            volume_path: volume.record.target().display().to_string(),
            capacity_range: Some(pb::CapacityRange { required_bytes }),
            staging_target_path: volume.staging_path.clone(),
            volume_capability: Some(spec.capability(&volume.capabilities)),
            secrets: secrets(context, spec.expand_secret.as_ref()).await?,
        };
        if pending {
            claim = self.patch(claim, mark_in_progress).await?;
        }
        if let Err(error) = events.call("NodeExpandVolume", volume.driver.expand(call)).await {
            if pending && error.is_final() {
                // The resizer takes up a new request only once the node has given up on the earlier one.
                let infeasible = is_superseded(&claim)
                    || matches!(
                        error.code(),
                        Some(Code::InvalidArgument | Code::OutOfRange | Code::NotFound)
                    );
                self.patch(claim, |status| mark_failed(status, &error, infeasible)).await?;
            }
            return Err(error);
        }
        let node = &context.config.node_name;
        for object in [&spec.pod.reference, &claim.reference()] {
            let message = format!("MountVolume.NodeExpandVolume succeeded for volume {:?} {node}", spec.name);
            context.config.recorder.normal(object, "FileSystemResizeSuccessful", message);
        }
        if pending {
            self.patch(claim, |status| mark_finished(status, &resized)).await?;
        }
        Ok(required_bytes)
    }

    fn claims(&self) -> Api<PersistentVolumeClaim> {
        Api::namespaced(&self.context.config.client, &self.spec.pod.namespace)
    }

    async fn patch(
        &self,
        old: PersistentVolumeClaim,
        change: impl FnOnce(&mut Status),
    ) -> Result<PersistentVolumeClaim, Error> {
        let mut new = old.clone();
        change(new.status.get_or_insert_default());
        let Some(patch) = Patch::between(&old, &new) else { return Ok(old) };
        request("update the status of the claim", self.claims().patch_status(old.name(), &patch)).await
    }
}
