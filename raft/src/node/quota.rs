//! The quota, as etcd's `storage/quota.go`, and room for a snapshot. What is left of the disk is watched by
//! [`super::disk`].

use std::sync::Arc;

use skiff_store::error::{ApiError, Result};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::skiff::v1::{Command, command::Op};
use skiff_store::scratch::free_bytes;

use super::core::Core;

/// What a pair takes beside its key and value.
const PAIR_OVERHEAD: i64 = 256;
/// What a lease takes.
const LEASE_OVERHEAD: i64 = 64;
/// What must stay free beside a received snapshot, as a part of the reserve:
/// opening it writes a little.
const BESIDE_SNAPSHOT: u64 = 4;

/// Refuses what would exceed the quota, and raises the alarm for all members.
/// Such an alarm is the operator's to end, as in etcd.
///
/// # Errors
/// [`ApiError::NoSpace`].
pub(crate) async fn check(core: &Arc<Core>, op: &Op) -> Result<()> {
    let Some(quota) = core.config.quota() else { return Ok(()) };
    let Some(cost) = cost(op) else { return Ok(()) };
    if core.shared.mvcc.bytes_in_use() + cost <= quota {
        return Ok(());
    }
    if !is_raised(core) {
        tracing::warn!(quota, "backend quota is exhausted; raising the NOSPACE alarm");
        Box::pin(core.execute(alarm(core, pb::alarm_request::AlarmAction::Activate))).await?;
    }
    Err(ApiError::NoSpace.into())
}

/// Bytes a command may add; `None` for one that takes no space.
fn cost(op: &Op) -> Option<i64> {
    match op {
        Op::Put(request) => Some(put_cost(request)),
        Op::LeaseGrant(_) => Some(LEASE_OVERHEAD),
        Op::Txn(request) => {
            let (success, failure) = (ops_cost(&request.success), ops_cost(&request.failure));
            (success + failure > 0).then(|| success.max(failure))
        }
        _ => None,
    }
}

fn put_cost(request: &pb::PutRequest) -> i64 {
    PAIR_OVERHEAD + (request.key.len() + request.value.len()) as i64
}

/// As etcd, without the puts of nested transactions.
fn ops_cost(ops: &[pb::RequestOp]) -> i64 {
    use pb::request_op::Request;
    ops.iter()
        .map(|op| match &op.request {
            Some(Request::RequestPut(request)) => put_cost(request),
            _ => 0,
        })
        .sum()
}

/// Whether this member's NOSPACE alarm stands.
pub(super) fn is_raised(core: &Core) -> bool {
    let this = pb::AlarmMember { member_id: core.member_id, alarm: pb::AlarmType::Nospace as i32 };
    core.shared.mvcc.alarms().contains(&this)
}

/// Raises or ends this member's NOSPACE alarm.
pub(super) fn alarm(core: &Core, action: pb::alarm_request::AlarmAction) -> Command {
    let request = pb::AlarmRequest {
        action: action as i32,
        member_id: core.member_id,
        alarm: pb::AlarmType::Nospace as i32,
    };
    Command::from(Op::Alarm(request))
}

/// Fails where the disk has no room for a snapshot of so many bytes. Blocks.
///
/// # Errors
/// `StorageFull`, with both numbers.
pub(crate) fn check_room(core: &Core, bytes: u64) -> std::io::Result<()> {
    let needed = bytes.saturating_add(core.config.disk_reserve / BESIDE_SNAPSHOT);
    match free_bytes(&core.config.data_dir.join("member")) {
        Some(free) if free < needed => Err(std::io::Error::new(
            std::io::ErrorKind::StorageFull,
            format!("no space left on device: {needed} bytes required, {free} available"),
        )),
        _ => Ok(()),
    }
}
