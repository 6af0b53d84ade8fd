//! The free disk space check before a snapshot. The datastore often shares the disk, and stops if it fills
//! up.

use std::path::Path;

use skiff_backup::{Error, Result};

/// Headroom to leave free.
const RESERVE: u64 = 64 << 20;

/// Checks that `bytes` fit on a directory's file system.
///
/// # Errors
/// [`Error::Refused`] with the free and the required space.
pub(super) fn check(dir: &Path, bytes: u64) -> Result<()> {
    // A directory that does not exist yet will be on its parent's file system.
    let there = dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(dir);
    let stat = match rustix::fs::statvfs(there) {
        Ok(stat) => stat,
        // The write itself will report any problem.
        Err(error) => {
            tracing::debug!(%error, dir = %there.display(), "failed to determine free disk space");
            return Ok(());
        }
    };
    let (free, needed) = (stat.f_bavail.saturating_mul(stat.f_frsize), bytes.saturating_add(RESERVE));
    match free >= needed {
        true => Ok(()),
        false => Err(Error::Refused(format!(
            "not enough disk space for a snapshot: {} MiB are free in {} and about {} MiB are needed; delete old \
             snapshots (skiff etcd-snapshot prune), or use another disk (--etcd-snapshot-dir)",
            free >> 20,
            dir.display(),
            needed >> 20,
        ))),
    }
}
