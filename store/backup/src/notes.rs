//! Metadata embedded in a snapshot.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Origin;
use crate::error::{Error, Result};

/// Format version. Higher versions are rejected.
const FORMAT: u32 = 1;

/// The current revision at a point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The revision.
    pub revision: i64,
    /// Unix milliseconds.
    pub at: i64,
}

/// Metadata embedded when a snapshot is taken, so it travels with the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Notes {
    format: u32,
    /// Name of the node that took it.
    pub node: String,
    /// Creation time, in Unix milliseconds.
    pub created: i64,
    /// If incremental: the name of its parent snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// If incremental: when its revisions were written, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moments: Vec<Moment>,
    /// The cluster that it was taken of. Earlier releases neither write nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

impl Notes {
    /// Notes of a full snapshot.
    #[must_use]
    pub fn new(node: &str, created: i64) -> Self {
        Self { format: FORMAT, node: node.to_owned(), created, ..Self::default() }
    }

    /// Encodes them for a snapshot.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        // Only strings and numbers: cannot fail.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Decodes them; etcd's snapshots have none.
    ///
    /// # Errors
    /// [`Error::Damaged`] if they are invalid; [`Error::Refused`] if a newer skiff wrote them.
    pub fn decode(name: &str, notes: &[u8]) -> Result<Option<Self>> {
        if notes.is_empty() {
            return Ok(None);
        }
        let notes: Self = serde_json::from_slice(notes)
            .map_err(|e| Error::damaged(name, format_args!("invalid snapshot metadata: {e}")))?;
        if notes.format > FORMAT {
            return Err(Error::Refused(format!(
                "{name} was written in format {} by a newer skiff; this one reads up to {FORMAT}",
                notes.format
            )));
        }
        Ok(Some(notes))
    }
}
