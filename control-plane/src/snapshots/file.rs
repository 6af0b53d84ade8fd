//! A snapshot's record: K3s's `ETCDSnapshotFile`, extended with the revision and the kind of snapshot.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skiff_backup::{Info, Kind};

/// K3s's label: the node whose directory has the file, or [`BUCKET`].
const STORAGE: &str = "etcd.k3s.cattle.io/snapshot-storage-node";
/// K3s's annotation: the hash of the token that decrypts the snapshot's bootstrap data.
const TOKEN: &str = "etcd.k3s.cattle.io/snapshot-token-hash";
/// The storage node label of snapshots in S3.
const BUCKET: &str = "s3";

/// One copy of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Its name, labels and annotations.
    pub metadata: Metadata,
    /// Which file it is.
    pub spec: Spec,
    /// Its size, age and usability.
    pub status: Status,
}

/// See [`SnapshotFile`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    /// Unique across the cluster.
    pub name: String,
    /// As in K3s.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// As in K3s.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// See [`SnapshotFile`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The file's name.
    pub snapshot_name: String,
    /// The node that took it.
    pub node_name: String,
    /// Its URL; empty for a failed snapshot.
    pub location: String,
}

/// See [`SnapshotFile`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Bytes, as Kubernetes writes quantities.
    pub size: String,
    /// RFC 3339.
    pub creation_time: String,
    /// It can be restored.
    pub ready_to_use: bool,
    /// Why it cannot be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<SnapshotError>,
    /// Revision of the store in it; 0 where that is not known.
    #[serde(default)]
    pub revision: i64,
    /// Why it was taken.
    pub kind: Kind,
}

/// See [`Status::error`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotError {
    /// When, as RFC 3339.
    pub time: String,
    /// The error.
    pub message: String,
}

impl SnapshotFile {
    /// The record of a file that `node` has listed.
    pub(super) fn of(info: &Info, node: &str) -> SnapshotFile {
        let in_bucket = !info.location.starts_with("file:");
        let storage = if in_bucket { BUCKET } else { node };
        // A file in S3 may be any node's, and all servers must produce the same record.
        let taker = if info.node.is_empty() && !in_bucket { node } else { &info.node };
        SnapshotFile {
            metadata: metadata(storage, &info.name, &info.location),
            spec: Spec {
                snapshot_name: info.name.clone(),
                node_name: taker.to_owned(),
                location: info.location.clone(),
            },
            status: Status {
                size: info.size.to_string(),
                creation_time: time(info.created),
                ready_to_use: true,
                error: None,
                revision: info.revision,
                kind: info.kind,
            },
        }
    }

    /// The record of a failed snapshot; a node has at most one.
    pub(super) fn failed(node: &str, name: &str, kind: Kind, at: i64, message: &str) -> SnapshotFile {
        SnapshotFile {
            metadata: metadata(node, "failed", ""),
            spec: Spec {
                snapshot_name: name.to_owned(),
                node_name: node.to_owned(),
                location: String::new(),
            },
            status: Status {
                size: "0".to_owned(),
                creation_time: time(at),
                ready_to_use: false,
                error: Some(SnapshotError { time: time(at), message: message.to_owned() }),
                revision: 0,
                kind,
            },
        }
    }

    /// Sets the token hash.
    pub(super) fn with_token(mut self, hash: &str) -> SnapshotFile {
        self.metadata.annotations.insert(TOKEN.to_owned(), hash.to_owned());
        self
    }

    /// The token hash, if known.
    pub(super) fn token(&self) -> Option<&str> {
        self.metadata.annotations.get(TOKEN).map(String::as_str)
    }

    /// The record without the token hash, for output.
    pub(super) fn shown(mut self) -> SnapshotFile {
        self.metadata.annotations.remove(TOKEN);
        self
    }

    /// Whether it is in S3.
    #[must_use]
    pub fn is_in_bucket(&self) -> bool {
        self.storage() == BUCKET
    }

    /// The node that stores it, or `s3`.
    #[must_use]
    pub fn storage(&self) -> &str {
        self.metadata.labels.get(STORAGE).map_or("", String::as_str)
    }
}

fn metadata(storage: &str, name: &str, location: &str) -> Metadata {
    let hash = Sha256::new().chain_update(storage).chain_update(location).finalize();
    let short: String = hash.iter().take(3).map(|byte| format!("{byte:02x}")).collect();
    let kind = if storage == BUCKET { BUCKET } else { "local" };
    Metadata {
        name: format!("{kind}-{}-{short}", name.to_ascii_lowercase()),
        labels: BTreeMap::from([(STORAGE.to_owned(), storage.to_owned())]),
        annotations: BTreeMap::new(),
    }
}

fn time(at: i64) -> String {
    let at = DateTime::<Utc>::from_timestamp_millis(at).unwrap_or_default();
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}
