//! NodeVolumeLimits: a node takes no more volumes of a CSI driver than its CSINode allows.
//!
//! Upstream: `plugins/nodevolumelimits`.

use std::collections::{HashMap, HashSet};

use crate::framework::{FilterResult, NodeInfo, Rejection};
use crate::storage::{ClaimInfo, CsiVolume, StorageCache, VolumeInfo};

/// What makes a volume count once, however many pods use it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum VolumeId<'a> {
    Handle(&'a str),
    /// The UID of a PVC that has no PV yet.
    Claim(&'a str),
}

/// A volume with its driver.
type DriverVolume<'a> = (&'a str, VolumeId<'a>);

fn of_volume(volume: &VolumeInfo) -> Option<DriverVolume<'_>> {
    volume.csi.as_ref().map(|CsiVolume { driver, handle }| (driver.as_str(), VolumeId::Handle(handle)))
}

/// Upstream: `getCSIDriverInfo`.
fn of_claim<'a>(claim: &'a ClaimInfo, storage: &'a StorageCache) -> Option<DriverVolume<'a>> {
    match storage.volumes.named(&claim.volume_name) {
        Some(volume) => of_volume(volume),
        None => Some((&storage.classes.named(&claim.class)?.provisioner, VolumeId::Claim(&claim.uid))),
    }
}

/// The plugin's state for one pod.
pub(crate) struct NodeVolumeLimits<'a> {
    storage: &'a StorageCache,
    volumes: HashSet<DriverVolume<'a>>,
    /// The names of the PVs with a VolumeAttachment, by node. They count until they are detached.
    attached: HashMap<&'a str, Vec<&'a str>>,
}

impl<'a> NodeVolumeLimits<'a> {
    pub(crate) fn new(claims: &[&'a ClaimInfo], storage: &'a StorageCache) -> Self {
        let volumes: HashSet<_> = claims.iter().filter_map(|claim| of_claim(claim, storage)).collect();
        let mut attached = HashMap::<_, Vec<_>>::new();
        if !volumes.is_empty() {
            for attachment in storage.attachments.values() {
                attached
                    .entry(attachment.node_name.as_str())
                    .or_default()
                    .extend(attachment.volume_name.as_deref());
            }
        }
        NodeVolumeLimits { storage, volumes, attached }
    }

    pub(crate) fn filter(&self, node: &NodeInfo) -> FilterResult {
        let storage = self.storage;
        let Some(csi_node) = storage.csi_nodes.named(&node.name) else { return Ok(()) };
        if !self.volumes.iter().any(|(driver, _)| csi_node.limits.contains_key(*driver)) {
            return Ok(());
        }
        let claims = node.pods.values().flat_map(|pod| &pod.claims);
        let of_pods = claims.filter_map(|claim| of_claim(storage.claims.get(&claim.key)?, storage));
        let attached = self.attached.get(node.name.as_str()).into_iter().flatten();
        let attached = attached.filter_map(|name| of_volume(storage.volumes.named(name)?));
        let used: HashSet<_> = of_pods.chain(attached).collect();
        let exceeds = |(driver, limit): (&String, &usize)| {
            let is_of_driver = |volume: &&DriverVolume<'_>| volume.0 == driver;
            let new = self.volumes.difference(&used).filter(is_of_driver).count();
            new > 0 && new + used.iter().filter(is_of_driver).count() > *limit
        };
        match csi_node.limits.iter().any(exceeds) {
            true => Err(Rejection::resolvable(vec!["node(s) exceed max volume count".to_owned()])),
            false => Ok(()),
        }
    }
}
