//! The identity in the data directory, `server/cluster.json`. It is outside `server/db`, which may be lost alone.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{ClusterIdentity, Error, Successor, decode};
use crate::files;
use crate::layout::Layout;

const VERSION: u32 = 1;

/// What a data directory last served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) version: u32,
    pub(super) identity: ClusterIdentity,
    /// Which datastore, as messages name it.
    pub(super) location: String,
    /// Its etcd cluster ID.
    pub(super) store: u64,
    /// A revision that it has reached.
    pub(super) revision: i64,
    /// Set from a reset until the next start, which records `identity` in the datastore.
    pub(super) reset: Option<PendingReset>,
    /// Set once a later epoch was seen, so that a restart does not bring this one back.
    pub(super) successor: Option<Successor>,
}

/// What the first start after a reset needs to know of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PendingReset {
    /// The identity that the data still has.
    pub(super) source: Option<ClusterIdentity>,
    pub(super) former_servers: Vec<String>,
    /// One of those was running at the time.
    pub(super) may_be_copy: bool,
}

impl Held {
    pub(super) fn new(identity: ClusterIdentity, location: String, store: u64, revision: i64) -> Held {
        Held { version: VERSION, identity, location, store, revision, reset: None, successor: None }
    }

    fn path(layout: &Layout) -> PathBuf {
        layout.server().join("cluster.json")
    }

    pub(super) fn read(layout: &Layout) -> Result<Option<Held>, String> {
        let path = Held::path(layout);
        let Some(text) = files::read(&path)? else { return Ok(None) };
        decode(&text, VERSION).map(Some).map_err(|problem| {
            format!("{} {problem}: delete it if this server's datastore is the right one", path.display())
        })
    }

    pub(super) fn write(&self, layout: &Layout) -> Result<(), String> {
        files::write(
            &Held::path(layout),
            &serde_json::to_vec_pretty(self).map_err(|error| error.to_string())?,
        )
    }

    /// The highest epoch that this server knows of.
    pub(super) fn latest_epoch(&self) -> u64 {
        self.successor.as_ref().map_or(self.identity.epoch, |successor| successor.epoch)
    }

    pub(super) fn may_be_copy(&self) -> bool {
        self.reset.as_ref().is_some_and(|reset| reset.may_be_copy)
    }

    pub(super) fn mismatch(&self, problem: String) -> Error {
        Error::Mismatch { held: self.identity.clone(), before: self.location.clone(), problem }
    }

    pub(super) fn superseded(&self) -> Option<Error> {
        self.successor.clone().map(|successor| Error::Superseded { own: self.identity.epoch, successor })
    }
}
