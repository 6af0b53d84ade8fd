//! Removes a server: its etcd member, then its record. K3s: `RemovePeer` of `pkg/etcd/etcd.go`.
//!
//! The Raft leader makes one change at a time and refuses one that would cost the quorum, so any number of servers
//! may remove at once. Each step is idempotent.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{ApiError, Error, NodeError};
use tokio::net::TcpStream;

use super::members::{self, Member};
use super::{HttpError, Role, Supervisor, node_password};
use crate::etcd::member::PEER_PORT;
use crate::records::{Change, Records};

/// A server that accepts no connection within this time is not running.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a server was not removed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RemovalError {
    #[error("it is the only voting member of the datastore; join another server first")]
    OnlyVoter,
    #[error("it runs the only API server; join another server first")]
    OnlyApiServer,
    #[error("the remaining servers would have no quorum; first repair or delete those that are down or full")]
    Quorum,
    #[error("it is running; stop it first")]
    Running,
    #[error("the datastore is unavailable: {0}")]
    Store(#[from] Error),
}

impl RemovalError {
    pub(super) fn message(&self, name: &str) -> String {
        format!("cannot remove server {name}: {self}")
    }

    pub(super) fn response(&self, name: &str) -> HttpError {
        match self {
            RemovalError::Quorum | RemovalError::Store(_) => HttpError::unavailable(self.message(name)),
            _ => HttpError::conflict(self.message(name)),
        }
    }
}

/// A server's record, and the revision that it was written at.
pub(super) struct Server {
    pub(super) record: Member,
    pub(super) revision: i64,
}

/// The servers and the etcd members, as they were read.
pub(super) struct Registry {
    pub(super) servers: BTreeMap<String, Server>,
    /// `None` with an external datastore.
    pub(super) members: Option<Vec<pb::Member>>,
}

impl Registry {
    pub(super) async fn read(supervisor: &Supervisor) -> Result<Registry, Error> {
        // The records first: a member is added before its ID is recorded.
        let servers = servers(&supervisor.records).await?;
        let members = match &supervisor.cluster {
            Some(cluster) => Some(cluster.members(true).await?),
            None => None,
        };
        Ok(Registry { servers, members })
    }

    /// A server's member. That of a renamed server belongs to its newest record.
    pub(super) fn member_of(&self, name: &str) -> Option<&pb::Member> {
        let server = self.servers.get(name).filter(|server| self.runs_etcd(server))?;
        let mut members = self.members.iter().flatten();
        if server.record.id != 0 {
            let is_newer =
                |other: &Server| other.record.id == server.record.id && other.revision > server.revision;
            return members
                .find(|member| member.id == server.record.id && !self.servers.values().any(is_newer));
        }
        // A member whose ID was never recorded has not started, and is known by its address alone.
        let url = format!("https://{}:{PEER_PORT}", server.record.address.rsplit_once(':')?.0);
        members.find(|member| member.name.is_empty() && member.peer_ur_ls.contains(&url))
    }

    /// The name of a member's server, or else its ID, as `skiff status` shows it.
    pub(super) fn name_of(&self, id: u64) -> String {
        let name =
            self.servers.keys().find(|name| self.member_of(name).is_some_and(|member| member.id == id));
        name.cloned().unwrap_or_else(|| format!("{id:x}"))
    }

    /// The member of a server, or the one with this ID if no server has registered it.
    pub(super) fn find_member(&self, name: &str) -> Option<&pb::Member> {
        let is_registered = |id| self.servers.values().any(|server| server.record.id == id);
        self.member_of(name).or_else(|| {
            self.members
                .iter()
                .flatten()
                .find(|member| format!("{:x}", member.id) == name && !is_registered(member.id))
        })
    }

    pub(super) fn runs_etcd(&self, server: &Server) -> bool {
        self.members.is_some() && server.record.role != Role::ControlPlane
    }

    /// The active servers but one.
    pub(super) fn others(&self, name: &str) -> Vec<&Member> {
        let others =
            self.servers.iter().filter(|(other, _)| *other != name).map(|(_, server)| &server.record);
        others.filter(|record| record.is_active(self.members.as_deref())).collect()
    }

    /// Refuses a removal that no wait would make possible.
    pub(super) fn check_other_voter(&self, id: u64) -> Result<(), RemovalError> {
        match self.members.iter().flatten().any(|member| member.id != id && !member.is_learner) {
            true => Ok(()),
            false => Err(RemovalError::OnlyVoter),
        }
    }

    /// Whether no other server has an API server, and this one does.
    pub(super) fn is_only_api_server(&self, name: &str) -> bool {
        self.servers.get(name).is_some_and(|server| server.record.role != Role::Store)
            && self.others(name).iter().all(|other| other.role == Role::Store)
    }

    /// Whether a server's supervisor accepts connections, and no newer server has its address.
    pub(super) async fn is_running(&self, server: &Server) -> bool {
        let address = &server.record.address;
        if self
            .servers
            .values()
            .any(|other| other.record.address == *address && other.revision > server.revision)
        {
            return false;
        }
        matches!(tokio::time::timeout(DIAL_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
    }

    /// Removes a server as it was when it was read, and never one that has joined under its name since. One without
    /// a member stays while it runs: nothing would stop it, and rotations of keys and CAs must wait for it.
    pub(super) async fn remove(&self, supervisor: &Supervisor, name: &str) -> Result<(), RemovalError> {
        if let (Some(cluster), Some(member)) = (&supervisor.cluster, self.find_member(name)) {
            self.check_other_voter(member.id)?;
            match cluster.remove(member.id).await {
                Ok(_) => tracing::info!(
                    node = name,
                    member = format!("{:x}", member.id),
                    "removed a server's member"
                ),
                Err(Error::Api(ApiError::MemberNotFound)) => {}
                Err(
                    Error::Node(NodeError::UnhealthyCluster) | Error::Api(ApiError::NotEnoughStartedMembers),
                ) => {
                    return Err(RemovalError::Quorum);
                }
                Err(error) => return Err(error.into()),
            }
        }
        let Some(server) = self.servers.get(name) else { return Ok(()) };
        if !self.runs_etcd(server) && self.is_running(server).await {
            return Err(RemovalError::Running);
        }
        if supervisor.records.change(&[Change::DeleteAt(members::key_of(name), server.revision)]).await? {
            tracing::info!(node = name, "unregistered a server");
        }
        Ok(())
    }
}

/// The records that parse, by node name.
pub(super) async fn servers(records: &Records) -> Result<BTreeMap<String, Server>, Error> {
    let parsed = records.list(members::PREFIX).await?.into_iter().filter_map(|(name, record)| {
        Some((name, Server { record: Member::read(&record).ok()?, revision: record.revision }))
    });
    Ok(parsed.collect())
}

/// Deletes the record of a removed member's server, and releases its name.
pub(crate) async fn unregister_member(records: &Records, id: u64) -> Result<(), Error> {
    for (name, server) in servers(records).await? {
        if server.record.id == id {
            records.change(&[Change::DeleteAt(members::key_of(&name), server.revision)]).await?;
            node_password::release_former_server(records, &name).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_name_does_not_stand_for_the_member() {
        let server = |name: &str, id, revision| {
            (name.to_owned(), Server { record: Member::new("i", id, "10.0.0.1:6443"), revision })
        };
        let member = |id, is_learner| pb::Member { id, is_learner, ..Default::default() };
        let registry = Registry {
            servers: [server("former", 1, 5), server("renamed", 1, 6), server("removed", 2, 7)].into(),
            members: Some(vec![member(1, false), member(0xab, true)]),
        };
        let found =
            ["former", "renamed", "removed", "1", "ab"].map(|name| Some(registry.find_member(name)?.id));
        assert_eq!(found, [None, Some(1), None, None, Some(0xab)]);
        assert_eq!([1, 0xab].map(|id| registry.name_of(id)), ["renamed", "ab"]);
        assert!(matches!(registry.check_other_voter(1), Err(RemovalError::OnlyVoter)));
        assert!(registry.check_other_voter(0xab).is_ok());
    }
}
