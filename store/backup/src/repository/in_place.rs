//! Opens a local file without an envelope where it is, instead of a copy. One read checks both the sidecar's
//! checksums and etcd's. Upstream: the hash check of `etcdutl snapshot restore`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};

use sha2::{Digest, Sha256};
use skiff_store::etcd_snapshot::Checksum;

use crate::envelope::is_plain;
use crate::stream::CHUNK;
use crate::sums::{Summing, compare_all};
use crate::{Error, Info, Result};

/// Bytes of the SHA-256 at the end of a snapshot.
const TRAILER: u64 = 32;

/// The file, and whether opening it must still compare etcd's checksum, to explain a mismatch. `None` if it has an
/// envelope. Blocks, and adds the bytes read to `done` until that is dropped.
pub(super) fn checked(path: &Path, info: &Info, done: &Weak<AtomicU64>) -> Result<Option<(File, Checksum)>> {
    let failed = |error| Error::place(path.display(), error);
    let file = File::open(path).map_err(failed)?;
    if !is_plain(&info.name, &file).map_err(failed)? {
        return Ok(None);
    }
    let len = file.metadata().map_err(failed)?.len();
    let database = len.saturating_sub(TRAILER);
    let (mut parts, mut hash, mut buffer) = (Summing::default(), Sha256::new(), vec![0; CHUNK]);
    for offset in (0..database).step_by(CHUNK) {
        let piece = &mut buffer[..(database - offset).min(CHUNK as u64) as usize];
        file.read_exact_at(piece, offset).map_err(failed)?;
        parts.update(piece);
        hash.update(&*piece);
        let done = done.upgrade().ok_or_else(|| Error::place(path.display(), "the read was canceled"))?;
        done.fetch_add(piece.len() as u64, Ordering::Relaxed);
    }
    let trailer = &mut buffer[..(len - database) as usize];
    file.read_exact_at(trailer, database).map_err(failed)?;
    parts.update(trailer);
    compare_all(info, &parts.finish())?;
    Ok(Some((file, if hash.finalize()[..] == *trailer { Checksum::Ignore } else { Checksum::Compare })))
}
