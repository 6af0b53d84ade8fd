//! Snapshots, in etcd's own form: its database as `etcdctl snapshot save` writes it, a
//! [`bbolt`](crate::bbolt) file with the SHA-256 of its bytes behind it. Every store gives
//! this, and etcd's own `etcdutl snapshot restore` takes it.
//!
//! * [`EtcdSnapshot`] reads one, of an etcd or of ours, and fills an engine with it: every
//!   version that is kept, at its revision, with its lease; leases; users, roles and
//!   whether they count; alarms; the compacted revision.
//! * [`write()`] writes one out of a [`Mvcc`](crate::mvcc::Mvcc): everything, or an
//!   increment, with only the versions after a revision.
//! * [`fill_chain`] makes one state of a whole snapshot and the increments on top of it, up
//!   to any revision.
//!
//! Buckets: `key` holds versions by revision, the others what their names say. `skiff` is
//! ours, and not there unless it is needed: notes, and after which revision an increment
//! begins. etcd passes it over.
//!
//! etcd takes the newest revision from the newest version. Where nothing changed at that
//! revision (another program left it out, or a restore raised it), a deletion of the empty
//! key stands there, which no client can write, read or watch. Reading drops it.
//!
//! Not here: what only concerns the cluster that the snapshot was taken of, and
//! what a restore replaces in either direction: its members and cluster version, and
//! the membership of its log. A written snapshot leaves these empty. It carries the
//! storage version of the store that gave it, as etcd's do since 3.6.

mod fill;
mod read;
mod revision;
mod stream;
mod write;

use std::fs::File;

pub use fill::{ENDED_LEASE_TTL, fill_chain, unpack};
pub use read::{Checksum, EtcdSnapshot, Summary};
pub(crate) use read::{compare, compare_with};
pub(crate) use stream::{Turns, stream};
pub use write::{Written, write};

use crate::error::{Error, Result};

/// Version of the bucket `skiff`. A snapshot of a higher one is refused.
const FORMAT: i64 = 1;
/// Bytes of the checksum behind the database.
const CHECKSUM: u64 = 32;
/// All before the checksum is a multiple of this.
const BLOCK: u64 = 512;
/// Bytes read at a time.
const BUFFER: usize = 256 << 10;

/// Names of buckets.
mod bucket {
    pub(super) const ALARM: &str = "alarm";
    pub(super) const AUTH: &str = "auth";
    pub(super) const ROLES: &str = "authRoles";
    pub(super) const USERS: &str = "authUsers";
    pub(super) const CLUSTER: &str = "cluster";
    pub(super) const KEY: &str = "key";
    pub(super) const LEASE: &str = "lease";
    pub(super) const MEMBERS: &str = "members";
    pub(super) const REMOVED: &str = "members_removed";
    pub(super) const META: &str = "meta";
    pub(super) const OWN: &str = "skiff";
}

/// Keys of the buckets `auth`, `meta` and `skiff`.
mod entry {
    pub(super) const ENABLED: &[u8] = b"authEnabled";
    pub(super) const AUTH_REVISION: &[u8] = b"authRevision";
    pub(super) const INDEX: &[u8] = b"consistent_index";
    pub(super) const FINISHED: &[u8] = b"finishedCompactRev";
    pub(super) const SCHEDULED: &[u8] = b"scheduledCompactRev";
    pub(super) const STORAGE_VERSION: &[u8] = b"storageVersion";
    pub(super) const TERM: &[u8] = b"term";
    pub(super) const FORMAT: &[u8] = b"format";
    pub(super) const NOTES: &[u8] = b"notes";
    pub(super) const SINCE: &[u8] = b"since";
}

fn io_failed(error: std::io::Error) -> Error {
    Error::Storage(format!("etcd snapshot: {error}"))
}

/// The SHA-256 of the first `len` bytes of a file.
fn sha256(file: &File, len: u64) -> Result<[u8; CHECKSUM as usize]> {
    use sha2::{Digest, Sha256};
    use std::os::unix::fs::FileExt;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; BUFFER];
    let mut at = 0;
    while at < len {
        let part = &mut buffer[..(len - at).min(BUFFER as u64) as usize];
        file.read_exact_at(part, at).map_err(io_failed)?;
        hash.update(&*part);
        at += part.len() as u64;
    }
    Ok(hash.finalize().into())
}
