//! Files that must outlast a power cut.

use std::io;
use std::path::Path;

/// Replaces a file atomically with one that only its owner can read, and syncs it. Blocks.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    skiff_files::replace(path, bytes, 0o600)
}
