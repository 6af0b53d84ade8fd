//! A look at the manifest before RocksDB reads it.

use std::fs;
use std::path::Path;

use crate::error::{Error, Result};

/// Records do not cross blocks of this size; the format is that of RocksDB's logs.
const BLOCK: usize = 32 << 10;
/// A checksum, a length and a kind.
const HEADER: usize = 4 + 2 + 1;
/// Kinds from here on are for logs in recycled files, with a longer header.
const FIRST_OF_LOGS: u8 = 5;

/// Refuses a manifest with a record of a kind that no manifest has. RocksDB does not check its sum: it reads the same
/// record again, without end. All other damage is left to RocksDB.
///
/// # Errors
/// [`Error::Corruption`] naming the manifest.
pub(super) fn check(dir: &Path) -> Result<()> {
    // What cannot be read is RocksDB's to say.
    let Ok(current) = fs::read_to_string(dir.join("CURRENT")) else { return Ok(()) };
    let path = dir.join(current.trim_end());
    let Ok(bytes) = fs::read(&path) else { return Ok(()) };
    match kinds(&bytes).find(|(_, kind)| *kind >= FIRST_OF_LOGS) {
        None => Ok(()),
        Some((at, kind)) => Err(Error::Corruption(format!(
            "{}: the manifest record at byte {at} has invalid type {kind}",
            path.display()
        ))),
    }
}

/// Where each record begins, and its kind.
pub(super) fn kinds(bytes: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        if BLOCK - at % BLOCK < HEADER {
            at = at.next_multiple_of(BLOCK);
        }
        let start = at;
        let header = bytes.get(start..start + HEADER)?;
        let (len, kind) = (usize::from(u16::from_le_bytes([header[4], header[5]])), header[6]);
        // Nothing follows zeros in a block: there was room for more, or a write got lost.
        at = if (len, kind) == (0, 0) { (start + 1).next_multiple_of(BLOCK) } else { start + HEADER + len };
        Some((start, kind))
    })
}
