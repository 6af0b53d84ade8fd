//! Attaches CSI volumes to the nodes whose pods need them, by VolumeAttachments that the driver's external attacher
//! carries out, and detaches them once the kubelet has unmounted them.
//!
//! Upstream keeps a desired and an actual state of the world in memory. Here both are read from the caches, one
//! volume at a time, so a restart loses only how long a detach has been waiting.
//!
//! Upstream: `pkg/controller/volume/attachdetach` and `pkg/volume/csi/csi_attacher.go`.

mod attach;
mod detach;
mod node;
mod state;

use std::collections::{BTreeMap, HashMap};

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_kube::api::storage::v1::{CSIDriver, VolumeAttachment};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use skiff_kube::{Cached, Error, Lister, ObjectKey, WatchEvent};
use tokio::time::Instant;

use self::node::NodeState;
use self::state::VolumeId;
use super::pod_claims::{self, PodClaims};
use super::volume_key;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::index::Index;

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = AttachDetachController {
        pods: context.lister()?,
        nodes: context.lister()?,
        claims: context.lister()?,
        volumes: context.lister()?,
        drivers: context.lister()?,
        attachments: context.lister()?,
        pods_by_claim: Index::default(),
        volumes_by_id: Index::default(),
        nodes_by_attached: Index::default(),
        detach_requested: Mutex::default(),
        force_detach_on_timeout: context.options.force_detach_on_timeout,
    };
    context.spawn(ControllerName::AttachDetach, controller);
    Ok(())
}

/// Its keys are [`VolumeId`]s, since several PersistentVolumes may stand for one volume of a driver.
struct AttachDetachController {
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
    drivers: Lister<CSIDriver>,
    attachments: Lister<VolumeAttachment>,
    pods_by_claim: Index<ObjectKey>,
    volumes_by_id: Index<VolumeId>,
    /// By `status.volumesAttached`.
    nodes_by_attached: Index<VolumeId>,
    /// Since when no pod has needed a volume, by the nodes that it is still attached to.
    detach_requested: Mutex<HashMap<VolumeId, BTreeMap<String, Instant>>>,
    force_detach_on_timeout: bool,
}

fn keys(ids: impl IntoIterator<Item = VolumeId>) -> Vec<ObjectKey> {
    ids.into_iter().map(|id| id.0).collect()
}

impl AttachDetachController {
    fn id_of_volume(&self, key: &ObjectKey) -> Option<VolumeId> {
        VolumeId::of(&self.volumes.get(key)?)
    }

    fn id_of_claim(&self, claim: &Cached<PersistentVolumeClaim>) -> Option<VolumeId> {
        self.id_of_volume(&volume_key(&claim.decode().ok()?)?)
    }

    fn pod_changed(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        let claims = pod_claims::index(&self.pods_by_claim, event, PodClaims::keys);
        let is_unchanged = |old: &Cached<Pod>, new: &Cached<Pod>| {
            !new.is_deleting()
                && self.pods.node_name(old) == self.pods.node_name(new)
                && self.pods.is_terminal(old) == self.pods.is_terminal(new)
                && old.uid() == new.uid()
        };
        if claims.is_empty()
            || matches!((&event.old, &event.new), (Some(old), Some(new)) if is_unchanged(old, new))
        {
            return Vec::new();
        }
        keys(claims.iter().filter_map(|claim| self.id_of_claim(&self.claims.get(claim)?)))
    }

    fn volume_changed(&self, event: &WatchEvent<PersistentVolume>) -> Vec<ObjectKey> {
        let (old, new) =
            (event.old.as_ref().and_then(VolumeId::of), event.new.as_ref().and_then(VolumeId::of));
        event.keys().iter().for_each(|key| self.volumes_by_id.update(key, old.as_slice(), new.as_slice()));
        keys(old.into_iter().chain(new))
    }

    fn node_changed(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let state = |node: &Option<Cached<Node>>| node.as_ref().and_then(|node| NodeState::of(node).ok());
        let (old, new) = (state(&event.old).unwrap_or_default(), state(&event.new).unwrap_or_default());
        event.keys().iter().for_each(|key| self.nodes_by_attached.update(key, &old.attached, &new.attached));
        let mut ids = old.affected_volumes(&new);
        if old.is_managed != new.is_managed {
            ids.extend(self.volumes_by_id.values());
        }
        keys(ids)
    }

    fn attachment_changed(&self, event: &WatchEvent<VolumeAttachment>) -> Vec<ObjectKey> {
        let attachment = event.objects().last().and_then(|attachment| attachment.decode().ok());
        let Some(spec) = attachment.map(|attachment| attachment.spec) else { return Vec::new() };
        let volume = spec.source.persistent_volume_name.map(|name| ObjectKey::new("", &name));
        match volume.and_then(|volume| self.id_of_volume(&volume)) {
            Some(id) => vec![id.0],
            // Its PersistentVolume is gone, but the node may list the volume, or another PersistentVolume be it.
            None => {
                let known = self.nodes_by_attached.values().into_iter().chain(self.volumes_by_id.values());
                let attachment = event.keys();
                keys(known.filter(|id| attachment.contains(&id.attachment_key(&spec.node_name))))
            }
        }
    }

    fn driver_changed(&self, event: &WatchEvent<CSIDriver>) -> Vec<ObjectKey> {
        let ids = self.volumes_by_id.values().into_iter();
        keys(ids.filter(|id| event.objects().any(|driver| driver.name() == id.driver())))
    }
}

#[async_trait]
impl Controller for AttachDetachController {
    fn name(&self) -> &'static str {
        "attachdetach-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        self.pods_by_claim.clear();
        self.volumes_by_id.clear();
        self.nodes_by_attached.clear();
        // Volumes come last, so that the handlers of the initial lists do not each go through all of them.
        vec![
            self.attachments.watch(|event| self.attachment_changed(event)),
            self.drivers.watch(|event| self.driver_changed(event)),
            self.nodes.watch(|event| self.node_changed(event)),
            self.pods.watch(|event| self.pod_changed(event)),
            self.claims.watch(|event| keys(event.objects().last().and_then(|claim| self.id_of_claim(claim)))),
            self.volumes.watch(|event| self.volume_changed(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let mut volume = self.read_volume(VolumeId(key.clone()))?;
        let requested = self.note_detach_requests(&volume);
        // A failure on one node holds up no other.
        let mut results = Vec::new();
        for (node, since) in &requested {
            results.push(self.detach(context, &volume, node, since.elapsed()).await);
        }
        for node in volume.needed_on() {
            results.push(self.attach(context, &mut volume, &node).await);
        }
        let delays = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(delays.into_iter().flatten().min())
    }
}
