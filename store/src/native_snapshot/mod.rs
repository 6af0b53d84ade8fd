//! Snapshots in the store's own form: the files of a checkpoint, as they lie on the disk.
//!
//! Nothing is decoded, sorted or compressed on either way, so taking and restoring one cost what copying it does.
//! Only skiff reads them; [`crate::etcd_snapshot`] is the form that every tool knows.
//!
//! The file is a tar archive (POSIX.1-1988) with the SHA-256 of its bytes behind it, which is where `etcdctl snapshot
//! save` expects a checksum. Its first entry is empty, and named `skiff-snapshot-<version>`; the others are the
//! engine's files, without directories.

mod checkpoint;
mod pass;
mod read;
#[cfg(test)]
mod tests;

pub(crate) use checkpoint::Checkpoint;
pub use read::{is_native, unpack};

/// What the name of the first entry, and so the file, begins with.
const MARK: &str = "skiff-snapshot-";
/// Stands behind the mark. A snapshot of another version is refused.
const VERSION: &str = "1";
/// Files hold all secrets that the store holds.
const PRIVATE: u32 = 0o600;
/// Bytes copied at a time.
const BUFFER: usize = 256 << 10;
