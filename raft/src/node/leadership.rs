//! Whether this member still leads, asked of no more members than it takes.
//!
//! A leader may answer a read of what it has committed once a majority was, after the reader came, in no later term
//! than its own: nobody else can have been elected before that, and committed more. So a member need only say its term.
//! One that asks a leader for a read index says it along with the question: of three members, these two are a
//! majority, and nobody else is asked.
//!
//! Heartbeats, by which openraft finds out the same, go to everybody and through everybody's consensus. They are what
//! is left where those that are asked do not answer soon.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use openraft::ReadPolicy;
use prost::Message;

use super::core::Core;
use crate::codec::decode_vote;
use crate::pb::skiff::raft::v1::{self as pb, reply::Answer, request::Ask};

/// Which of the others are asked first: whoever did not answer in time is asked last from then on.
#[derive(Default)]
pub(crate) struct Order(AtomicUsize);

/// A leader's view of itself.
struct Lead {
    term: u64,
    /// All it knows to be committed.
    committed: u64,
    /// Each set of voters of which a majority counts.
    voters: Vec<BTreeSet<u64>>,
}

/// The latest term this member knows of: nobody has its vote in an earlier one any more. Read from where a vote is
/// noted before anybody hears of it.
pub(crate) fn latest_term(core: &Core) -> Option<u64> {
    let vote = pb::Vote::decode(core.wal.vote()?).ok()?;
    Some(decode_vote(vote).leader_id().term)
}

/// The read index of this member, if it leads and that is sure. `told` is who has said his term after the reader came.
pub(crate) async fn read_index(core: &Arc<Core>, told: Option<(u64, u64)>) -> Option<u64> {
    let Some(lead) = lead(core).await else { return by_heartbeats(core).await };
    let mut agree = BTreeSet::from([core.member_id]);
    agree.extend(told.filter(|(_, term)| *term <= lead.term).map(|(member, _)| member));
    if lead.is_sure(&agree) {
        return Some(lead.committed);
    }
    let mut asked = pin!(ask(core, &lead, agree));
    match tokio::time::timeout(core.config.heartbeat_interval / 2, &mut asked).await {
        Ok(true) => Some(lead.committed),
        Ok(false) => by_heartbeats(core).await,
        Err(_) => {
            core.reads.order.0.fetch_add(1, Ordering::Relaxed);
            // Over a slow link the first question is still the faster one.
            tokio::select! {
                biased;
                true = asked => Some(lead.committed),
                index = by_heartbeats(core) => index,
            }
        }
    }
}

async fn by_heartbeats(core: &Core) -> Option<u64> {
    let linearizer = core.raft().get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
    Some(linearizer.read_log_id().index())
}

/// `None` where this member does not lead, or has not committed anything as a leader yet: it may not know of all that
/// others have.
async fn lead(core: &Core) -> Option<Lead> {
    let member = core.member_id;
    let look = core.raft().with_raft_state(move |state| {
        let (vote, committed) = (state.vote_ref(), state.local_committed()?);
        let leader = vote.leader_id();
        let leads = vote.is_committed() && leader.voted_for == member;
        (leads && committed.committed_leader_id().term == leader.term).then(|| Lead {
            term: leader.term,
            committed: committed.index,
            voters: state.membership_state.effective().membership().get_joint_config().clone(),
        })
    });
    look.await.ok().flatten()
}

/// Asks as many of the others as are missing; answers whether that was enough.
async fn ask(core: &Arc<Core>, lead: &Lead, mut agree: BTreeSet<u64>) -> bool {
    let others = lead.voters.iter().flatten().copied().collect::<BTreeSet<u64>>();
    let mut others: Vec<u64> = others.difference(&agree).copied().collect();
    let first = core.reads.order.0.load(Ordering::Relaxed) % others.len().max(1);
    others.rotate_left(first);
    others.sort_by_key(|member| !core.peers.is_active(*member));
    let mut hoped = agree.clone();
    let enough = others.iter().position(|member| {
        hoped.insert(*member);
        lead.is_sure(&hoped)
    });
    let Some(last) = enough else { return false };
    let timeout = core.config.election_timeout;
    let asked = others[..=last].iter().map(|member| async move {
        let answer = core.call(*member, Ask::Term(pb::AskTerm {}), timeout).await;
        matches!(answer, Ok(Answer::Term(reply)) if reply.term <= lead.term).then_some(*member)
    });
    agree.extend(join_all(asked).await.into_iter().flatten());
    lead.is_sure(&agree)
}

impl Lead {
    fn is_sure(&self, agree: &BTreeSet<u64>) -> bool {
        is_quorum(&self.voters, agree)
    }
}

/// Whether `members` are a majority of each set of voters.
pub(super) fn is_quorum(voters: &[BTreeSet<u64>], members: &BTreeSet<u64>) -> bool {
    voters.iter().all(|voters| voters.intersection(members).count() * 2 > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_set_of_voters_has_its_own_majority() {
        let lead = |voters: &[&[u64]]| Lead {
            term: 1,
            committed: 1,
            voters: voters.iter().map(|set| set.iter().copied().collect()).collect(),
        };
        let sure = |voters: &[&[u64]], agree: &[u64]| lead(voters).is_sure(&agree.iter().copied().collect());
        assert!(sure(&[&[1]], &[1]));
        assert!(sure(&[&[1, 2, 3]], &[1, 3]) && !sure(&[&[1, 2, 3]], &[1]));
        assert!(!sure(&[&[1, 2, 3, 4]], &[1, 2]), "half is no majority");
        assert!(!sure(&[&[1, 2, 3]], &[1, 8, 9]), "learners have no vote");
        assert!(!sure(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2, 3]) && sure(&[&[1, 2, 3], &[3, 4, 5]], &[1, 3, 4]));
    }
}
