//! Server roles: etcd-only and control-plane-only servers, as with K3s's `--disable-apiserver` and
//! `--disable-etcd`.

use serde::{Deserialize, Serialize};
use skiff_store::pb::etcdserverpb as pb;

use super::members::{self, Member, MemberReply, MemberRequest};
use super::{HttpError, Supervisor};

/// A server's role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Both datastore and control plane.
    #[default]
    All,
    /// etcd only, without an API server.
    Store,
    /// Control plane only, using the other servers' etcd.
    ControlPlane,
}

impl Member {
    /// Whether it is an active part of the cluster; `members` is `None` with an external datastore.
    pub(super) fn is_active(&self, members: Option<&[pb::Member]>) -> bool {
        self.role == Role::ControlPlane
            || members.is_none_or(|all| all.iter().any(|m| m.id == self.id && !m.is_learner))
    }
}

/// The addresses of the API servers, or of all servers while there is none, so that nodes can still connect.
pub(super) fn api_servers(servers: impl IntoIterator<Item = Member>) -> Vec<String> {
    let there = servers.into_iter().filter(|server| !server.address.is_empty());
    let (stores, apis): (Vec<Member>, Vec<Member>) = there.partition(|server| server.role == Role::Store);
    let listed = if apis.is_empty() { stores } else { apis };
    listed.into_iter().map(|server| server.address).collect()
}

/// The name of a server without etcd stays reserved even while it is down, unless it was reinstalled at its address.
pub(super) fn check_name(known: &Member, request: &MemberRequest) -> Result<(), HttpError> {
    match known.role != Role::ControlPlane
        || known.instance == request.instance
        || known.address == request.address
    {
        true => Ok(()),
        false => Err(members::taken(request)),
    }
}

/// Joins a server without an etcd member, reserving its name.
pub(super) async fn join_without_store(
    supervisor: &Supervisor,
    request: &MemberRequest,
    members: &[pb::Member],
) -> Result<MemberReply, HttpError> {
    let key = members::key_of(&request.node);
    let records = &supervisor.records;
    let found = records.get(&key).await.map_err(|e| HttpError::from_store(&e))?;
    let known = found.as_ref().map(Member::read).transpose()?;
    if let Some(known) = known.filter(|known| known.instance != request.instance) {
        if members.iter().any(|member| member.id == known.id) {
            return Err(members::taken(request));
        }
        check_name(&known, request)?;
    }
    let member = Member { role: Role::ControlPlane, ..Member::new(&request.instance, 0, &request.address) };
    members::reserve_name(records, &key, found.as_ref(), &member).await?;
    tracing::info!(node = request.node, "a server with --disable-etcd is joining");
    Ok(members::reply(members, &[], ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(role: Role, id: u64, address: &str) -> Member {
        Member { role, ..Member::new("i", id, address) }
    }

    #[test]
    fn nodes_are_sent_to_api_servers() {
        let store = || server(Role::Store, 1, "a:1");
        assert_eq!(api_servers([store()]), ["a:1"]);
        let others = [store(), server(Role::All, 2, "b:1"), server(Role::ControlPlane, 0, "c:1")];
        assert_eq!(api_servers(others), ["b:1", "c:1"]);
    }

    #[test]
    fn who_has_no_store_takes_part_without_a_member() {
        let members = [pb::Member { id: 1, ..Default::default() }];
        let is_active = |role, id| server(role, id, "a:1").is_active(Some(&members));
        assert!(is_active(Role::ControlPlane, 0) && is_active(Role::Store, 1));
        assert!(!is_active(Role::All, 0) && !is_active(Role::Store, 2));
        assert!(server(Role::All, 0, "a:1").is_active(None));
    }

    #[test]
    fn records_of_earlier_servers_are_read() {
        let text = r#"{"instance":"i","id":3,"address":"a:1","written":7}"#;
        let member: Member = serde_json::from_str(text).unwrap();
        assert_eq!(member.role, Role::All);
    }
}
