//! The cluster's identity: an ID that it keeps for life, and an epoch that rises whenever its history may fork. K3s has
//! no counterpart; PostgreSQL has its system identifier and timelines.
//!
//! * `record`, `held`, `disk`: the identity in the datastore, in the data directory, and outside that directory's disk.
//! * `database`: the record, read from the tables of an SQL database.
//! * `decision`: whether a data directory may serve a datastore, without I/O.
//! * `guard`, `monitor`: the checks of a starting and of a running server.
//! * `statement`: what servers say of their identity, and how they prove it.
//! * `next_epoch`: the epoch that a reset begins.
//!
//! Not implemented: fencing of servers that cannot reach each other, which needs a third party.

mod database;
mod decision;
mod disk;
mod error;
mod guard;
mod held;
mod monitor;
mod next_epoch;
mod record;
mod statement;

use std::fmt;

use serde::{Deserialize, Serialize};
use skiff_sql::endpoint::Endpoint;

pub use self::error::{Error, Successor};
pub use self::guard::{Guard, GuardOptions};
pub(crate) use self::next_epoch::NextEpoch;
pub(crate) use self::record::{KEY, NAMESPACE_KEY};
pub(crate) use self::statement::ROUTE;
use crate::layout::Layout;
use crate::records::Records;
use crate::token::random;

/// The location of the members' datastore, also for a server that has no member.
const EMBEDDED: &str = "the embedded datastore";

/// Which cluster, and which of its histories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// A UUID. It survives rotations, migrations, resets and restores.
    pub id: String,
    /// The higher one is the later history.
    pub epoch: u64,
}

impl ClusterIdentity {
    /// The identity of a datastore; `None` if it holds no cluster.
    ///
    /// # Errors
    /// The datastore request failed, or the record is unusable.
    pub async fn stored(records: &Records) -> Result<Option<ClusterIdentity>, skiff_store::Error> {
        match record::Found::read(records).await {
            Ok(found) => Ok(found.identity),
            Err(Error::Store(error)) => Err(error),
            Err(error) => Err(skiff_store::Error::Other(error.to_string())),
        }
    }

    /// The identity that a data directory last served, or was reset to.
    ///
    /// # Errors
    /// Its file is unusable.
    pub fn held(layout: &Layout) -> Result<Option<ClusterIdentity>, String> {
        Ok(held::Held::read(layout)?.map(|held| held.identity))
    }
}

impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {}, epoch {}", self.id, self.epoch)
    }
}

fn generate_id() -> Result<String, String> {
    let hex = random::hex::<15>()?;
    Ok(format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[12..15], &hex[15..18], &hex[18..]))
}

fn now_millis() -> u64 {
    chrono::Utc::now().timestamp_millis().try_into().unwrap_or_default()
}

/// A counter would not do: a new machine that restores an old snapshot knows nothing of the resets since.
fn epoch_after(known: impl IntoIterator<Item = u64>) -> u64 {
    known.into_iter().map(|epoch| epoch.saturating_add(1)).fold(now_millis(), u64::max)
}

/// Names a datastore, without its password.
fn location(datastore: Option<&Endpoint>) -> String {
    datastore.map_or_else(|| EMBEDDED.to_owned(), ToString::to_string)
}

/// Whether two etcd cluster IDs are known to differ. kine reports 0.
fn stores_differ(one: u64, other: u64) -> bool {
    one != 0 && other != 0 && one != other
}

/// Parses JSON whose field `version` must be `expected`.
fn decode<T: serde::de::DeserializeOwned>(text: &[u8], expected: u32) -> Result<T, String> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    let corrupt = |error| format!("is corrupt ({error})");
    match serde_json::from_slice::<Versioned>(text).map_err(corrupt)?.version {
        version if version == expected => serde_json::from_slice(text).map_err(corrupt),
        version => Err(format!("has version {version}, of a later release")),
    }
}
