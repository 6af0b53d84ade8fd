//! Finds members that are not at their recorded URLs, which needs no quorum. etcd has no counterpart: it is restored
//! from a snapshot once all addresses have changed.
//!
//! Every request names its cluster and its target member, so a wrong location costs time and never safety.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use skiff_store::pb::etcdserverpb::{Member, MemberUpdateRequest};

use super::Node;
use super::core::Core;
use crate::pb::skiff::raft::v1::{
    ClusterInfo, ClusterInfoReply, MemberChange, member_change::Change, reply::Answer, request::Ask,
};
use crate::peer::Request;
use crate::types::Membership;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most URLs that one search probes.
const MAX_PROBED: usize = 64;
const INFO: Ask = Ask::ClusterInfo(ClusterInfo { linearizable: false });

/// Where members were last found, whatever the membership says.
#[derive(Default)]
pub(crate) struct Locations(Mutex<BTreeMap<u64, Vec<String>>>);

impl Locations {
    pub(super) fn get(&self, member: u64) -> Option<Vec<String>> {
        self.0.lock().get(&member).cloned()
    }

    /// A URL belongs to the member that was found there last.
    pub(super) fn set(&self, member: u64, urls: &[String]) {
        let mut all = self.0.lock();
        all.retain(|id, known| *id != member && !known.iter().any(|url| urls.contains(url)));
        if !urls.is_empty() {
            all.insert(member, urls.to_vec());
        }
    }

    /// The new URLs of a member and of all that it displaces, as when two have exchanged addresses. `None` unless
    /// each was found at its new URLs.
    pub(super) fn exchange(
        &self,
        membership: &Membership,
        member: u64,
        urls: &[String],
    ) -> Option<BTreeMap<u64, Vec<String>>> {
        let all = self.0.lock();
        let mut moves = BTreeMap::from([(member, all.get(&member).filter(|found| *found == urls)?.clone())]);
        loop {
            let displaced = membership.nodes().find(|(id, node)| {
                !moves.contains_key(*id) && moves.values().flatten().any(|url| node.peer_urls.contains(url))
            });
            let Some((id, _)) = displaced else { return Some(moves) };
            moves.insert(*id, all.get(id)?.clone());
        }
    }
}

impl Node {
    /// Searches once for the members that do not respond: at `seeds`, at each other's URLs, and where the responding
    /// members have found them. Reports this member's `url` to those that lack it. Returns the members that are
    /// still missing. `seeds` is awaited only if one is.
    pub async fn find_members(&self, url: &str, seeds: impl Future<Output = Vec<String>>) -> Vec<Member> {
        let (core, own) = (&*self.core, [url.to_owned()]);
        core.locations.set(core.member_id, &own);
        let members = core.members();
        let others = || members.iter().filter(|member| member.id != core.member_id);
        let answers = join_all(others().map(|member| core.call(member.id, INFO, PROBE_TIMEOUT))).await;
        let mut found: Vec<ClusterInfoReply> = answers.into_iter().flatten().filter_map(info_of).collect();
        if found.len() < others().count() {
            let listed = members.iter().chain(found.iter().flat_map(|info| &info.members));
            let mut urls: BTreeSet<String> = listed.flat_map(|member| member.peer_ur_ls.clone()).collect();
            urls.extend(seeds.await);
            urls.remove(url);
            for member in others().filter(|member| is_among(&found, member)) {
                let current = core.locations.get(member.id).unwrap_or_else(|| member.peer_ur_ls.clone());
                urls.retain(|url| !current.contains(url));
            }
            let probes = urls.into_iter().take(MAX_PROBED).map(|url| locate(core, url, &found));
            let located = join_all(probes).await;
            found.extend(located.into_iter().flatten());
        }
        let is_current = |member: &Member| member.id == core.member_id && member.peer_ur_ls.contains(&own[0]);
        let update = MemberUpdateRequest { id: core.member_id, peer_ur_ls: own.to_vec() };
        let update = Ask::MemberChange(MemberChange { change: Some(Change::Update(update)) });
        // Only the leader records it, but every member uses it from then on.
        let unaware = found.iter().filter(|info| !info.members.iter().any(is_current));
        join_all(unaware.map(|info| core.call(info.member_id, update.clone(), PROBE_TIMEOUT))).await;
        others().filter(|member| !is_among(&found, member)).cloned().collect()
    }
}

fn is_among(found: &[ClusterInfoReply], member: &Member) -> bool {
    found.iter().any(|info| info.member_id == member.id)
}

fn info_of(answer: Answer) -> Option<ClusterInfoReply> {
    match answer {
        Answer::ClusterInfo(info) => Some(info),
        _ => None,
    }
}

/// If a member that is not `found` yet responds at `url`, connects to it there from now on.
async fn locate(core: &Core, url: String, found: &[ClusterInfoReply]) -> Option<ClusterInfoReply> {
    let reply = core.peers.call_url(&url, Request { ask: Some(INFO) }, PROBE_TIMEOUT).await.ok()?;
    let info = info_of(reply.answer?).filter(|info| info.cluster_id == core.cluster_id)?;
    let (id, urls, membership) = (info.member_id, [url], core.membership());
    let is_missing = id != core.member_id && found.iter().all(|other| other.member_id != id);
    let node = membership.get_node(&id).filter(|_| is_missing)?;
    if node.peer_urls != urls {
        tracing::info!(member = format!("{id:x}"), url = urls[0], "found a member at a new address");
    }
    core.locations.set(id, &urls);
    core.peers.announce(id, node, &urls);
    Some(info)
}

/// The members, for a peer. While no leader could record them, the URLs at which they were found are added.
pub(super) fn members(core: &Core) -> Vec<Member> {
    let mut members = core.members();
    if core.leader() == 0 {
        for member in &mut members {
            let mut found = core.locations.get(member.id).unwrap_or_default();
            found.retain(|url| !member.peer_ur_ls.contains(url));
            member.peer_ur_ls.extend(found);
        }
    }
    members
}
