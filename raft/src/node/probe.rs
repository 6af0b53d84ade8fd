//! Asks peers for their status, where the last heartbeat is too old to go by: a host that has lost power counts as
//! connected until an RPC times out. etcd has no counterpart.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::Node;
use super::core::Core;
use crate::pb::skiff::raft::v1::{MemberStatus, reply::Answer, request::Ask};

/// The pause before a peer that lags is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Node {
    /// Whether a member responds to a request now, within the election timeout.
    pub async fn reaches(&self, id: u64) -> bool {
        applied_index(&self.core, id).await.is_some()
    }
}

async fn applied_index(core: &Core, id: u64) -> Option<u64> {
    if id == core.member_id {
        return Some(core.shared.applied_index());
    }
    match core.call(id, Ask::MemberStatus(MemberStatus {}), core.config.election_timeout).await {
        Ok(Answer::MemberStatus(status)) => Some(status.applied_index),
        _ => None,
    }
}

/// Whether a majority of the other voters responds and has caught up. It takes the place of etcd's health interval,
/// so it is asked only after [`Node::allow_early_reconfiguration`].
pub(super) async fn confirms_removal(core: &Core, id: u64) -> bool {
    if !core.health.allows_early.load(Ordering::Relaxed) {
        return true;
    }
    let target = core.shared.applied_index();
    let mut probes = FuturesUnordered::new();
    for voter in core.membership().voter_ids().filter(|voter| *voter != id) {
        probes.push(catches_up(core, voter, target));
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

async fn catches_up(core: &Core, id: u64, target: u64) -> bool {
    while let Some(applied) = applied_index(core, id).await {
        if applied >= target {
            return true;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    false
}
