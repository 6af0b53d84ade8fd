//! Grows the filesystem of a local volume whose PersistentVolume has grown, and reports that in its claim.
//!
//! Upstream: `node_expander.go`, and `NodeExpand` of `pkg/volume/local`.

use std::sync::Arc;
use std::time::Duration;

use skiff_csi::resize_status::{is_pending, mark_failed, mark_finished, mark_in_progress};
use skiff_kube::core::PersistentVolumeClaimStatus as Status;
use skiff_kube::core::{LocalVolumeSource, ObjectReference, PersistentVolume, PersistentVolumeClaim};
use skiff_kube::{Api, Object, Patch, Task, storage};
use skiff_volumes::Mounter;
use tokio::sync::watch;

use super::Source;
use super::set_up::Operation;
use crate::context::Context;

/// A node may get a claim, but not watch it.
const INTERVAL: Duration = Duration::from_secs(60);
/// It expands its volumes by itself, so their claims need no polling.
const LOCAL_PATH: &str = "rancher.io/local-path";

struct Expander {
    context: Arc<Context>,
    mounter: Mounter,
    pod: ObjectReference,
    claims: Api<PersistentVolumeClaim>,
    claim: String,
    volume: String,
    source: LocalVolumeSource,
    /// A tear-down waits for it.
    _running: watch::Receiver<()>,
}

/// Reconciles the size of a writable local volume that is set up, until the task is dropped.
pub(super) fn start(operation: &Operation, volume: &PersistentVolume) -> Option<Task> {
    let Source::Claim { name, read_only: false, .. } = &operation.source else { return None };
    if volume.annotation(storage::PROVISIONED_BY) == Some(LOCAL_PATH) {
        return None;
    }
    let expander = Expander {
        context: operation.context.clone(),
        mounter: operation.mounter.clone(),
        pod: operation.pod.reference(),
        claims: Api::namespaced(&operation.context.client, operation.pod.namespace()),
        claim: name.clone(),
        volume: volume.name().to_owned(),
        source: volume.spec.as_ref()?.local.clone()?,
        _running: operation._running.clone(),
    };
    Some(Task::spawn(Box::pin(expander.run())))
}

impl Expander {
    async fn run(self) {
        let mut was_failing = false;
        loop {
            let outcome = self.reconcile().await;
            if !was_failing && let Err(error) = &outcome {
                tracing::warn!(volume = self.volume, %error, "cannot reconcile the size of a claim; retrying each minute");
            }
            was_failing = outcome.is_err();
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn reconcile(&self) -> Result<(), skiff_kube::Error> {
        let claim = self.claims.get(&self.claim).await?;
        let status = claim.status.clone().unwrap_or_default();
        if !is_due(&status, storage::requested_bytes(&claim)) {
            return Ok(());
        }
        let volume = Api::<PersistentVolume>::all(&self.context.client).get(&self.volume).await?;
        if !storage::is_bound_to_claim(&volume, &claim) || !is_due(&status, storage::capacity_bytes(&volume))
        {
            return Ok(());
        }
        let claim = self.patch(claim, mark_in_progress).await?;
        let outcome = match volume.spec.as_ref().is_some_and(super::claim::is_block) {
            true => Ok(()),
            false => self.mounter.expand_local(&self.volume, &self.source).await,
        };
        let (recorder, name) = (&self.context.recorder, &self.volume);
        if let Err(error) = outcome {
            let message = format!("MountVolume.NodeExpandVolume failed for volume {name:?} : {error}");
            recorder.warning(&self.pod, "VolumeResizeFailed", message);
            return self.patch(claim, |status| mark_failed(status, &error, false)).await.map(drop);
        }
        let node = &self.context.config.node_name;
        for object in [&self.pod, &claim.reference()] {
            let message = format!("MountVolume.NodeExpandVolume succeeded for volume {name:?} {node}");
            recorder.normal(object, "FileSystemResizeSuccessful", message);
        }
        self.patch(claim, |status| mark_finished(status, &volume)).await.map(drop)
    }

    async fn patch(
        &self,
        old: PersistentVolumeClaim,
        change: impl FnOnce(&mut Status),
    ) -> Result<PersistentVolumeClaim, skiff_kube::Error> {
        let mut new = old.clone();
        change(new.status.get_or_insert_default());
        let Some(patch) = Patch::between(&old, &new) else { return Ok(old) };
        self.claims.patch_status(&self.claim, &patch).await
    }
}

/// Whether a resizer has handed the claim over to the node; without one, whether the claim has less than `bytes`.
fn is_due(status: &Status, bytes: i64) -> bool {
    let has_resizer =
        status.allocated_resource_statuses.as_ref().is_some_and(|statuses| !statuses.is_empty());
    is_pending(status) || (!has_resizer && storage::storage_bytes(status.capacity.as_ref()) < bytes)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_node_expands_when_it_is_its_turn_or_there_is_no_resizer() {
        let due = |statuses: Value, bytes| {
            let status = json!({"capacity": {"storage": "1Ki"}, "allocatedResourceStatuses": statuses});
            is_due(&serde_json::from_value(status).unwrap(), bytes)
        };
        assert!(due(json!({}), 2048) && !due(json!({}), 1024));
        assert!(due(json!({"storage": "NodeResizePending"}), 1024));
        assert!(!due(json!({"storage": "ControllerResizeInProgress"}), 2048));
    }
}
