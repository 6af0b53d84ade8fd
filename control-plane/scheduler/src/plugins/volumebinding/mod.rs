//! VolumeBinding: a node must reach a pod's bound PVs, and each of its WaitForFirstConsumer PVCs must find a PV there,
//! or a provisioner.
//!
//! Upstream: `plugins/volumebinding`.

mod binder;

use std::collections::HashSet;

use skiff_kube::ObjectKey;

use self::binder::ClaimBinding;
pub(crate) use self::binder::{BindError, PodVolumes, VolumeWriter};
use crate::framework::{NodeInfo, PodInfo, Rejection};
use crate::storage::{CapacityInfo, ClaimInfo, ClassInfo, StorageCache, VolumeInfo};

const NODE_CONFLICT: &str = "node(s) didn't match PersistentVolume's node affinity";
const BIND_CONFLICT: &str = "node(s) didn't find available persistent volumes to bind";
const NOT_ENOUGH_SPACE: &str = "node(s) did not have enough free storage";

/// A PVC that a pod's volume names.
#[derive(Debug)]
pub(crate) struct PodClaim {
    pub(crate) key: ObjectKey,
    /// Whether it belongs to a generic ephemeral volume.
    pub(crate) is_ephemeral: bool,
}

/// Why a pod fits no node at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("persistentvolumeclaim {0:?} not found")]
    NotFound(String),
    #[error("waiting for ephemeral volume controller to create the persistentvolumeclaim {0:?}")]
    NotCreated(String),
    #[error("persistentvolumeclaim {claim:?} bound to non-existent persistentvolume {volume:?}")]
    Lost { claim: String, volume: String },
    #[error("persistentvolumeclaim {0:?} is being deleted")]
    Terminating(String),
    #[error("PVC {claim} was not created for pod {pod} (pod is not owner)")]
    NotOwned { claim: ObjectKey, pod: ObjectKey },
    #[error("pod has unbound immediate PersistentVolumeClaims")]
    UnboundImmediate,
    #[error("persistentvolume {0:?} not found")]
    VolumeNotFound(String),
}

/// A pod's PVCs. Upstream: `PodVolumeClaims`.
#[derive(Default)]
pub(crate) struct PodVolumeClaims<'a> {
    pub(crate) all: Vec<&'a ClaimInfo>,
    /// The PVs of those that are bound.
    pub(crate) bound: Vec<&'a VolumeInfo>,
    /// Those that wait for their first consumer.
    delayed: Vec<(&'a ClaimInfo, &'a ClassInfo)>,
}

impl<'a> PodVolumeClaims<'a> {
    /// Upstream: `PreFilter`.
    pub(crate) fn new(pod: &PodInfo, storage: &'a StorageCache) -> Result<Self, ClaimError> {
        let all: Vec<_> =
            pod.claims.iter().map(|claim| usable_claim(pod, claim, storage)).collect::<Result<_, _>>()?;
        let (mut bound, mut delayed) = (Vec::new(), Vec::new());
        for &claim in &all {
            if claim.is_bound {
                let volume = storage.volumes.named(&claim.volume_name);
                bound.push(volume.ok_or_else(|| ClaimError::VolumeNotFound(claim.volume_name.clone()))?);
            } else {
                let class = storage.classes.named(&claim.class);
                // One that names its PV is bound by the PV controller, whatever its class.
                let class =
                    class.filter(|class| class.waits_for_first_consumer && claim.volume_name.is_empty());
                delayed.push((claim, class.ok_or(ClaimError::UnboundImmediate)?));
            }
        }
        // Two volumes of a pod may name the same PVC.
        let mut seen = HashSet::new();
        delayed.retain(|&(claim, _)| seen.insert(&claim.key));
        // The smallest chooses first, and equal ones in the order of the pod's volumes.
        delayed.sort_by_key(|(claim, _)| claim.requested_bytes);
        Ok(PodVolumeClaims { all, bound, delayed })
    }
}

/// Upstream: `podHasPVCs`.
fn usable_claim<'a>(
    pod: &PodInfo,
    PodClaim { key, is_ephemeral }: &PodClaim,
    storage: &'a StorageCache,
) -> Result<&'a ClaimInfo, ClaimError> {
    let name = || key.name.clone();
    match storage.claims.get(key) {
        None if *is_ephemeral => Err(ClaimError::NotCreated(name())),
        None => Err(ClaimError::NotFound(name())),
        Some(claim) if claim.is_lost => {
            Err(ClaimError::Lost { claim: name(), volume: claim.volume_name.clone() })
        }
        Some(claim) if claim.is_terminating => Err(ClaimError::Terminating(name())),
        Some(claim) if *is_ephemeral && claim.controller.as_ref() != Some(&pod.uid) => {
            Err(ClaimError::NotOwned { claim: key.clone(), pod: pod.key.clone() })
        }
        Some(claim) => Ok(claim),
    }
}

/// A WaitForFirstConsumer PVC, with all that does not depend on the node.
struct DelayedClaim<'a> {
    claim: &'a ClaimInfo,
    class: &'a ClassInfo,
    selected_node: Option<&'a str>,
    /// The PVs that match it, smallest first.
    volumes: Vec<&'a VolumeInfo>,
    /// Whether the claimRef of a PV names it, so that it can get no other.
    is_prebound: bool,
    /// The CSIStorageCapacity objects that it fits in; `None` if its driver publishes none.
    capacities: Option<Vec<&'a CapacityInfo>>,
}

impl<'a> DelayedClaim<'a> {
    /// Upstream: `FindMatchingVolume` and `hasEnoughCapacity`.
    fn new(claim: &'a ClaimInfo, class: &'a ClassInfo, storage: &'a StorageCache) -> Self {
        let selected_node = storage.selected_node(claim);
        let (mut volumes, mut is_prebound) = (Vec::new(), false);
        let is_compatible = |volume: &&VolumeInfo| {
            volume.class == claim.class
                && volume.capacity_bytes >= claim.requested_bytes
                && volume.is_block == claim.is_block
                && volume.attributes_class == claim.attributes_class
                && !volume.is_terminating
        };
        let is_selected = |volume: &VolumeInfo| {
            claim.selector.as_ref().is_some_and(|selector| selector.matches_set(Some(&volume.labels)))
                && claim.access_modes.iter().all(|mode| volume.access_modes.contains(mode))
        };
        // Once provisioning has begun, no existing PV is taken.
        if selected_node.is_none() {
            for volume in storage.volumes.values().filter(is_compatible) {
                match storage.claim_ref(volume) {
                    Some(reference) if reference.refers_to(claim) => {
                        (volumes, is_prebound) = (vec![volume], true);
                        break;
                    }
                    None if volume.is_available && is_selected(volume) => volumes.push(volume),
                    _ => {}
                }
            }
        }
        volumes.sort_by_key(|volume| volume.capacity_bytes);
        let fits = |capacity: &&CapacityInfo| {
            capacity.class == claim.class && capacity.max_bytes >= Some(claim.requested_bytes)
        };
        let driver = storage.drivers.named(&class.provisioner).filter(|driver| driver.storage_capacity);
        let capacities = driver.map(|_| storage.capacities.values().filter(fits).collect());
        DelayedClaim { claim, class, selected_node, volumes, is_prebound, capacities }
    }

    /// Upstream: `checkVolumeProvisions`.
    fn check_provision(&self, node: &NodeInfo) -> Result<(), &'static str> {
        let has_access = |capacity: &&CapacityInfo| {
            capacity.node_topology.as_ref().is_some_and(|topology| topology.matches(|key| node.label(key)))
        };
        if self.is_prebound
            || self.selected_node.is_some_and(|selected| selected != node.name)
            || !self.class.provisions_on(node)
        {
            Err(BIND_CONFLICT)
        } else if self.capacities.as_ref().is_some_and(|capacities| !capacities.iter().any(has_access)) {
            Err(NOT_ENOUGH_SPACE)
        } else {
            Ok(())
        }
    }
}

/// The plugin's state for one pod.
pub(crate) struct VolumeBinding<'a> {
    bound: Vec<&'a VolumeInfo>,
    delayed: Vec<DelayedClaim<'a>>,
}

impl<'a> VolumeBinding<'a> {
    pub(crate) fn new(claims: &PodVolumeClaims<'a>, storage: &'a StorageCache) -> Self {
        let delayed = claims.delayed.iter().map(|(claim, class)| DelayedClaim::new(claim, class, storage));
        VolumeBinding { bound: claims.bound.clone(), delayed: delayed.collect() }
    }

    /// The filter; returns what PreBind would have to do on this node. Upstream: `FindPodVolumes`.
    pub(crate) fn find_pod_volumes(&self, node: &NodeInfo) -> Result<PodVolumes, Rejection> {
        let mut reasons = Vec::new();
        if !self.bound.iter().all(|volume| volume.matches_node(node)) {
            reasons.push(NODE_CONFLICT.to_owned());
        }
        let mut bindings: Vec<ClaimBinding> = Vec::new();
        for delayed in &self.delayed {
            let is_chosen = |name| bindings.iter().any(|binding| binding.volume.as_ref() == Some(name));
            let volume =
                delayed.volumes.iter().find(|volume| volume.matches_node(node) && !is_chosen(&volume.name));
            if volume.is_none()
                && let Err(reason) = delayed.check_provision(node)
            {
                reasons.push(reason.to_owned());
                break;
            }
            bindings.push(ClaimBinding::new(delayed.claim, volume.copied()));
        }
        match reasons.is_empty() {
            true => Ok(PodVolumes(bindings)),
            false => Err(Rejection { reasons, resolvable: false }),
        }
    }
}
