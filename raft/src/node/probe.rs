//! Asks peers for their status, where the last heartbeat is too old to go by: a host that has lost power counts as
//! connected until an RPC times out. etcd has no counterpart.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::core::Core;
use super::{Node, disk};
use crate::pb::skiff::raft::v1::{MemberStatus, reply::Answer, request::Ask};

/// The pause before a peer that lags is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Node {
    /// Whether a member responds to a request now, within the election timeout.
    pub async fn reaches(&self, id: u64) -> bool {
        status(&self.core, id).await.is_some()
    }
}

struct Status {
    applied: u64,
    has_room: bool,
}

async fn status(core: &Core, id: u64) -> Option<Status> {
    if id == core.member_id {
        return Some(Status { applied: core.shared.applied_index(), has_room: disk::has_room(core) });
    }
    match core.call(id, Ask::MemberStatus(MemberStatus {}), core.config.election_timeout).await {
        Ok(Answer::MemberStatus(status)) => {
            Some(Status { applied: status.applied_index, has_room: status.has_room })
        }
        _ => None,
    }
}

/// Whether a majority of the other voters responds and has caught up. It takes the place of etcd's health interval,
/// so it is asked only after [`Node::allow_early_reconfiguration`].
pub(super) async fn confirms_removal(core: &Core, id: u64) -> bool {
    if !core.health.allows_early.load(Ordering::Relaxed) {
        return true;
    }
    // Writes also need a majority with disk space, to which a member that is down or full adds nothing.
    has_majority_without(core, id, false).await
        && (has_majority_without(core, id, true).await
            || status(core, id).await.is_none_or(|status| !status.has_room))
}

async fn has_majority_without(core: &Core, id: u64, needs_room: bool) -> bool {
    let target = core.shared.applied_index();
    let mut probes = FuturesUnordered::new();
    for voter in core.membership().voter_ids().filter(|voter| *voter != id) {
        probes.push(catches_up(core, voter, target, needs_room));
    }
    let mut missing = probes.len() / 2 + 1;
    let majority = async {
        while missing > 0
            && let Some(has_caught_up) = probes.next().await
        {
            missing -= usize::from(has_caught_up);
        }
        missing == 0
    };
    tokio::time::timeout(core.config.election_timeout, majority).await.unwrap_or(false)
}

async fn catches_up(core: &Core, id: u64, target: u64, needs_room: bool) -> bool {
    while let Some(status) = status(core, id).await {
        if status.applied >= target {
            return status.has_room || !needs_room;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    false
}
