//! Whether a snapshot fits on the disk. The datastore is often on the same one, and stops
//! where that is full.

use std::path::Path;

use skiff_backup::{Error, Result};

/// Left free beside a snapshot.
const RESERVE: u64 = 64 << 20;

/// Checks that so many bytes fit on the disk of a directory.
///
/// # Errors
/// [`Error::Refused`] with both numbers.
pub(super) fn check(dir: &Path, bytes: u64) -> Result<()> {
    // One that is not there yet will be on the disk of what is above it.
    let there = dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(dir);
    let stat = match rustix::fs::statvfs(there) {
        Ok(stat) => stat,
        // Whoever writes there will tell.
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
