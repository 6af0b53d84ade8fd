//! etcd cluster membership.

use async_trait::async_trait;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{Cluster, Error, Result};
use skiff_store_client::services::cluster_client::ClusterClient;
use skiff_store_client::services::maintenance_client::MaintenanceClient;

use crate::answer::call;
use crate::client::{Ask, MAX_MESSAGE};
use crate::store::RemoteStore;

const CHANGE: Ask = Ask { own: true, repeatable: false, leader: true };

#[async_trait]
impl Cluster for RemoteStore {
    async fn members(&self, linearizable: bool) -> Result<Vec<pb::Member>> {
        let ask = Ask { own: true, repeatable: true, leader: linearizable };
        let request = pb::MemberListRequest { linearizable };
        call!(self.client(), ask, ClusterClient.member_list(request)).map(|reply| reply.members)
    }

    async fn add(&self, peer_urls: Vec<String>, is_learner: bool) -> Result<(pb::Member, Vec<pb::Member>)> {
        let request = pb::MemberAddRequest { peer_ur_ls: peer_urls, is_learner };
        let reply: pb::MemberAddResponse = call!(self.client(), CHANGE, ClusterClient.member_add(request))?;
        let added =
            reply.member.ok_or_else(|| Error::Other("etcd did not return the added member".into()))?;
        Ok((added, reply.members))
    }

    async fn remove(&self, id: u64) -> Result<Vec<pb::Member>> {
        let request = pb::MemberRemoveRequest { id };
        call!(self.client(), CHANGE, ClusterClient.member_remove(request)).map(|reply| reply.members)
    }

    async fn update(&self, id: u64, peer_urls: Vec<String>) -> Result<Vec<pb::Member>> {
        let request = pb::MemberUpdateRequest { id, peer_ur_ls: peer_urls };
        call!(self.client(), CHANGE, ClusterClient.member_update(request)).map(|reply| reply.members)
    }

    async fn promote(&self, id: u64) -> Result<Vec<pb::Member>> {
        let request = pb::MemberPromoteRequest { id };
        call!(self.client(), CHANGE, ClusterClient.member_promote(request)).map(|reply| reply.members)
    }

    /// Fails unless the call happens to reach the leader.
    async fn move_leader(&self, target: u64) -> Result<()> {
        let request = pb::MoveLeaderRequest { target_id: target };
        call!(self.client(), CHANGE, MaintenanceClient.move_leader(request)).map(drop)
    }

    async fn downgrade(&self, request: pb::DowngradeRequest) -> Result<String> {
        call!(self.client(), CHANGE, MaintenanceClient.downgrade(request)).map(|reply| reply.version)
    }
}
