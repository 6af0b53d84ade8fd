//! A listed snapshot, and the cluster that it comes from. K3s: the cluster ID and the token hash in the object
//! metadata of `pkg/etcd/s3`.

use serde::{Deserialize, Serialize};

use crate::Info;

/// The cluster that a snapshot was taken of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Origin {
    /// The cluster's ID.
    pub cluster: String,
    /// Its epoch: a higher one is the later history. 0 if unknown.
    pub epoch: u64,
    /// The short hash of the token that decrypts the snapshot's bootstrap data; empty if unknown.
    pub token_hash: String,
}

impl Origin {
    /// An origin with these fields.
    #[must_use]
    pub fn new(cluster: &str, epoch: u64, token_hash: &str) -> Self {
        Self { cluster: cluster.to_owned(), epoch, token_hash: token_hash.to_owned() }
    }

    /// Whether both are of one cluster and one epoch.
    #[must_use]
    pub fn is_same_history(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.epoch == other.epoch
    }
}

/// All that a backend knows of a file without reading it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// Its metadata.
    #[serde(flatten)]
    pub info: Info,
    /// `None` without a sidecar, or with one of an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// Why its sidecar cannot be read; `info` is then derived from the file's name.
    #[serde(skip)]
    pub unreadable: Option<String>,
}

impl Entry {
    /// Its cluster's ID, if known.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.origin.as_ref().map(|origin| origin.cluster.as_str())
    }

    /// Its cluster's epoch; 0 if unknown.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.origin.as_ref().map_or(0, |origin| origin.epoch)
    }

    /// Whether it is known to be of another cluster than this one.
    #[must_use]
    pub fn is_foreign(&self, cluster: Option<&str>) -> bool {
        self.cluster().zip(cluster).is_some_and(|(its, own)| its != own)
    }
}

impl From<Info> for Entry {
    fn from(info: Info) -> Self {
        Self { info, origin: None, unreadable: None }
    }
}
