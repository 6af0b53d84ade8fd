//! A leader that is known to be gone is replaced sooner than one that is only silent.
//!
//! Nobody votes before the leader's lease is over. Then followers wait for a random time: the leader may just be slow,
//! and they must not all stand at once. Where nobody takes a connection at its address, as after a crash of its process,
//! they stand in the order of their ids instead. They ask for pre-votes first (Ongaro's thesis, 9.6), so one that errs
//! disturbs nobody.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::core::Core;
use crate::pb::skiff::raft::v1::{AskTerm, request::Ask};
use crate::peer::CallError;

/// Looks for the leader whenever it has been silent for its lease, until the node stops.
pub(super) async fn run(core: Arc<Core>) {
    let work = async {
        loop {
            tokio::time::sleep(look(&core).await).await;
        }
    };
    core.until_stop(work).await;
}

/// Stands for election if it is time; answers when to look again.
async fn look(core: &Core) -> Duration {
    let lease = core.config.leader_lease();
    let Some((leader, place)) = followed(core) else { return lease };
    // Time for one election. Half of it before the first: the others may have heard the leader a little later.
    let turn = lease / 5;
    let left = (lease + turn / 2 + turn * place).saturating_sub(core.silence());
    if !left.is_zero() {
        return left;
    }
    let answer = core.call(leader, Ask::Term(AskTerm {}), turn).await;
    if matches!(answer, Err(CallError::Unreachable(_))) && followed(core) == Some((leader, place)) {
        tracing::info!(
            leader = format!("{leader:x}"),
            "the leader takes no connections; standing for election"
        );
        // Fails only where the log has stopped, which others tell.
        let _ = core.raft().trigger().elect(true).await;
    }
    lease
}

/// The leader, and this member's place among the other voters, if it is one of them.
fn followed(core: &Core) -> Option<(u64, u32)> {
    let metrics = core.raft().metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader.filter(|leader| *leader == core.leader())?;
    let mut others = metrics.membership_config.membership().voter_ids().filter(|id| *id != leader);
    others.position(|id| id == core.member_id).map(|place| (leader, place as u32))
}
