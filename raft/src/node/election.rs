//! The election timer, and the rule that keeps a live leader from being voted out.
//! Upstream: `tickElection` and the leader lease of etcd-io/raft.
//!
//! openraft derives the deadlines of its RPCs from its timers, and its timers from each other. So its own are long and
//! switched off, and campaigns start here. Who wins one is still openraft's to decide: nothing here bears on safety.
//!
//! A follower campaigns after one to two election timeouts of silence, and refuses its vote for the first of them. Like
//! etcd's ticks, the timer stands still while the process is paused or a vote is being synced. Under a long election
//! timeout the followers do not draw from that whole range, but take turns at its start.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};

use super::config::NodeConfig;
use super::core::Core;
use crate::host;
use crate::pb::skiff::raft::v1::{ClusterInfo, reply::Answer, request::Ask};
use crate::types::{TypeConfig, Vote};

/// Between so many heartbeat intervals pass between two rounds of pre-votes.
const PRE_VOTE_RETRY: (u32, u32) = (2, 5);
/// Heartbeat intervals from the end of the election timeout to the first turn: the others may have heard the leader later.
const FIRST_TURN: u32 = 2;
/// Heartbeat intervals between the turns of two followers.
const TURN: u32 = 10;

/// This member's part in the consensus.
pub(super) struct Role {
    pub(super) vote: Vote,
    leads: bool,
    is_voter: bool,
    is_sole_voter: bool,
    /// Its place among the voters that follow an elected leader.
    place: Option<usize>,
}

/// Answers once openraft is not busy with syncing a vote.
pub(super) async fn role(core: &Core) -> Result<Role, Fatal<TypeConfig>> {
    let member = core.member_id;
    let look = core.raft().with_raft_state(move |state| {
        let (effective, committed) = (state.membership_state.effective(), state.membership_state.committed());
        let vote = *state.vote_ref();
        let mut followers = effective.voter_ids().filter(|id| *id != vote.leader_id().voted_for);
        Role {
            vote,
            place: followers.position(|id| id == member).filter(|_| vote.is_committed()),
            leads: state.server_state == ServerState::Leader,
            is_voter: effective.voter_ids().chain(committed.voter_ids()).any(|id| id == member),
            is_sole_voter: effective.voter_ids().eq([member]),
        }
    });
    look.await
}

/// Counts the time that this member was awake for.
struct Timer {
    waited: Duration,
    timeout: Duration,
}

impl Timer {
    fn between(least: Duration, most: Duration) -> Timer {
        let spread = (most - least).as_millis().max(1) as u64;
        Timer { waited: Duration::ZERO, timeout: least + Duration::from_millis(host::random() % spread) }
    }

    /// While a leader may be alive, or an election under way.
    fn election(config: &NodeConfig) -> Timer {
        Timer::between(config.election_timeout, 2 * config.election_timeout)
    }

    /// While no leader is known. A pre-vote disturbs nobody, so it need not wait.
    fn retry(config: &NodeConfig) -> Timer {
        let tick = config.tick();
        match config.pre_vote {
            true => Timer::between(tick * PRE_VOTE_RETRY.0, tick * PRE_VOTE_RETRY.1),
            false => Timer::election(config),
        }
    }
}

/// After how much silence of the leader the follower at `place` campaigns; `None` if the election timeout is too short
/// for turns, or for this one.
fn turn(config: &NodeConfig, place: usize) -> Option<Duration> {
    let delay = |place: usize| config.tick() * (FIRST_TURN + TURN * place as u32);
    (delay(place.max(1)) < config.election_timeout).then(|| config.election_timeout + delay(place))
}

/// Campaigns whenever the timer runs out. `campaigning` says that the first campaign of a new cluster has begun.
pub(super) async fn run(core: Arc<Core>, campaigning: bool) {
    // Fails only where Raft has stopped, which `observe` reports.
    let _ = core.until_stop(keep_time(&core, campaigning)).await;
}

async fn keep_time(core: &Core, mut campaigning: bool) -> Result<(), Fatal<TypeConfig>> {
    let (config, contact) = (&core.config, &core.contact);
    let mut changes = core.raft().server_metrics();
    let mut timer = Timer::retry(config);
    let (mut vote, mut had_leader) = (role(core).await?.vote, false);
    loop {
        let role = role(core).await?;
        if role.leads {
            (timer, vote, campaigning) = (Timer::election(config), role.vote, false);
            if changes.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        let has_leader = contact.has_leader();
        if role.vote != vote || has_leader && !had_leader {
            timer = Timer::election(config);
        } else if had_leader && !has_leader {
            timer = Timer::retry(config);
        }
        (vote, had_leader) = (role.vote, has_leader);
        if has_leader {
            timer.waited = timer.waited.min(contact.silence());
            timer.timeout = role.place.and_then(|place| turn(config, place)).unwrap_or(timer.timeout);
            campaigning = false;
        }
        if timer.waited >= timer.timeout || role.is_sole_voter && !campaigning {
            if role.is_voter {
                contact.forget_leader();
                campaign(core, vote).await?;
                (had_leader, campaigning) = (false, true);
            }
            timer = Timer::retry(config);
        }
        let step = (timer.timeout - timer.waited).min(config.tick());
        tokio::time::sleep(step).await;
        timer.waited += step;
    }
}

/// Asks for pre-votes, or where they are off for votes.
pub(super) async fn campaign(core: &Core, vote: Vote) -> Result<(), Fatal<TypeConfig>> {
    drop_lease(core, vote).await?;
    core.raft().trigger().elect(core.config.pre_vote).await
}

/// Ends openraft's own leader lease under `vote`, as a transfer of leadership to nobody does.
async fn drop_lease(core: &Core, vote: Vote) -> Result<(), Fatal<TypeConfig>> {
    core.raft().handle_transfer_leader(TransferLeaderRequest::new(vote, 0, None)).await.map(drop)
}

/// The refusal of a vote or pre-vote; `None` where openraft is to judge the candidate.
pub(super) async fn refusal(
    core: &Core,
    request: &VoteRequest<TypeConfig>,
) -> Result<Option<VoteResponse<TypeConfig>>, Fatal<TypeConfig>> {
    let forgot_log = has_lost_its_log(core, request).await;
    let Role { vote, leads, .. } = role(core).await?;
    let refused = Some(VoteResponse::new(vote, None, false));
    if forgot_log {
        return Ok(refused);
    }
    if leads || request.leadership_transfer || !vote.is_committed() {
        return Ok(None);
    }
    let (leader, candidate) = (vote.leader_id(), request.vote.leader_id());
    // A leader that campaigns has restarted.
    if candidate.voted_for == leader.voted_for && candidate.term > leader.term {
        core.contact.forget_leader();
    }
    if core.contact.has_leader() && core.contact.silence() < core.config.election_timeout {
        return Ok(refused);
    }
    drop_lease(core, vote).await?;
    Ok(None)
}

/// Whether this member started without entries although the candidate knows it as started: its data directory was wiped, and
/// its vote could elect a leader that lacks acknowledged writes. One that starts for the first time publishes its
/// name only after it has caught up, and so has its vote.
async fn has_lost_its_log(core: &Core, request: &VoteRequest<TypeConfig>) -> bool {
    if !core.may_lack_log.load(Ordering::Acquire) || request.last_log_id.is_none_or(|last| last.index == 0) {
        return false;
    }
    let ask = Ask::ClusterInfo(ClusterInfo { linearizable: false });
    let candidate = request.vote.leader_id().voted_for;
    let Ok(Answer::ClusterInfo(info)) = core.call(candidate, ask, core.config.rpc_timeout()).await else {
        return true;
    };
    let started = info.members.iter().any(|member| member.id == core.member_id && !member.name.is_empty());
    if started {
        tracing::error!(
            "this member has run before, but its log was lost; it does not vote until it has caught up with a leader"
        );
    }
    started
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_take_turns_between_one_and_two_long_election_timeouts() {
        let long = NodeConfig { election_timeout: Duration::from_secs(5), ..NodeConfig::default() };
        let turns = [0, 1, 4, 5].map(|place| turn(&long, place).map(|turn| turn.as_millis()));
        assert_eq!(turns, [Some(5200), Some(6200), Some(9200), None]);
        assert_eq!(turn(&NodeConfig::default(), 0), None);
    }
}
