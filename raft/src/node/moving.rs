//! A member whose address has changed while it was down. The leader does not reach it,
//! so it hears of no leader either: it asks all members, one of which leads.
//!
//! Or none does: where a majority has moved, the member with the newest log may be one that reaches
//! nobody. So whoever is asked uses the new address at once, before the membership holds it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_store::error::Result;
use skiff_store::pb::etcdserverpb::MemberUpdateRequest;

use super::core::Core;
use super::{Node, membership};
use crate::pb::skiff::raft::v1::{
    ClusterInfo, MemberChange, member_change::Change, reply::Answer, request::Ask,
};
use crate::peer::Request;
use crate::types::MemberNode;

/// Pause between two attempts: there may be no leader yet.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a member may take to tell where the others are.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Sees to it that the others reach this member at these URLs; answers those of before
    /// where they were others. Waits for as long as there is no leader.
    ///
    /// # Errors
    /// The node has ended.
    pub async fn move_to(&self, mut urls: Vec<String>) -> Result<Option<Vec<String>>> {
        let core = &self.core;
        urls.sort();
        let mut before = None;
        loop {
            core.check_running()?;
            match core.membership().get_node(&core.member_id) {
                Some(own) if own.peer_urls == urls => return Ok(before),
                Some(own) => {
                    before.get_or_insert_with(|| own.peer_urls.clone());
                    if tell(core, &urls).await {
                        return Ok(before);
                    }
                }
                // One that has just been added does not know of itself yet.
                None => {}
            }
            core.until_stop(tokio::time::sleep(PAUSE)).await;
        }
    }
}

/// Reaches a member where it says it is, unless the membership has a member there.
pub(super) fn announced(core: &Core, member: u64, urls: &[String]) {
    if core.locations.get(member).is_some_and(|found| found == urls) {
        return;
    }
    let membership = core.membership();
    let is_known = |url: &String| membership.nodes().any(|(_, node)| node.peer_urls.contains(url));
    let new: Vec<String> = urls.iter().filter(|url| !is_known(url)).cloned().collect();
    if let Some(node) = membership.get_node(&member) {
        core.locations.set(member, &new);
        core.peers.announce(member, node, &new);
    }
}

/// Has the leader change this member's URLs; answers whether it did.
async fn tell(core: &Arc<Core>, urls: &[String]) -> bool {
    let update = MemberUpdateRequest { id: core.member_id, peer_ur_ls: urls.to_vec() };
    let change = MemberChange { change: Some(Change::Update(update)) };
    if core.is_leader() {
        return membership::change(core, change).await.is_ok();
    }
    let others = others(core).await;
    let asked = others.iter().map(|(id, node)| {
        let request = Request { ask: Some(Ask::MemberChange(change.clone())) };
        core.peers.call(*id, node, request, core.config.request_timeout())
    });
    let Some(answers) = core.until_stop(futures::future::join_all(asked)).await else { return false };
    answers.into_iter().flatten().any(|reply| matches!(reply.answer, Some(Answer::MemberChange(_))))
}

/// Where the other members are, as far as any of them knows: one may have moved as well,
/// and have told those that this one reaches.
async fn others(core: &Core) -> BTreeMap<u64, MemberNode> {
    let membership = core.membership();
    let known = membership.nodes().filter(|(id, _)| **id != core.member_id);
    let mut known: BTreeMap<u64, MemberNode> = known.map(|(id, node)| (*id, node.clone())).collect();
    let asked = known.iter().map(|(id, node)| {
        let request = Request { ask: Some(Ask::ClusterInfo(ClusterInfo { linearizable: false })) };
        core.peers.call(*id, node, request, PEER_TIMEOUT)
    });
    let answers = futures::future::join_all(asked).await;
    let told = answers.into_iter().flatten().filter_map(|reply| match reply.answer {
        Some(Answer::ClusterInfo(info)) => Some(info.members),
        _ => None,
    });
    for member in told.flatten() {
        let Some(node) = known.get_mut(&member.id) else { continue };
        for url in member.peer_ur_ls {
            if !node.peer_urls.contains(&url) {
                node.peer_urls.push(url);
            }
        }
    }
    known
}
