//! Printer columns of volumes, their classes and CSI.

use serde_json::Value;

use super::{Cell, Column, NAME, OLD, field, made, text};
use crate::object;

const ACCESS_MODES: [(&str, &str); 4] = [
    ("ReadWriteOnce", "RWO"),
    ("ReadOnlyMany", "ROX"),
    ("ReadWriteMany", "RWX"),
    ("ReadWriteOncePod", "RWOP"),
];
const DEFAULT_CLASS: &[&str] = skiff_kube::storage::DEFAULT_CLASS_ANNOTATIONS;

const PHASE: Column = made("Status", |v| {
    if text::is_deleting(v) { "Terminating" } else { object::text(v, "status.phase") }.to_owned()
});
const CLASS: Column = made("StorageClass", |v| {
    let annotated = v["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"].as_str();
    annotated.unwrap_or_else(|| object::text(v, "spec.storageClassName")).to_owned()
});
const ATTRIBUTES_CLASS: Column =
    Column::new("VolumeAttributesClass", Cell::Text("spec.volumeAttributesClassName", "<unset>"));
const MODE: Column = Column::wide("VolumeMode", Cell::Text("spec.volumeMode", "<unset>"));

fn access_modes(value: &Value, path: &str) -> String {
    let modes = text::items(value, path);
    let held = ACCESS_MODES.iter().filter(|(name, _)| modes.iter().any(|mode| mode == name));
    held.map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}

/// The columns of PersistentVolumes.
pub const VOLUME: &[Column] = &[
    NAME,
    Column::new("Capacity", Cell::Text("spec.capacity.storage", "0")),
    made("Access Modes", |v| access_modes(v, "spec.accessModes")),
    field("Reclaim Policy", "spec.persistentVolumeReclaimPolicy"),
    PHASE,
    made("Claim", |v| match object::at(v, "spec.claimRef") {
        Some(claim) => format!("{}/{}", object::text(claim, "namespace"), object::text(claim, "name")),
        None => String::new(),
    }),
    CLASS,
    ATTRIBUTES_CLASS,
    field("Reason", "status.reason"),
    OLD,
    MODE,
];

/// The columns of PersistentVolumeClaims.
pub const CLAIM: &[Column] = &[
    NAME,
    PHASE,
    field("Volume", "spec.volumeName"),
    made("Capacity", |v| if_bound(v, v["status"]["capacity"]["storage"].as_str().unwrap_or("0"))),
    made("Access Modes", |v| if_bound(v, &access_modes(v, "status.accessModes"))),
    CLASS,
    ATTRIBUTES_CLASS,
    OLD,
    MODE,
];

fn if_bound(claim: &Value, cell: &str) -> String {
    if object::text(claim, "spec.volumeName").is_empty() { "" } else { cell }.to_owned()
}

/// The columns of CSIDrivers.
pub const CSI_DRIVER: &[Column] = &[
    NAME,
    Column::new("AttachRequired", Cell::Flag("spec.attachRequired", true)),
    Column::new("PodInfoOnMount", Cell::Flag("spec.podInfoOnMount", false)),
    Column::new("StorageCapacity", Cell::Flag("spec.storageCapacity", false)),
    made("TokenRequests", |v| match text::count(v, "spec.tokenRequests") {
        0 => "<unset>".to_owned(),
        _ => text::each(v, "spec.tokenRequests", "audience"),
    }),
    Column::new("RequiresRepublish", Cell::Flag("spec.requiresRepublish", false)),
    made("Modes", |v| text::join(text::items(v, "spec.volumeLifecycleModes").iter().map(text::plain))),
    OLD,
];
/// The columns of CSINodes.
pub const CSI_NODE: &[Column] = &[NAME, Column::new("Drivers", Cell::Count("spec.drivers")), OLD];
/// The columns of CSIStorageCapacities.
pub const CSI_CAPACITY: &[Column] = super::CREATED;
/// The columns of StorageClasses.
pub const STORAGE_CLASS: &[Column] = &[
    made("Name", |v| text::class_name(v, DEFAULT_CLASS)).name_format(),
    field("Provisioner", "provisioner"),
    Column::new("ReclaimPolicy", Cell::Text("reclaimPolicy", "Delete")),
    Column::new("VolumeBindingMode", Cell::Text("volumeBindingMode", "Immediate")),
    Column::new("AllowVolumeExpansion", Cell::Flag("allowVolumeExpansion", false)).declared("string"),
    OLD,
];
/// The columns of VolumeAttachments.
pub const ATTACHMENT: &[Column] = &[
    NAME,
    field("Attacher", "spec.attacher").name_format(),
    field("PV", "spec.source.persistentVolumeName"),
    field("Node", "spec.nodeName"),
    Column::new("Attached", Cell::Flag("status.attached", false)),
    OLD,
];
/// The columns of VolumeAttributesClasses.
pub const VOLUME_CLASS: &[Column] = &[NAME, field("DriverName", "driverName"), OLD];
