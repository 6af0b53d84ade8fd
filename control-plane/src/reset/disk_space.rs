//! Whether there is room for what is to be made.

use std::path::Path;

/// Left free beside it: as much as a member needs to start.
const RESERVE: u64 = 128 << 20;

/// Checks that so many bytes fit on the disk of a directory, which exists.
///
/// # Errors
/// A sentence with both numbers.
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
