//! What a snapshot says of itself.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// Version of the notes. Those of a higher one are refused.
const FORMAT: u32 = 1;

/// A revision that was the newest one at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The revision.
    pub revision: i64,
    /// Milliseconds since 1970.
    pub at: i64,
}

/// Written into a snapshot by who takes it, and read wherever the file comes to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Notes {
    format: u32,
    /// Name of the node that took it.
    pub node: String,
    /// When, in milliseconds since 1970.
    pub created: i64,
    /// Of an increment: the name of the snapshot that it goes on from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Of an increment: what the revisions in it were written at, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moments: Vec<Moment>,
}

impl Notes {
    /// Notes of a whole snapshot.
    #[must_use]
    pub fn new(node: &str, created: i64) -> Self {
        Self { format: FORMAT, node: node.to_owned(), created, ..Self::default() }
    }

    /// As they are written into a snapshot.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        // Text and numbers alone: it cannot fail.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Reads them; a snapshot of an etcd has none.
    ///
    /// # Errors
    /// [`Error::Damaged`] where they are no notes; [`Error::Refused`] where a newer skiff
    /// wrote them.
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
