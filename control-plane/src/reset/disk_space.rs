//! The free disk space check of a reset.

use std::path::Path;

/// Headroom that a member needs to start.
const RESERVE: u64 = 128 << 20;

/// Checks that `bytes` fit on the file system of an existing directory.
///
/// # Errors
/// They do not, or the file system cannot be queried.
pub(super) fn check(dir: &Path, bytes: u64) -> Result<(), String> {
    let stat = rustix::fs::statvfs(dir).map_err(|e| format!("failed to stat {}: {e}", dir.display()))?;
    let (free, needed) = (stat.f_bavail.saturating_mul(stat.f_frsize), bytes.saturating_add(RESERVE));
    match free >= needed {
        true => Ok(()),
        false => Err(format!(
            "not enough disk space: {} MiB are free in {} and {} MiB are needed; nothing was changed. Data moved \
             aside by earlier resets ({}*) can be deleted if it is no longer needed",
            free >> 20,
            dir.display(),
            needed >> 20,
            super::OLD_DATA_PREFIX
        )),
    }
}
