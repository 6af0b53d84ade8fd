//! What the scheduler keeps of each storage object: only what the volume plugins read, so that an unschedulable pod
//! is retried only when that has changed.

use std::collections::BTreeMap;

use skiff_kube::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use skiff_kube::core::{NodeSelector, PersistentVolume, PersistentVolumeClaim, TopologySelectorTerm};
use skiff_kube::labels::Selector;
use skiff_kube::scheduling::nodeaffinity::term_matches;
use skiff_kube::{Object, ObjectKey, quantity, storage};

use crate::framework::NodeInfo;

/// An object of the kind `K`, preprocessed for the plugins.
pub(crate) trait Info<K>: PartialEq {
    fn new(object: K) -> Self;
}

/// A PersistentVolumeClaim (PVC).
#[derive(Debug, PartialEq)]
pub(crate) struct ClaimInfo {
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    /// The UID of its controller: the pod of a generic ephemeral volume.
    pub(crate) controller: Option<String>,
    pub(crate) is_terminating: bool,
    pub(crate) is_lost: bool,
    /// Whether the PV controller has completed its binding.
    pub(crate) is_bound: bool,
    /// Empty until it has a PV.
    pub(crate) volume_name: String,
    pub(crate) class: String,
    pub(crate) selected_node: Option<String>,
    pub(crate) requested_bytes: i64,
    pub(crate) access_modes: Vec<String>,
    pub(crate) is_block: bool,
    pub(crate) attributes_class: String,
    /// `None` for an invalid one, which selects no PV.
    pub(crate) selector: Option<Selector>,
}

impl Info<PersistentVolumeClaim> for ClaimInfo {
    fn new(mut claim: PersistentVolumeClaim) -> Self {
        let (class, requested_bytes) =
            (storage::claim_class(&claim).to_owned(), storage::requested_bytes(&claim));
        let spec = claim.spec.take().unwrap_or_default();
        let volume_name = spec.volume_name.unwrap_or_default();
        let mut owners = claim.metadata.owner_references.iter().flatten();
        ClaimInfo {
            key: claim.key(),
            uid: claim.uid().to_owned(),
            controller: owners.find(|owner| owner.controller == Some(true)).map(|owner| owner.uid.clone()),
            is_terminating: claim.is_deleting(),
            is_lost: claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Lost")),
            is_bound: !volume_name.is_empty() && claim.annotation(storage::BIND_COMPLETED).is_some(),
            volume_name,
            class,
            selected_node: claim.annotation(storage::SELECTED_NODE).map(str::to_owned),
            requested_bytes,
            access_modes: spec.access_modes.unwrap_or_default(),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            attributes_class: spec.volume_attributes_class_name.unwrap_or_default(),
            selector: Selector::new(&spec.selector.unwrap_or_default()).ok(),
        }
    }
}

/// A PV's `claimRef`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClaimRef {
    pub(crate) key: ObjectKey,
    /// Empty if it reserves the PV for any PVC of that name.
    pub(crate) uid: String,
}

impl ClaimRef {
    pub(crate) fn refers_to(&self, claim: &ClaimInfo) -> bool {
        self.key == claim.key && (self.uid.is_empty() || self.uid == claim.uid)
    }
}

/// The `csi` source of a PV.
#[derive(Debug, PartialEq)]
pub(crate) struct CsiVolume {
    pub(crate) driver: String,
    pub(crate) handle: String,
}

/// A PersistentVolume (PV).
#[derive(Debug, PartialEq)]
pub(crate) struct VolumeInfo {
    pub(crate) name: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) is_terminating: bool,
    /// Whether its phase is Available.
    pub(crate) is_available: bool,
    pub(crate) claim_ref: Option<ClaimRef>,
    pub(crate) class: String,
    pub(crate) capacity_bytes: i64,
    pub(crate) access_modes: Vec<String>,
    pub(crate) is_block: bool,
    pub(crate) attributes_class: String,
    pub(crate) csi: Option<CsiVolume>,
    node_affinity: Option<NodeSelector>,
}

impl Info<PersistentVolume> for VolumeInfo {
    fn new(mut volume: PersistentVolume) -> Self {
        let (class, capacity_bytes) =
            (storage::volume_class(&volume).to_owned(), storage::capacity_bytes(&volume));
        let spec = volume.spec.take().unwrap_or_default();
        VolumeInfo {
            name: volume.name().to_owned(),
            is_terminating: volume.is_deleting(),
            labels: volume.metadata.labels.unwrap_or_default(),
            is_available: volume.status.is_some_and(|status| status.phase.as_deref() == Some("Available")),
            claim_ref: spec.claim_ref.map(|reference| ClaimRef {
                key: ObjectKey {
                    namespace: reference.namespace.unwrap_or_default(),
                    name: reference.name.unwrap_or_default(),
                },
                uid: reference.uid.unwrap_or_default(),
            }),
            class,
            capacity_bytes,
            access_modes: spec.access_modes.unwrap_or_default(),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            attributes_class: spec.volume_attributes_class_name.unwrap_or_default(),
            csi: spec.csi.map(|csi| CsiVolume { driver: csi.driver, handle: csi.volume_handle }),
            node_affinity: spec.node_affinity.and_then(|affinity| affinity.required),
        }
    }
}

impl VolumeInfo {
    /// Upstream: `CheckNodeAffinity`.
    pub(crate) fn matches_node(&self, node: &NodeInfo) -> bool {
        self.node_affinity
            .as_ref()
            .is_none_or(|required| required.node_selector_terms.iter().any(|term| term_matches(term, node)))
    }
}

/// A StorageClass.
#[derive(Debug, PartialEq)]
pub(crate) struct ClassInfo {
    pub(crate) provisioner: String,
    pub(crate) waits_for_first_consumer: bool,
    allowed_topologies: Vec<TopologySelectorTerm>,
}

impl Info<StorageClass> for ClassInfo {
    fn new(class: StorageClass) -> Self {
        ClassInfo {
            waits_for_first_consumer: storage::waits_for_first_consumer(&class),
            provisioner: class.provisioner,
            allowed_topologies: class.allowed_topologies.unwrap_or_default(),
        }
    }
}

impl ClassInfo {
    /// Whether it has a provisioner, and `allowedTopologies` include the node.
    pub(crate) fn provisions_on(&self, node: &NodeInfo) -> bool {
        let matches = |term: &TopologySelectorTerm| {
            let expressions = term.match_label_expressions.as_deref().unwrap_or_default();
            !expressions.is_empty()
                && expressions.iter().all(|expression| {
                    expression.values.iter().any(|value| node.label(&expression.key) == Some(value))
                })
        };
        self.provisioner != storage::NO_PROVISIONER
            && (self.allowed_topologies.is_empty() || self.allowed_topologies.iter().any(matches))
    }
}

/// A CSINode.
#[derive(Debug, PartialEq)]
pub(crate) struct CsiNodeInfo {
    /// How many volumes the node can use, for the drivers that have a limit.
    pub(crate) limits: BTreeMap<String, usize>,
}

impl Info<CSINode> for CsiNodeInfo {
    fn new(node: CSINode) -> Self {
        let limits = node
            .spec
            .drivers
            .into_iter()
            .filter_map(|driver| Some((driver.name, driver.allocatable?.count?.try_into().ok()?)));
        CsiNodeInfo { limits: limits.collect() }
    }
}

/// A CSIDriver.
#[derive(Debug, PartialEq)]
pub(crate) struct DriverInfo {
    /// Whether it publishes CSIStorageCapacity objects.
    pub(crate) storage_capacity: bool,
}

impl Info<CSIDriver> for DriverInfo {
    fn new(driver: CSIDriver) -> Self {
        DriverInfo { storage_capacity: driver.spec.storage_capacity == Some(true) }
    }
}

/// A CSIStorageCapacity.
#[derive(Debug, PartialEq)]
pub(crate) struct CapacityInfo {
    pub(crate) class: String,
    /// The size of the largest volume that can be provisioned.
    pub(crate) max_bytes: Option<i64>,
    /// `None` selects no node.
    pub(crate) node_topology: Option<Selector>,
}

impl Info<CSIStorageCapacity> for CapacityInfo {
    fn new(capacity: CSIStorageCapacity) -> Self {
        CapacityInfo {
            class: capacity.storage_class_name,
            max_bytes: capacity.maximum_volume_size.or(capacity.capacity).as_ref().map(quantity::value),
            node_topology: capacity.node_topology.and_then(|selector| Selector::new(&selector).ok()),
        }
    }
}

/// A VolumeAttachment.
#[derive(Debug, PartialEq)]
pub(crate) struct AttachmentInfo {
    pub(crate) node_name: String,
    pub(crate) volume_name: Option<String>,
}

impl Info<VolumeAttachment> for AttachmentInfo {
    fn new(VolumeAttachment { spec, .. }: VolumeAttachment) -> Self {
        AttachmentInfo { node_name: spec.node_name, volume_name: spec.source.persistent_volume_name }
    }
}
