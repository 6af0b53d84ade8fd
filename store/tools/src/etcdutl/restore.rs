//! `snapshot restore`: creates a member of a new cluster from a snapshot.
//!
//! Upstream: `Restore` in `etcdutl/snapshot/v3_snapshot.go`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use skiff_net::process::lock_dir;
use skiff_raft::node::NodeConfig;
use skiff_raft::offline::{self, Restored};
use skiff_store::engine::Engine;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions};
use skiff_store::etcd_snapshot::Checksum;
use skiff_store::mvcc::audit;

use super::{Error, hex, open_snapshot, unpack_snapshot};

/// What to restore, and as which member.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// The snapshot file.
    pub snapshot: PathBuf,
    /// Whether its checksum is verified.
    pub checksum: Checksum,
    /// The new member. Its data directory must be empty or absent.
    pub member: NodeConfig,
    /// Raises the revision by this amount, and marks the new revision as compacted.
    pub bump_revision: Option<i64>,
}

/// A restored member.
#[derive(Debug, Clone, Serialize)]
pub struct RestoredMember {
    /// Its data directory.
    #[serde(rename = "dataDir")]
    pub data_dir: String,
    /// The member ID, in hexadecimal.
    #[serde(rename = "memberID")]
    pub member_id: String,
    /// The cluster ID, in hexadecimal.
    #[serde(rename = "clusterID")]
    pub cluster_id: String,
    /// The revision it starts at.
    pub revision: i64,
}

/// Why [`create_data_dir`] failed.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The data is corrupt or cannot be restored with this configuration.
    #[error(transparent)]
    Contents(skiff_store::Error),
    /// The directory cannot be created.
    #[error(transparent)]
    Directory(#[from] Error),
}

/// Restores a snapshot into a new data directory.
///
/// # Errors
/// The directory is not empty or cannot be created, or the snapshot is corrupt.
pub fn restore(options: &RestoreOptions) -> Result<RestoredMember, Error> {
    let data_dir = &options.member.data_dir;
    check_empty(data_dir)?;
    let file = open_snapshot(&options.snapshot)?;
    let unpack = |dir: &Path| unpack_snapshot(file, options.checksum, dir);
    let restored =
        create_data_dir(&options.member, options.bump_revision, unpack).map_err(|error| match error {
            CreateError::Contents(error) => Error::StoreAt(options.snapshot.clone(), error),
            CreateError::Directory(error) => error,
        })?;
    Ok(RestoredMember {
        data_dir: data_dir.display().to_string(),
        member_id: hex(restored.metadata.member_id),
        cluster_id: hex(restored.metadata.cluster_id),
        revision: restored.revision,
    })
}

/// Refuses a directory that is not empty.
pub(crate) fn check_empty(dir: &Path) -> Result<(), Error> {
    match fs::read_dir(dir).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        _ => Err(Error::NotEmpty(dir.to_owned())),
    }
}

/// Creates the data directory of `member`. `unpack` creates the database at a path that does not exist yet.
///
/// Everything is built in a sibling directory and then renamed, so the data directory appears complete or
/// not at all.
///
/// # Errors
/// See [`CreateError`].
pub fn create_data_dir(
    member: &NodeConfig,
    bump_revision: Option<i64>,
    unpack: impl FnOnce(&Path) -> skiff_store::Result<()>,
) -> Result<Restored, CreateError> {
    let target = std::path::absolute(&member.data_dir).map_err(Error::io(&member.data_dir))?;
    let mut name = target.file_name().ok_or(Error::InvalidDataDir)?.to_owned();
    name.push(".restoring");
    let staging = target.with_file_name(name);
    // The lock excludes a concurrent restore of the same directory; leftovers of a killed one are cleared.
    let _lock = lock_dir("data directory", &staging).map_err(Error::Lock)?;
    clear(&staging).map_err(Error::io(&staging))?;
    let node = NodeConfig { data_dir: staging.clone(), ..member.clone() };
    let engine = |dir: &Path| {
        let open = |read_only| {
            RocksEngine::open(dir, &RocksOptions { compact: false, read_only, ..RocksOptions::default() })
        };
        // The audit reads all data, which verifies the checksum of every block.
        audit(&open(true)?, None)?;
        Ok(Arc::new(open(false)?) as Arc<dyn Engine>)
    };
    let restored = offline::restore(&node, bump_revision, unpack, engine);
    let result = restored.map_err(CreateError::Contents).and_then(|restored| {
        fs::rename(&staging, &target).map_err(|e| Error::Rename(staging.clone(), target.clone(), e))?;
        Ok(restored)
    });
    if result.is_ok() {
        let parent = target.parent().unwrap_or(Path::new("/"));
        File::open(parent).and_then(|dir| dir.sync_all()).map_err(Error::io(parent))?;
    } else {
        // Best effort: the next attempt clears it too.
        let _ = fs::remove_dir_all(&staging);
    }
    result
}

/// Deletes everything but the lock.
fn clear(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() == "LOCK" {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
