//! The server registry, and the endpoint that adds a joining server's etcd member. In K3s the joining server
//! adds itself (`pkg/etcd/etcd.go`).
//!
//! A record reserves a server's name from before its member is added until it is removed. `instance`
//! distinguishes a retry of the same server from another server with that name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use axum::extract::Path;
use axum::http::StatusCode;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{ApiError, Error, NodeError};

use super::access::ServerAccess;
use super::body::Json;
use super::removal::{self, Registry};
use super::roles::{self, Role};
use super::{HttpError, Supervisor, certificates, nodes};
use crate::bootstrap::Bundle;
use crate::etcd::member_health;
use crate::join::ServerUrl;
use crate::records::{Change, Record, Records};

/// The key prefix of the records, followed by the node name.
pub(super) const PREFIX: &str = "/skiff/server/";
/// How long a name stays reserved for a server that was never added.
const RESERVATION_TTL: Duration = Duration::from_secs(30);
/// The maximum number of peer URLs.
const MAX_URLS: usize = 8;

/// A server's join request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberRequest {
    /// The node's name.
    pub node: String,
    /// Its etcd member name, which is stable across retries.
    pub instance: String,
    /// Its peer URLs; empty with `--disable-etcd`.
    pub peer_urls: Vec<String>,
    /// The advertised host and port of its supervisor.
    pub address: String,
}

/// An etcd member, as a joining server needs it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinedMember {
    /// Its name; empty until it has started.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Its client URLs; empty until it has started.
    #[serde(default)]
    pub client_urls: Vec<String>,
}

/// The response to a successful join.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberReply {
    /// All members, the new one among them.
    pub members: Vec<JoinedMember>,
}

/// A server's registry record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Member {
    /// Distinguishes servers with the same name.
    pub instance: String,
    /// Its etcd member ID; 0 until it is added, and with an external datastore.
    pub id: u64,
    /// The advertised address of its supervisor.
    pub address: String,
    /// When it was written, in Unix seconds.
    pub written: u64,
    /// Its role.
    #[serde(default)]
    pub role: Role,
}

impl Member {
    pub(super) fn new(instance: &str, id: u64, address: &str) -> Member {
        let (instance, address) = (instance.to_owned(), address.to_owned());
        Member { instance, id, address, written: now(), role: Role::All }
    }

    pub(super) fn read(record: &Record) -> Result<Member, HttpError> {
        serde_json::from_slice(&record.value)
            .map_err(|e| HttpError::internal(format!("corrupt server record: {e}")))
    }

    fn text(&self) -> Result<Bytes, Error> {
        serde_json::to_vec(self).map(Bytes::from).map_err(|e| Error::Other(e.to_string()))
    }

    fn age(&self) -> Duration {
        Duration::from_secs(now().saturating_sub(self.written))
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Registers this server as part of the cluster, in place of the records of its former names.
///
/// # Errors
/// The datastore request failed.
pub async fn announce(
    records: &Records,
    node: &str,
    instance: &str,
    id: u64,
    address: &str,
    role: Role,
) -> Result<(), Error> {
    let member = Member { role, ..Member::new(instance, id, address) };
    loop {
        let mut changes = vec![Change::Put(key_of(node), member.text()?)];
        if id != 0 {
            changes.push(Change::Delete(member_health::key_of(id)));
        }
        for (name, former) in removal::servers(records).await? {
            if name != node && former.record.id == id && (id != 0 || former.record.instance == instance) {
                changes.push(Change::DeleteAt(key_of(&name), former.revision));
            }
        }
        match records.change(&changes).await {
            Ok(false) => {}
            // A server must start under the alarm, to serve reads and the deletions that free space.
            Err(Error::Api(ApiError::NoSpace)) if is_announced(records, node, &member).await? => {
                return Ok(());
            }
            written => return written.map(drop),
        }
    }
}

/// Whether a server's record is what [`announce`] would write, apart from its time.
async fn is_announced(records: &Records, node: &str, member: &Member) -> Result<bool, Error> {
    let known = records.get(&key_of(node)).await?.and_then(|record| Member::read(&record).ok());
    Ok(known.is_some_and(|known| {
        (&known.instance, known.id, &known.address, known.role)
            == (&member.instance, member.id, &member.address, member.role)
    }))
}

/// Puts a deleted record back, unless its name was taken meanwhile.
pub(super) async fn restore(records: &Records, node: &str, member: &Member) -> Result<(), Error> {
    records.change(&[Change::Create(key_of(node), member.text()?)]).await.map(drop)
}

/// The other servers' supervisor URLs, from this server's possibly stale copy of the data.
pub async fn known_servers(records: &Records, own: &str) -> Vec<ServerUrl> {
    let known = listed_here(records).await.unwrap_or_default();
    let others = known.iter().filter(|(node, _)| node != own);
    others.filter_map(|(_, member)| ServerUrl::parse(&format!("https://{}", member.address)).ok()).collect()
}

/// The records that parse, by node name, from this server's possibly stale copy of the data.
pub(super) async fn listed_here(records: &Records) -> Result<Vec<(String, Member)>, Error> {
    let listed = records.list_here(PREFIX).await?.into_iter();
    Ok(listed.filter_map(|(node, record)| Some((node, Member::read(&record).ok()?))).collect())
}

/// The names of all servers registered by [`announce`].
///
/// # Errors
/// The datastore request failed.
pub(crate) async fn announced(records: &Records) -> Result<BTreeSet<String>, Error> {
    Ok(records.list(PREFIX).await?.into_iter().map(|(node, _)| node).collect())
}

impl Supervisor {
    /// The servers whose etcd member was removed through etcd's API or by a reset. Their records stay.
    ///
    /// # Errors
    /// The datastore request failed.
    pub(crate) async fn removed_servers(&self) -> Result<BTreeSet<String>, Error> {
        let Some(cluster) = &self.cluster else { return Ok(BTreeSet::new()) };
        // The records first: a member is added before its ID is recorded.
        let records = self.records.list(PREFIX).await?;
        let members = cluster.members(true).await?;
        let is_removed =
            |server: Member| server.id != 0 && members.iter().all(|member| member.id != server.id);
        let removed = records.into_iter().filter(|(_, record)| Member::read(record).is_ok_and(is_removed));
        Ok(removed.map(|(node, _)| node).collect())
    }
}

/// The key of a server's record.
pub(super) fn key_of(node: &str) -> String {
    format!("{PREFIX}{node}")
}

/// The names of all servers, including joining ones. A member without a record is named by its ID.
pub(super) async fn names(supervisor: &Supervisor) -> Result<Vec<String>, HttpError> {
    let records = supervisor.records.list(PREFIX).await.map_err(|e| HttpError::from_store(&e))?;
    let mut known = Vec::new();
    for (node, record) in records {
        known.push((Member::read(&record)?.id, node));
    }
    let Some(cluster) = &supervisor.cluster else {
        return Ok(known.into_iter().map(|(_, node)| node).collect());
    };
    let members = cluster.members(true).await.map_err(|e| HttpError::from_store(&e))?;
    let name = |id: u64| known.iter().find(|(known, _)| *known == id).map(|(_, node)| node.clone());
    Ok(members.iter().map(|member| name(member.id).unwrap_or_else(|| format!("{:x}", member.id))).collect())
}

/// The active servers, by node name.
pub(super) async fn registered(supervisor: &Supervisor) -> Result<BTreeMap<String, Member>, HttpError> {
    let records = supervisor.records.list(PREFIX).await.map_err(|e| HttpError::from_store(&e))?;
    let members = match &supervisor.cluster {
        Some(cluster) => Some(cluster.members(false).await.map_err(|e| HttpError::from_store(&e))?),
        None => None,
    };
    let mut registered = BTreeMap::new();
    for (node, record) in records {
        let member = Member::read(&record)?;
        if member.is_active(members.as_deref()) {
            registered.insert(node, member);
        }
    }
    Ok(registered)
}

/// Lists the etcd members.
pub(super) async fn list(access: ServerAccess) -> Result<Json<MemberReply>, HttpError> {
    let cluster = access.supervisor.cluster.as_ref().ok_or_else(no_members)?;
    let members = cluster.members(true).await.map_err(|e| HttpError::from_store(&e))?;
    Ok(Json(reply(&members, &[], "")))
}

fn no_members() -> HttpError {
    HttpError::conflict(
        "this cluster uses an external datastore and has no etcd members: start the new server with the same \
         --datastore-endpoint and --token, without --server",
    )
}

/// Returns the bootstrap bundle.
pub(super) async fn bootstrap(access: ServerAccess) -> Result<Vec<u8>, HttpError> {
    let supervisor = &access.supervisor;
    let bundle = Bundle::of(&supervisor.pki, &supervisor.secrets.current()).map_err(HttpError::internal)?;
    bundle.text().map_err(HttpError::internal)
}

/// Adds a server's member as a learner. Idempotent for the same server.
pub(super) async fn join(
    access: ServerAccess,
    Json(request): Json<MemberRequest>,
) -> Result<Json<MemberReply>, HttpError> {
    let supervisor = &access.supervisor;
    let cluster = supervisor.cluster.as_ref().ok_or_else(no_members)?;
    certificates::check_name(&request.node)?;
    check(&request)?;
    let members = cluster.members(true).await.map_err(|e| HttpError::from_store(&e))?;
    if request.peer_urls.is_empty() {
        return roles::join_without_store(supervisor, &request, &members).await.map(Json);
    }
    let key = key_of(&request.node);
    let records = &supervisor.records;
    let found = records.get(&key).await.map_err(|e| HttpError::from_store(&e))?;
    let known = found.as_ref().map(Member::read).transpose()?;
    if let Some(known) = &known {
        roles::check_name(known, &request)?;
        let joined = members.iter().find(|member| member.id == known.id);
        // A voter that asks to join has lost its data.
        let is_retry = |joined: &pb::Member| {
            known.instance == request.instance && (joined.is_learner || joined.name.is_empty())
        };
        match joined {
            Some(joined) if is_retry(joined) && joined.peer_ur_ls == request.peer_urls => {
                return Ok(Json(reply(&members, &request.peer_urls, &request.instance)));
            }
            Some(joined) if !joined.name.is_empty() && joined.peer_ur_ls == request.peer_urls => {
                remove_predecessor(supervisor, &request.node, joined.id).await?;
                return Err(HttpError::unavailable("the former member of this server was removed"));
            }
            Some(_) => return Err(taken(&request)),
            None if known.instance != request.instance && known.id == 0 && known.age() < RESERVATION_TTL => {
                return Err(HttpError::unavailable(format!(
                    "a server named {} is currently joining; if this is a different server, choose another \
                     --node-name",
                    request.node
                )));
            }
            None => {}
        }
    }
    let member = Member::new(&request.instance, 0, &request.address);
    if let Some(own) = unanswered(known.as_ref(), &members, &request) {
        return added(records, key, member, own, &members, &request).await;
    }
    check_free(supervisor, &members, &request).await?;
    reserve_name(records, &key, found.as_ref(), &member).await?;
    match cluster.add(request.peer_urls.clone(), true).await {
        Ok((own, members)) => added(records, key, member, own.id, &members, &request).await,
        Err(error) => Err(not_added(&request, &error)),
    }
}

/// Removes the member that a reinstalled server had, under the same name and address, once the leader has lost it.
async fn remove_predecessor(supervisor: &Supervisor, node: &str, id: u64) -> Result<(), HttpError> {
    let failed = |error| HttpError::from_store(&error);
    let registry = Registry::read(supervisor).await.map_err(failed)?;
    let unreachable = member_health::unreachable(&supervisor.records).await.map_err(failed)?;
    if !unreachable.contains(&id) || registry.member_of(node).is_none_or(|member| member.id != id) {
        return Err(HttpError::unavailable(format!(
            "the cluster has a member with this name and address, which is replaced once it is found unreachable; \
             `skiff node delete {node}` on another server removes it now"
        )));
    }
    registry.remove(supervisor, node).await.map_err(|error| error.response(node))
}

/// Removes the member of a server. Idempotent.
pub(super) async fn remove(access: ServerAccess, Path(node): Path<String>) -> Result<StatusCode, HttpError> {
    let supervisor = &access.supervisor;
    supervisor.cluster.as_ref().ok_or_else(no_members)?;
    let registry = Registry::read(supervisor).await.map_err(|e| HttpError::from_store(&e))?;
    if registry.member_of(&node).is_some() {
        if nodes::is_own(supervisor, &node) {
            return nodes::delegate(supervisor, &registry, &node, &["members"]).await;
        }
        registry.remove(supervisor, &node).await.map_err(|error| error.response(&node))?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// The never-started member that an earlier attempt of this server added before its response was lost,
/// because the leader changed or the responding server stopped.
fn unanswered(known: Option<&Member>, members: &[pb::Member], request: &MemberRequest) -> Option<u64> {
    known.filter(|known| known.id == 0 && known.instance == request.instance)?;
    let own = |member: &&pb::Member| member.name.is_empty() && member.peer_ur_ls == request.peer_urls;
    members.iter().find(own).map(|member| member.id)
}

/// Records the new member's ID, and builds the response.
async fn added(
    records: &Records,
    key: String,
    member: Member,
    id: u64,
    members: &[pb::Member],
    request: &MemberRequest,
) -> Result<Json<MemberReply>, HttpError> {
    let member = Member { id, ..member };
    let change = Change::Put(key, member.text().map_err(HttpError::internal)?);
    records.change(&[change]).await.map_err(|e| HttpError::from_store(&e))?;
    tracing::info!(node = request.node, member = format!("{id:x}"), "added a joining server as a learner");
    Ok(Json(reply(members, &request.peer_urls, &request.instance)))
}

/// Reserves the name for this server, unless another one did so first.
pub(super) async fn reserve_name(
    records: &Records,
    key: &str,
    found: Option<&Record>,
    member: &Member,
) -> Result<(), HttpError> {
    let text = member.text().map_err(HttpError::internal)?;
    let expected = Change::Expect(key.to_owned(), found.map_or(0, |record| record.revision));
    let kept = records.change(&[expected, Change::Put(key.to_owned(), text)]).await;
    match kept.map_err(|e| HttpError::from_store(&e))? {
        true => Ok(()),
        false => Err(HttpError::unavailable("another server with that name is currently joining")),
    }
}

fn check(request: &MemberRequest) -> Result<(), HttpError> {
    let sane = |text: &String| !text.is_empty() && text.len() <= 512 && !text.chars().any(char::is_control);
    let urls = &request.peer_urls;
    let good_urls = urls.len() <= MAX_URLS && urls.iter().all(|url| sane(url) && url.starts_with("https://"));
    if !good_urls || !sane(&request.instance) || !sane(&request.address) {
        return Err(HttpError::bad_request("malformed join request"));
    }
    // etcd stores them sorted, and they are compared as lists.
    if !urls.is_sorted() {
        return Err(HttpError::bad_request("the peer URLs must be sorted"));
    }
    Ok(())
}

/// Refuses a peer URL that an existing member has.
async fn check_free(
    supervisor: &Supervisor,
    members: &[pb::Member],
    request: &MemberRequest,
) -> Result<(), HttpError> {
    let at =
        members.iter().find(|member| member.peer_ur_ls.iter().any(|url| request.peer_urls.contains(url)));
    let Some(member) = at else { return Ok(()) };
    let name = Registry::read(supervisor).await.map_err(|e| HttpError::from_store(&e))?.name_of(member.id);
    Err(HttpError::conflict(format!(
        "the cluster already has a member at {} ({name}): if that server is permanently gone, run \
         `skiff node delete {name}` on another server; otherwise set a different --node-ip on this one",
        request.peer_urls.join(", "),
    )))
}

pub(super) fn taken(request: &MemberRequest) -> HttpError {
    let name = &request.node;
    HttpError::conflict(format!(
        "the name {name} is in use by another server: choose another --node-name or, if that server is permanently \
         gone, run `skiff node delete {name}` on another server and restart"
    ))
}

fn not_added(request: &MemberRequest, error: &Error) -> HttpError {
    match error {
        Error::Api(ApiError::TooManyLearners) => {
            HttpError::unavailable("another server is joining; this one will be added after it")
        }
        Error::Api(ApiError::PeerUrlExists | ApiError::MemberExists) => HttpError::unavailable(format!(
            "a member at {} was added concurrently",
            request.peer_urls.join(", ")
        )),
        Error::Node(NodeError::UnhealthyCluster) | Error::Api(ApiError::NotEnoughStartedMembers) => {
            HttpError::unavailable(
                "not all cluster members are healthy; the server will be added once they are",
            )
        }
        error => HttpError::from_store(error),
    }
}

pub(super) fn reply(members: &[pb::Member], own: &[String], instance: &str) -> MemberReply {
    let named = members.iter().map(|member| JoinedMember {
        name: if !own.is_empty() && member.peer_ur_ls == own {
            instance.to_owned()
        } else {
            member.name.clone()
        },
        peer_urls: member.peer_ur_ls.clone(),
        client_urls: member.client_ur_ls.clone(),
    });
    MemberReply { members: named.collect() }
}
