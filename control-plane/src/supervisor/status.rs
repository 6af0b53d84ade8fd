//! A server's own view of the cluster, for `skiff status`. It needs no quorum: everything is read from this
//! server's copy of the data. K3s has no counterpart.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use skiff_health::{Election, Fault};
use skiff_sql::LostCommits;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::scratch::free_bytes;
use skiff_store::{Error, Status};

use super::access::ServerAccess;
use super::body::Json;
use super::members::{self, Member};
use super::{HttpError, Role, Supervisor};
use crate::identity::ClusterIdentity;
use crate::pki::CertificateInfo;
use crate::snapshots::{self, SnapshotFile};

/// The route, below [`skiff_token::wire::PREFIX`].
pub const ROUTE: &str = "/status";
/// A server without a copy of the data waits for the datastore; then the rest is reported without it.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// With less, a disk counts as full, as it does for a member of the embedded etcd.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// The kind of the embedded datastore.
pub const EMBEDDED: &str = "embedded-etcd";
/// The kind of an external etcd.
pub const EXTERNAL_ETCD: &str = "etcd";

/// What does not change while a server runs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Description {
    /// The node's name.
    pub name: String,
    /// The release, `v1.36.x+skiffN`.
    pub version: String,
    /// The kind of datastore.
    pub datastore: String,
    /// The external datastore, without its password.
    pub endpoint: Option<String>,
    /// Whether it runs a node: false with `--disable-agent`.
    pub has_node: bool,
    /// The file of an SQLite datastore, which may be on a disk of its own.
    #[serde(skip)]
    pub sqlite: Option<PathBuf>,
}

/// The response of [`ROUTE`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServerStatus {
    /// This server.
    pub description: Description,
    /// The newest revision that it has.
    pub revision: i64,
    /// The size of the datastore, in bytes.
    pub size: i64,
    /// The datastore's active alarms, such as `NOSPACE`.
    pub alarms: Vec<String>,
    /// Those of them that are about this server's own member.
    pub own_alarms: Vec<String>,
    /// The datastore's other errors.
    pub errors: Vec<String>,
    /// All servers; empty if they could not be read.
    pub servers: Vec<Peer>,
    /// The newest snapshot that can be restored.
    pub snapshot: Option<SnapshotFile>,
    /// The newest snapshot that failed.
    pub failed_snapshot: Option<SnapshotFile>,
    /// This server's certificates and CAs.
    pub certificates: Vec<Validity>,
    /// The faults of its components, and of its own node.
    pub faults: Vec<Fault>,
    /// The elections that it takes part in; `None` from an earlier release.
    pub elections: Option<Vec<Election>>,
    /// The latest losses of an SQL datastore, oldest first.
    pub lost_commits: Vec<Loss>,
    /// The cluster that it serves; `None` from an earlier release.
    pub cluster: Option<ClusterIdentity>,
}

/// Commits that an SQL database has lost.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// The last revision that the database kept.
    pub kept_revision: i64,
    /// The highest revision that a server is known to have served.
    pub served_revision: i64,
    /// The revision at which the cluster continued.
    pub resumed_revision: i64,
    /// When it was detected.
    pub time: SystemTime,
    /// All that in a sentence.
    pub message: String,
}

impl Loss {
    fn of(lost: &LostCommits) -> Loss {
        let LostCommits { kept_revision, served_revision, resumed_revision, time, .. } = *lost;
        Loss { kept_revision, served_revision, resumed_revision, time, message: lost.to_string() }
    }
}

/// A server, as another one knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Peer {
    /// The node's name, or the ID of an etcd member that no server has registered.
    pub name: String,
    /// The advertised host and port of its supervisor; empty for such a member.
    pub address: String,
    /// Its role.
    pub role: Role,
    /// Whether it has a member of the embedded etcd.
    pub member: bool,
    /// Whether that member is a learner.
    pub learner: bool,
    /// Whether that member is the leader.
    pub leader: bool,
}

/// The validity period of a certificate.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Validity {
    /// Its file.
    pub file: String,
    /// Its start.
    pub not_before: SystemTime,
    /// Its end.
    pub not_after: SystemTime,
    /// Whether it is a CA, which is not renewed automatically.
    pub is_ca: bool,
}

impl Validity {
    /// That of a certificate in this file.
    #[must_use]
    pub fn of(file: &str, info: &CertificateInfo) -> Validity {
        let CertificateInfo { not_before, not_after, is_authority: is_ca, .. } = *info;
        Validity { file: file.to_owned(), not_before, not_after, is_ca }
    }
}

pub(super) async fn get(access: ServerAccess) -> Result<Json<ServerStatus>, HttpError> {
    let supervisor = &access.supervisor;
    let pki = supervisor.pki.clone();
    let files = crate::blocking(move || pki.check()).await.map_err(HttpError::internal)?;
    let layout = supervisor.layout.clone();
    // A damaged file must not hide the rest of the status.
    let cluster = crate::blocking(move || ClusterIdentity::held(&layout)).await.unwrap_or_default();
    let share = async {
        if let Some(manager) = supervisor.snapshots.get() {
            manager.check_share().await;
        }
    };
    let (_, servers, snapshots) = tokio::join!(
        tokio::time::timeout(READ_TIMEOUT, share),
        tokio::time::timeout(READ_TIMEOUT, peers(supervisor)),
        tokio::time::timeout(READ_TIMEOUT, snapshots::listed_here(&supervisor.records)),
    );
    let snapshots = snapshots.ok().and_then(Result::ok).unwrap_or_default();
    let newest = |is_ready: bool| {
        let files = snapshots.iter().filter(|file| file.status.ready_to_use == is_ready);
        files.max_by_key(|file| &file.status.creation_time).cloned()
    };
    let store = of_store(supervisor).await;
    let name = |alarm: &pb::AlarmMember| alarm.alarm().as_str_name().to_uppercase();
    let own_alarms =
        store.alarms.iter().filter(|alarm| alarm.member_id == store.member_id).map(name).collect();
    let mut alarms: Vec<String> = store.alarms.iter().map(name).collect();
    alarms.sort();
    alarms.dedup();
    let losses: Option<Vec<Loss>> =
        supervisor.lost_commits.get().map(|losses| losses.borrow().iter().map(Loss::of).collect());
    Ok(Json(ServerStatus {
        description: supervisor.description.get().cloned().unwrap_or_default(),
        revision: store.revision,
        size: store.db_size,
        alarms,
        own_alarms,
        errors: store.errors,
        servers: servers.ok().and_then(Result::ok).unwrap_or_default(),
        snapshot: newest(true),
        failed_snapshot: newest(false),
        certificates: files
            .iter()
            .flat_map(|file| file.facts.iter().map(|info| Validity::of(&file.file, info)))
            .collect(),
        faults: skiff_health::faults(),
        elections: Some(skiff_health::elections()),
        lost_commits: losses.unwrap_or_default(),
        cluster,
    }))
}

/// The store's status. Only a member of the embedded etcd watches its disk, so the server's others are checked here.
pub(super) async fn of_store(supervisor: &Supervisor) -> Status {
    let mut status = supervisor.records.store().status();
    if status.errors.is_empty() {
        let sqlite = supervisor.description.get().and_then(|description| description.sqlite.clone());
        let mut paths = sqlite.into_iter().chain([supervisor.layout.server().to_owned()]);
        let full = tokio::task::spawn_blocking(move || {
            paths.find(|path| free_bytes(path).is_some_and(|free| free < MIN_FREE_BYTES))
        });
        status.errors.extend(full.await.ok().flatten().map(|path| {
            let (path, needed) = (path.display(), MIN_FREE_BYTES >> 20);
            format!("the disk of {path} is full or nearly full: free at least {needed} MiB of space")
        }));
    }
    // It may still read, and then passes `/readyz`.
    if status.errors.is_empty() && !*supervisor.serving().borrow() {
        status.errors.push("the server cannot commit to the datastore, or is stopping".to_owned());
    }
    status
}

/// The cluster's servers, from this server's possibly stale copy of the data.
pub(super) async fn peers(supervisor: &Supervisor) -> Result<Vec<Peer>, Error> {
    let records = members::listed_here(&supervisor.records).await?;
    let members = match &supervisor.cluster {
        Some(cluster) => Some(cluster.members(false).await?),
        None => None,
    };
    Ok(join(&records, members.as_deref(), supervisor.records.store().status().leader))
}

/// Joins the servers' records with the etcd members, which an external datastore does not have. The record of
/// a removed member is left out, and so is the older record of a renamed server.
fn join(records: &[(String, Member)], members: Option<&[pb::Member]>, leader: u64) -> Vec<Peer> {
    let with_member = |member: &pb::Member, peer| Peer {
        member: true,
        learner: member.is_learner,
        leader: member.id == leader,
        ..peer
    };
    let unregistered = members.into_iter().flatten().filter(|m| records.iter().all(|(_, r)| r.id != m.id));
    let unregistered: Vec<Peer> = unregistered
        .map(|member| with_member(member, Peer { name: format!("{:x}", member.id), ..Peer::default() }))
        .collect();
    let current = records.iter().filter(|(_, record)| {
        record.id == 0
            || !records.iter().any(|(_, other)| other.id == record.id && other.written > record.written)
    });
    let registered = current.filter_map(|(name, record)| {
        let peer = Peer {
            name: name.clone(),
            address: record.address.clone(),
            role: record.role,
            ..Peer::default()
        };
        match members.filter(|_| record.role != Role::ControlPlane) {
            None => Some(peer),
            Some(all) => all.iter().find(|m| m.id == record.id).map(|member| with_member(member, peer)),
        }
    });
    registered.chain(unregistered).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_server_is_listed_once() {
        let record =
            |name: &str, written| (name.to_owned(), Member { written, ..Member::new("i", 1, "a:1") });
        let member = pb::Member { id: 1, ..Default::default() };
        let peers = join(&[record("new", 2), record("old", 1)], Some(&[member]), 1);
        assert_eq!(peers.iter().map(|peer| peer.name.as_str()).collect::<Vec<_>>(), ["new"]);
    }

    #[test]
    fn removed_servers_are_left_out_and_unregistered_members_are_listed() {
        let record = |name: &str, id, role| (name.to_owned(), Member { role, ..Member::new("i", id, "a:1") });
        let records = || {
            vec![record("a", 1, Role::All), record("gone", 2, Role::All), record("c", 0, Role::ControlPlane)]
        };
        let members = [(1, false), (0xab, true)].map(|(id, is_learner)| pb::Member {
            id,
            is_learner,
            ..Default::default()
        });
        let peers = join(&records(), Some(&members), 1);
        let shown: Vec<_> = peers.iter().map(|p| (p.name.as_str(), p.member, p.leader, p.learner)).collect();
        assert_eq!(shown, [("a", true, true, false), ("c", false, false, false), ("ab", true, false, true)]);
        let external = join(&records(), None, 1);
        assert!(external.len() == 3 && external.iter().all(|peer| !peer.member && !peer.leader));
    }
}
