//! Snapshot metadata.

use serde::{Deserialize, Serialize};

use crate::envelope::Compression;

/// Why a snapshot was taken; determines its retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Scheduled: pruned by the retention policy.
    Scheduled,
    /// On demand: kept until it is deleted.
    OnDemand,
    /// A link of the continuous archive.
    Archive,
}

/// A snapshot's metadata in one backend. Stored in a sidecar; if that is missing (the file was
/// copied by hand), it is derived from the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Info {
    /// File name, with extensions.
    pub name: String,
    /// Its URL. Not stored: the backend provides it.
    #[serde(skip_deserializing, default)]
    pub location: String,
    /// Name of the node that took it; empty if unknown.
    pub node: String,
    /// Why.
    pub kind: Kind,
    /// Creation time, in Unix milliseconds.
    pub created: i64,
    /// The store revision; 0 if unknown.
    pub revision: i64,
    /// If incremental: it holds the changes after this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// If incremental: its parent snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Bytes of the file.
    pub size: u64,
    /// How it is compressed.
    #[serde(default)]
    pub compression: Compression,
    /// It is encrypted.
    #[serde(default)]
    pub encrypted: bool,
    /// Hex SHA-256 of each [`Info::SUMMED`] bytes of the file; empty for a foreign file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sums: Vec<String>,
}

impl Info {
    /// Bytes of a file that one checksum covers.
    pub const SUMMED: usize = 4 << 20;

    /// Whether a name includes a timestamp, as those of scheduled snapshots do.
    pub(crate) fn has_time(name: &str) -> bool {
        let (base, ..) = Compression::of_name(name);
        base.rsplit_once('-').is_some_and(|(_, time)| time.parse::<u64>().is_ok())
    }

    /// Metadata for a file without a sidecar: parsed from a K3s-style name
    /// (`NAME-NODE-SECONDS.zip`), or else dated `changed`, in milliseconds.
    pub(crate) fn of_name(name: &str, changed: i64) -> Self {
        let (base, compression, encrypted) = Compression::of_name(name);
        let seconds = base.rsplit_once('-').and_then(|(_, seconds)| seconds.parse::<u32>().ok());
        Info {
            name: name.to_owned(),
            location: String::new(),
            node: String::new(),
            kind: Kind::OnDemand,
            created: seconds.map_or(changed, |seconds| i64::from(seconds) * 1000),
            revision: 0,
            since: None,
            parent: None,
            size: 0,
            compression,
            encrypted,
            sums: Vec::new(),
        }
    }
}
