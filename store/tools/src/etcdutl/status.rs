//! `status` and `snapshot status`: what a data directory or a snapshot contains.
//!
//! Upstream: `Status` in `etcdutl/snapshot/v3_snapshot.go`. Fields are printed in declaration order.

use std::path::Path;

use serde::Serialize;
use skiff_raft::offline::{MemberFiles, MemberState};
use skiff_store::engine::Engine;
use skiff_store::etcd_snapshot::EtcdSnapshot;
use skiff_store::mvcc::stored_format;
use skiff_store::native_snapshot::is_native;
use skiff_store::pb::etcdserverpb::AlarmType;

use super::hashkv::hash;
use super::{Error, Input, ReadOptions, Source, hex, open_snapshot};

/// The status of a data directory or a snapshot.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The path that was read.
    pub path: String,
    /// The keyspace hash at the latest revision.
    pub hash: u32,
    /// The latest revision.
    pub revision: i64,
    /// Number of keys.
    pub total_key: usize,
    /// Size of the database or snapshot in bytes.
    pub total_size: u64,
    /// The cluster version.
    pub version: String,
    /// Version of the storage format.
    pub format: Option<u32>,
    /// The compacted revision.
    pub compact_revision: i64,
    /// Number of leases.
    pub leases: usize,
    /// Active alarms.
    pub alarms: Vec<Alarm>,
    /// Index of the last applied log entry.
    pub raft_applied_index: u64,
    /// Term of the last applied log entry.
    pub raft_applied_term: u64,
    /// The member's Raft state; `None` for a snapshot.
    #[serde(flatten)]
    pub raft: Option<RaftStatus>,
    /// The members of the cluster.
    pub members: Vec<Member>,
}

/// An active alarm.
#[derive(Debug, Clone, Serialize)]
pub struct Alarm {
    /// ID of the member that raised it, in hexadecimal.
    pub member: String,
    /// Its type, such as `NOSPACE`.
    pub alarm: String,
}

/// The identity and Raft log of a member.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RaftStatus {
    /// The cluster ID, in hexadecimal.
    #[serde(rename = "clusterID")]
    pub cluster_id: String,
    /// The member ID, in hexadecimal.
    #[serde(rename = "memberID")]
    pub member_id: String,
    /// The current term.
    pub raft_term: u64,
    /// Index of the last log entry.
    pub raft_index: u64,
    /// Number of log entries that are not known to be committed.
    pub raft_unconfirmed: u64,
    /// Index of the last entry that the database on disk contains.
    pub state_applied_index: u64,
    /// Index of the first log entry.
    pub log_first_index: u64,
    /// Size of the log in bytes.
    pub log_size: u64,
    /// IDs of removed members, in hexadecimal.
    pub removed_members: Vec<String>,
}

/// A member of the cluster.
#[derive(Debug, Clone, Serialize)]
pub struct Member {
    /// The member ID, in hexadecimal.
    pub id: String,
    /// Its name; empty until it has started.
    pub name: String,
    /// Its peer URLs.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Its client URLs.
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    /// Whether it is a learner.
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
}

/// The status of a snapshot. Serializes to the JSON of `etcdutl snapshot status`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotStatus {
    /// etcd's format: the hash of all buckets. Native format: the keyspace hash.
    pub hash: u32,
    /// The latest revision.
    pub revision: i64,
    /// etcd's format: the entries of all buckets. Native format, which has no buckets: the keys.
    pub total_key: u64,
    /// Size in bytes.
    pub total_size: u64,
    /// The storage version, if the snapshot records one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// Reads the status of a data directory or a snapshot.
///
/// # Errors
/// The input is locked, corrupt or cannot be read.
pub fn status(input: &Input, options: &ReadOptions) -> Result<Status, Error> {
    let source = Source::open(input, options)?;
    let state = source.state()?;
    let mvcc = &state.mvcc;
    let format =
        stored_format(source.engine.as_ref() as &dyn Engine).map_err(|error| source.translate(error))?;
    let alarm_name = |kind: i32| {
        AlarmType::try_from(kind).map_or_else(|_| kind.to_string(), |kind| kind.as_str_name().to_owned())
    };
    let alarms = mvcc.alarms();
    let alarms = alarms.iter().map(|a| Alarm { member: hex(a.member_id), alarm: alarm_name(a.alarm) });
    Ok(Status {
        path: input.path().display().to_string(),
        hash: hash(&source, &state, 0)?.hash,
        revision: mvcc.revision(),
        total_key: mvcc.key_count(),
        total_size: source.size,
        version: mvcc.cluster_version(),
        format,
        compact_revision: mvcc.compact_revision(),
        leases: mvcc.leases().len(),
        alarms: alarms.collect(),
        raft_applied_index: state.applied.map_or(0, |id| id.index),
        raft_applied_term: state.applied.map_or(0, |id| id.committed_leader_id().term),
        raft: source.files.as_ref().map(|files| raft_status(&source, files, &state)).transpose()?,
        members: members(&state),
    })
}

/// Reads the status of a snapshot.
///
/// # Errors
/// The file is corrupt or cannot be read.
pub fn snapshot_status(path: &Path, options: &ReadOptions) -> Result<SnapshotStatus, Error> {
    let file = open_snapshot(path)?;
    if !is_native(&file) {
        let (summary, version) = EtcdSnapshot::open(file, options.checksum)
            .and_then(|snapshot| Ok((snapshot.summary()?, snapshot.storage_version()?)))
            .map_err(|error| Error::StoreAt(path.to_owned(), error))?;
        return Ok(SnapshotStatus {
            hash: summary.hash,
            revision: summary.revision,
            total_key: summary.total_key,
            total_size: summary.total_size,
            version,
        });
    }
    let source = Source::open(&Input::Snapshot(path.to_owned()), options)?;
    let state = source.state()?;
    Ok(SnapshotStatus {
        hash: hash(&source, &state, 0)?.hash,
        revision: state.mvcc.revision(),
        total_key: state.mvcc.key_count() as u64,
        total_size: source.size,
        version: Some(state.mvcc.cluster_version()).filter(|version| !version.is_empty()),
    })
}

fn raft_status(source: &Source, files: &MemberFiles, state: &MemberState) -> Result<RaftStatus, Error> {
    let vote = files.vote().map_err(|error| source.translate(error))?;
    let last = files.log.last().map_or(0, |id| id.index);
    Ok(RaftStatus {
        cluster_id: hex(files.metadata.cluster_id),
        member_id: hex(files.metadata.member_id),
        raft_term: vote.map_or(0, |vote| vote.leader_id().term),
        raft_index: last,
        raft_unconfirmed: last.saturating_sub(state.applied.map_or(0, |id| id.index)),
        state_applied_index: state.on_disk.map_or(0, |id| id.index),
        log_first_index: files.log.range().start,
        log_size: files.log.disk_bytes(),
        removed_members: files.metadata.removed.iter().map(|id| hex(*id)).collect(),
    })
}

fn members(state: &MemberState) -> Vec<Member> {
    let membership = state.membership.membership();
    let attributes = state.mvcc.member_attributes();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let members = membership.nodes().map(|(id, node)| {
        let published = attributes.get(id);
        Member {
            id: hex(*id),
            name: published.map(|member| member.name.clone()).unwrap_or_default(),
            peer_urls: node.peer_urls.clone(),
            client_urls: published.map(|member| member.client_ur_ls.clone()).unwrap_or_default(),
            is_learner: !voters.contains(id),
        }
    });
    members.collect()
}
