//! A leader's heartbeats. Upstream: `tickHeartbeat` and CheckQuorum of etcd-io/raft.
//!
//! A leader that reaches no quorum falls silent until it reaches one again: the members that still hear it would
//! otherwise refuse their votes to one that can.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use super::core::Core;
use super::{health, leadership};
use crate::pb::skiff::raft::v1::{AskTerm, reply::Answer, request::Ask};

/// Sends heartbeats whenever this member leads others, until the node stops.
pub(super) async fn run(core: Arc<Core>) {
    let mut changes = core.raft().server_metrics();
    let work = async {
        loop {
            if let Some(term) = leading_term(&core) {
                lead(&core, term).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    };
    core.until_stop(work).await;
}

/// The term in which this member leads, unless it is the only member.
fn leading_term(core: &Core) -> Option<u64> {
    let metrics = core.raft().server_metrics();
    let metrics = metrics.borrow_watched();
    let has_peers = metrics.membership_config.nodes().any(|(id, _)| *id != core.member_id);
    (metrics.state == ServerState::Leader && has_peers).then(|| metrics.vote.leader_id().term)
}

/// Times are counted in ticks, so that a pause of this process is not held against the others.
async fn lead(core: &Core, term: u64) {
    let tick = core.config.tick();
    let (mut acked, mut unacked, mut led) = (None, Duration::ZERO, Duration::ZERO);
    core.contact.touch();
    while leading_term(core) == Some(term) {
        let latest = core.raft().metrics().borrow_watched().last_quorum_acked.map(|at| *at);
        if std::mem::replace(&mut acked, latest) != latest {
            core.contact.touch();
            unacked = Duration::ZERO;
        }
        if unacked >= core.config.quorum_timeout() && is_worth_probing(core, term).await {
            unacked = Duration::ZERO;
        }
        if unacked < core.config.quorum_timeout() {
            // Fails only where Raft has stopped, which `observe` reports.
            let _ = core.raft().trigger().heartbeat().await;
        }
        if led >= core.config.election_timeout {
            health::note_lapses(core);
        }
        tokio::time::sleep(tick).await;
        unacked += tick;
        led += tick;
    }
}

/// Whether a quorum answers, or anybody who would depose this leader. The question does not count as a heartbeat.
async fn is_worth_probing(core: &Core, term: u64) -> bool {
    let membership = core.membership();
    let others = membership.voter_ids().filter(|id| *id != core.member_id);
    let ask =
        |id| async move { (id, core.call(id, Ask::Term(AskTerm {}), core.config.election_timeout).await) };
    let mut answers: FuturesUnordered<_> = others.map(ask).collect();
    let mut reached = BTreeSet::from([core.member_id]);
    while !leadership::is_quorum(membership.get_joint_config(), &reached) {
        match answers.next().await {
            Some((_, Ok(Answer::Term(reply)))) if reply.term > term => break,
            Some((id, Ok(Answer::Term(_)))) => drop(reached.insert(id)),
            Some(_) => {}
            None => return false,
        }
    }
    true
}
