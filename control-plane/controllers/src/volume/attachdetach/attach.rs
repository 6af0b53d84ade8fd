//! Attaches a volume to a node. Upstream: `attachDesiredVolumes` and `csiAttacher.Attach`.

use std::time::Duration;

use skiff_kube::api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use skiff_kube::controller::{ReconcileContext, ReconcileResult};
use skiff_kube::core::{Node, Pod};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Error, Object, ObjectKey};

use super::state::{Placement, Volume, VolumeId};
use super::{AttachDetachController, node};
use crate::volume::elapsed;

/// After so long without an answer from the external attacher the pods get an event, and again after each such time.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(120);
const FAILED: &str = "FailedAttachVolume";

fn report_failure(context: &ReconcileContext, placement: &Placement, why: &str) {
    let message = format!("AttachVolume.Attach failed for volume {:?} : {why}", placement.volume_name);
    placement.pods.iter().for_each(|pod| context.warning(pod, FAILED, &message));
}

/// Names the pods that hold a volume, but only those of the waiting pod's namespace.
fn multi_attach_cause(waiting: &Pod, holders: &[&Pod]) -> String {
    let local = holders.iter().filter(|pod| pod.namespace() == waiting.namespace());
    let names: Vec<&str> = local.map(|pod| pod.name()).collect();
    let (used, foreign) = ("Volume is already used by", "pod(s) in different namespaces");
    match (names.join(", "), holders.len() - names.len()) {
        _ if holders.is_empty() => {
            "Volume is already exclusively attached to one node and can't be attached to another".to_owned()
        }
        (names, 0) => format!("{used} pod(s) {names}"),
        (names, others) if names.is_empty() => format!("{used} {others} {foreign}"),
        (names, others) => format!("{used} pod(s) {names} and {others} {foreign}"),
    }
}

impl AttachDetachController {
    pub(super) async fn attach(
        &self,
        context: &ReconcileContext,
        volume: &mut Volume,
        node: &str,
    ) -> ReconcileResult {
        let (id, placement) = (&volume.id, &volume.placements[node]);
        let status = placement.attachment.as_ref().and_then(|attachment| attachment.status.as_ref());
        let is_deleting = placement.attachment.as_ref().is_some_and(Object::is_deleting);
        let is_attached = !is_deleting && status.is_some_and(|status| status.attached);
        if is_attached != placement.node.as_ref().is_some_and(|node| node.attached.contains(id)) {
            self.report_attached(context, id, node, is_attached).await?;
            if is_attached {
                let message = format!("AttachVolume.Attach succeeded for volume {:?}", placement.volume_name);
                placement.pods.iter().for_each(|pod| context.normal(pod, "SuccessfulAttachVolume", &message));
            }
        }
        if is_attached {
            return Ok(None);
        }
        let Some(attachment) = &placement.attachment else {
            return self.create_attachment(context, volume, node).await;
        };
        // One that is being deleted is created again once it is gone.
        let (status, metadata) = (status.cloned().unwrap_or_default(), &attachment.metadata);
        let (operation, error, since) = match is_deleting {
            true => ("detach", status.detach_error, &metadata.deletion_timestamp),
            false => ("attach", status.attach_error, &metadata.creation_timestamp),
        };
        let remaining = ATTACH_TIMEOUT.saturating_sub(elapsed(since.as_ref()));
        let why = match error.and_then(|error| error.message) {
            Some(error) if is_deleting => format!("volume attachment is being deleted: {error}"),
            Some(error) => error,
            None if remaining.is_zero() => format!(
                "timed out waiting for external-attacher of {} CSI driver to {operation} volume {}",
                id.driver(),
                id.handle()
            ),
            None => return Ok(Some(remaining)),
        };
        report_failure(context, placement, &why);
        Ok(Some(ATTACH_TIMEOUT))
    }

    async fn create_attachment(
        &self,
        context: &ReconcileContext,
        volume: &mut Volume,
        node: &str,
    ) -> ReconcileResult {
        let placement = &volume.placements[node];
        // An attachment counts from its creation until it is gone, whatever its status.
        let others: Vec<_> = volume.placements.values().filter(|other| other.attachment.is_some()).collect();
        if volume.is_exclusive && !others.is_empty() {
            let holders: Vec<&Pod> = others.iter().flat_map(|other| &other.pods).collect();
            for pod in &placement.pods {
                let (name, cause) = (&placement.volume_name, multi_attach_cause(pod, &holders));
                context.warning(pod, FAILED, format!("Multi-Attach error for volume {name:?} {cause}"));
            }
            return Ok(Some(ATTACH_TIMEOUT));
        }
        let attachment = VolumeAttachment {
            metadata: ObjectMeta { name: Some(volume.id.attachment_key(node).name), ..ObjectMeta::default() },
            spec: VolumeAttachmentSpec {
                attacher: volume.id.driver().to_owned(),
                node_name: node.to_owned(),
                source: VolumeAttachmentSource {
                    persistent_volume_name: Some(placement.volume_name.clone()),
                    inline_volume_spec: None,
                },
            },
            status: None,
        };
        let created = context.create(&self.attachments, &attachment).await;
        if let Err(error) = &created
            && !error.is_already_exists()
        {
            report_failure(context, placement, &error.to_string());
        }
        // Also after an error, in spite of which it may exist.
        volume.placements.entry(node.to_owned()).or_default().attachment = Some(attachment);
        created.map(|_| Some(ATTACH_TIMEOUT))
    }

    /// Updates a node's `status.volumesAttached`, which the kubelet waits for before it mounts a volume.
    pub(super) async fn report_attached(
        &self,
        context: &ReconcileContext,
        id: &VolumeId,
        node: &str,
        is_attached: bool,
    ) -> Result<(), Error> {
        let Some(node) = self.nodes.get_decoded(&ObjectKey::new("", node))? else { return Ok(()) };
        let change = |node: &mut Node| {
            node::set_attached(node, id, is_attached);
            Ok(())
        };
        context.modify_subresource(&self.nodes, &node, "status", &change).await.map(drop)
    }
}
