//! The node's part of an expansion in a claim's status, for CSI and local volumes.
//!
//! Upstream: `pkg/volume/util/resize_util.go`.

use std::fmt::Display;

use skiff_kube::core::PersistentVolumeClaimStatus as Status;
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaimCondition};

const STORAGE: &str = "storage";
const IN_PROGRESS: &str = "NodeResizeInProgress";
const FILE_SYSTEM_RESIZE_PENDING: &str = "FileSystemResizePending";
const NODE_RESIZE_ERROR: &str = "NodeResizeError";
const RESIZE_CONDITIONS: [&str; 4] =
    ["Resizing", "ControllerResizeError", FILE_SYSTEM_RESIZE_PENDING, NODE_RESIZE_ERROR];

/// Whether the resizer has handed the claim over to the node. Older ones set the condition alone.
pub fn is_pending(status: &Status) -> bool {
    match status.allocated_resource_statuses.as_ref().and_then(|statuses| statuses.get(STORAGE)) {
        Some(state) => state == "NodeResizePending" || state == IN_PROGRESS,
        None => {
            status.conditions.iter().flatten().any(|condition| condition.type_ == FILE_SYSTEM_RESIZE_PENDING)
        }
    }
}

fn set_state(status: &mut Status, state: &str) {
    if let Some(current) =
        status.allocated_resource_statuses.as_mut().and_then(|statuses| statuses.get_mut(STORAGE))
    {
        state.clone_into(current);
    }
}

/// Records that the node has begun.
pub fn mark_in_progress(status: &mut Status) {
    set_state(status, IN_PROGRESS);
}

/// Records a failure. One that is `infeasible` is not tried again.
pub fn mark_failed(status: &mut Status, error: &impl Display, infeasible: bool) {
    if infeasible {
        set_state(status, "NodeResizeInfeasible");
    }
    let conditions = status.conditions.get_or_insert_default();
    let earlier = conditions.extract_if(.., |condition| condition.type_ == NODE_RESIZE_ERROR).last();
    conditions.push(PersistentVolumeClaimCondition {
        type_: NODE_RESIZE_ERROR.to_owned(),
        status: "True".to_owned(),
        last_transition_time: earlier
            .and_then(|earlier| earlier.last_transition_time)
            .or(Some(skiff_kube::now())),
        message: Some(format!("failed to expand pvc with {error}")),
        ..PersistentVolumeClaimCondition::default()
    });
}

/// Gives the claim the capacity of its volume, and clears what the expansion has recorded.
pub fn mark_finished(status: &mut Status, volume: &PersistentVolume) {
    let size = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get_key_value(STORAGE));
    status.capacity.get_or_insert_default().extend(size.map(|(key, size)| (key.clone(), size.clone())));
    status.allocated_resource_statuses.take_if(|statuses| {
        statuses.remove(STORAGE);
        statuses.is_empty()
    });
    status.conditions.take_if(|conditions| {
        conditions.retain(|condition| !RESIZE_CONDITIONS.contains(&condition.type_.as_str()));
        conditions.is_empty()
    });
}
