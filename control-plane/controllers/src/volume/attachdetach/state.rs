//! Where one volume is needed and where it is attached. Upstream: the desired and the actual state of the world.

use std::collections::BTreeMap;

use serde::Deserialize;
use sha2::{Digest, Sha256};
use skiff_kube::api::storage::v1::VolumeAttachment;
use skiff_kube::core::{PersistentVolume, Pod};
use skiff_kube::{Cached, Error, Object, ObjectKey, pod};

use super::AttachDetachController;
use super::node::NodeState;
use crate::util::mentions;
use crate::volume::{claim_key, claim_phase, claim_uid, pod_claims, volume_key};

const UNIQUE_NAME_PREFIX: &str = "kubernetes.io/csi/";

/// A CSI volume, with its driver as the key's namespace and its handle as the name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct VolumeId(pub(super) ObjectKey);

impl VolumeId {
    pub(super) fn of(volume: &Cached<PersistentVolume>) -> Option<VolumeId> {
        #[derive(Deserialize)]
        struct Volume {
            spec: Spec,
        }
        #[derive(Deserialize)]
        struct Spec {
            csi: Option<Csi>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Csi {
            driver: String,
            volume_handle: String,
        }
        let csi = volume.project::<Volume>().ok()?.spec.csi?;
        Some(VolumeId(ObjectKey { namespace: csi.driver, name: csi.volume_handle }))
    }

    /// From its name in a node's status; `None` for another plugin's volume.
    pub(super) fn parse(unique_name: &str) -> Option<VolumeId> {
        let (driver, handle) = unique_name.strip_prefix(UNIQUE_NAME_PREFIX)?.split_once('^')?;
        Some(VolumeId(ObjectKey::new(driver, handle)))
    }

    pub(super) fn driver(&self) -> &str {
        &self.0.namespace
    }

    pub(super) fn handle(&self) -> &str {
        &self.0.name
    }

    /// Its name in a node's status.
    pub(super) fn unique_name(&self) -> String {
        format!("{UNIQUE_NAME_PREFIX}{}^{}", self.driver(), self.handle())
    }

    /// The key of its VolumeAttachment for a node, which the kubelet computes too.
    pub(super) fn attachment_key(&self, node: &str) -> ObjectKey {
        let hash = Sha256::new().chain_update(self.handle()).chain_update(self.driver()).chain_update(node);
        ObjectKey::new("", &format!("csi-{:x}", hash.finalize()))
    }
}

/// A volume on one node.
#[derive(Default)]
pub(super) struct Placement {
    /// `None` if the Node is gone.
    pub(super) node: Option<NodeState>,
    /// The pods there that need the volume.
    pub(super) pods: Vec<Pod>,
    /// The PersistentVolume through which they do.
    pub(super) volume_name: String,
    /// A pod there names its claim, which was removed by force or is Lost. It may have mounted the volume before.
    pub(super) has_stranded_pod: bool,
    pub(super) attachment: Option<VolumeAttachment>,
}

pub(super) struct Volume {
    pub(super) id: VolumeId,
    /// Its access modes allow only one node.
    pub(super) is_exclusive: bool,
    /// By node name.
    pub(super) placements: BTreeMap<String, Placement>,
}

impl Volume {
    /// The nodes to attach it to.
    pub(super) fn needed_on(&self) -> Vec<String> {
        let needed = self.placements.iter().filter(|(_, placement)| {
            !placement.pods.is_empty() && placement.node.as_ref().is_some_and(|node| node.is_managed)
        });
        needed.map(|(node, _)| node.clone()).collect()
    }

    /// The nodes to detach it from.
    pub(super) fn unneeded_on(&self) -> impl Iterator<Item = &String> {
        let unneeded = self.placements.iter().filter(|(_, placement)| {
            let node = placement.node.as_ref();
            placement.pods.is_empty()
                && node.is_none_or(|node| node.is_managed)
                && (placement.attachment.is_some()
                    || node.is_some_and(|node| node.attached.contains(&self.id)))
        });
        unneeded.map(|(node, _)| node)
    }
}

fn allows_multi_attach(volume: &PersistentVolume) -> bool {
    let modes = volume.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    modes.is_empty() || modes.iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
}

impl AttachDetachController {
    pub(super) fn read_volume(&self, id: VolumeId) -> Result<Volume, Error> {
        let driver = self.drivers.get_decoded(&ObjectKey::new("", id.driver()))?;
        let is_attachable = driver.and_then(|driver| driver.spec.attach_required).unwrap_or(true);
        let (mut placements, mut is_exclusive) = (BTreeMap::<String, Placement>::new(), false);
        let mut nodes = self.nodes_by_attached.get(&id);
        let (volumes, attachments) = (self.volumes_by_id.get(&id), self.attachments.all());
        for key in &volumes {
            // For nodes that are gone. An index might not have the attachment of the last reconcile yet.
            let name = format!("\"{}\"", key.name);
            for attachment in attachments.iter().filter(|attachment| mentions(attachment, &name)) {
                nodes.push(ObjectKey::new("", &attachment.decode()?.spec.node_name));
            }
            let volume = self.volumes.get(key).filter(|volume| VolumeId::of(volume).as_ref() == Some(&id));
            let Some(volume) = volume.filter(|_| is_attachable).map(|volume| volume.decode()).transpose()?
            else {
                continue;
            };
            let (pods, is_bound) = self.pods_of(&volume)?;
            for pod in pods {
                let Some(node) = pod::spec(&pod).node_name.clone().filter(|node| !node.is_empty()) else {
                    continue;
                };
                let placement = placements.entry(node).or_default();
                if !is_bound {
                    placement.has_stranded_pod = true;
                    continue;
                }
                is_exclusive |= !allows_multi_attach(&volume);
                placement.volume_name.clone_from(&key.name);
                placement.pods.push(pod);
            }
        }
        if !attachments.is_empty() {
            // The attachments of a deleted PersistentVolume can be found only by their names.
            let all = self.nodes.all().into_iter().map(|node| node.key());
            nodes.extend(all.filter(|node| self.attachments.get(&id.attachment_key(&node.name)).is_some()));
        }
        for node in nodes {
            placements.entry(node.name).or_default();
        }
        for (node, placement) in &mut placements {
            placement.node =
                self.nodes.get(&ObjectKey::new("", node)).as_ref().map(NodeState::of).transpose()?;
            // Without the PersistentVolume its pods are unknown, and a Ready node may well have one.
            placement.has_stranded_pod |=
                volumes.is_empty() && placement.node.as_ref().is_some_and(|node| node.is_ready);
            placement.attachment = self.attachments.get_decoded(&id.attachment_key(node))?;
        }
        Ok(Volume { id, is_exclusive, placements })
    }

    /// The pods that use the claim in a volume's `claimRef`, and whether that is bound to it.
    fn pods_of(&self, volume: &PersistentVolume) -> Result<(Vec<Pod>, bool), Error> {
        let Some(key) = claim_key(volume) else { return Ok((Vec::new(), false)) };
        let claim = self.claims.get_decoded(&key)?.filter(|claim| {
            claim_phase(claim) == "Bound"
                && claim_uid(volume) == Some(claim.uid())
                && volume_key(claim) == Some(volume.key())
        });
        let uses = |pod: &Pod| match &claim {
            Some(claim) => pod_claims::needs(pod, claim),
            None => !pod_claims::is_terminated(pod),
        };
        let mut pods = Vec::new();
        for key in self.pods_by_claim.get(&key) {
            pods.extend(self.pods.get_decoded(&key)?.filter(uses));
        }
        Ok((pods, claim.is_some()))
    }
}
