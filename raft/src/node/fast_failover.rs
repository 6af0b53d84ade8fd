//! Fast failover: a leader that is provably gone is replaced without waiting for the election timeout.
//!
//! The proof is that its host refuses connections at every peer URL, as after a crash of the process, or that it is no
//! member any more. A leader that is only silent, or whose host cannot be reached, gets its whole timeout. Each voter
//! finds the proof for itself, and they campaign in the order of their ids.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::core::Core;
use super::election;
use crate::pb::skiff::raft::v1::{AskTerm, request::Ask};
use crate::peer::CallError;
use crate::types::Vote;

/// After so many missed heartbeats the leader is looked for.
const MISSED: u32 = 3;

/// Looks for the leader whenever it misses heartbeats, until the node stops.
pub(super) async fn run(core: Arc<Core>) {
    let work = async {
        loop {
            tokio::time::sleep(look(&core).await).await;
        }
    };
    core.until_stop(work).await;
}

/// Campaigns if the leader is gone; answers when to look again.
async fn look(core: &Core) -> Duration {
    let tick = core.config.tick();
    let is_missing = || core.contact.has_leader() && core.contact.silence() >= tick * MISSED;
    let Some((vote, place)) = followed(core).filter(|_| core.contact.has_leader()) else {
        return tick * MISSED;
    };
    if !is_missing() {
        return (tick * MISSED).saturating_sub(core.contact.silence());
    }
    let leader = vote.leader_id().voted_for;
    if !is_gone(core, leader).await || !is_missing() {
        return tick;
    }
    tracing::info!(leader = format!("{leader:x}"), "the leader is down; starting an election");
    core.contact.forget_leader();
    // A tick is time for one election. Half of one before the first: the others may have heard the leader later.
    tokio::time::sleep(tick / 2 + tick * place).await;
    if !core.contact.has_leader() && election::role(core).await.is_ok_and(|role| role.vote == vote) {
        // Fails only where Raft has stopped, which `observe` reports.
        let _ = election::campaign(core, vote).await;
    }
    tick
}

async fn is_gone(core: &Core, leader: u64) -> bool {
    let Some(node) = core.membership().get_node(&leader).cloned() else { return true };
    let timeout = core.config.election_timeout;
    // First on the connection that is there: a live leader is not bothered with new ones.
    let answer = core.call(leader, Ask::Term(AskTerm {}), timeout).await;
    matches!(answer, Err(CallError::Unreachable(_) | CallError::Lost(_)))
        && core.peers.refuses_connections(&node, timeout).await
}

/// The leader's vote, and this member's place among the other voters, if it is one of them.
fn followed(core: &Core) -> Option<(Vote, u32)> {
    let metrics = core.raft().server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.vote.is_committed().then(|| metrics.vote.leader_id().voted_for)?;
    let mut others = metrics.membership_config.membership().voter_ids().filter(|id| *id != leader);
    others.position(|id| id == core.member_id).map(|place| (metrics.vote, place as u32))
}
