//! Unwraps a snapshot.

use std::io::{self, Cursor, Read, Seek, Write};
use std::path::Path;

use zip::ZipArchive;

use super::{Key, seal};
use crate::stream::unwrapped;
use crate::{Error, Result};

const ZIP: &[u8] = b"PK\x03\x04";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
/// Length of the magic bytes.
const TELLING: u64 = 8;

/// Writes a file's content to `out`; blocks. `scratch` is a directory with room for the file, in
/// case it must be read from its end. Errors call it `name`.
///
/// The output is valid only if this succeeds.
pub(crate) fn unwrap(
    name: &str,
    source: impl Read,
    keys: &[Key],
    scratch: &Path,
    out: &mut impl Write,
) -> Result<()> {
    let failed = |error| unwrapped(error, |error| Error::place(name, error));
    let (head, source) = look(source).map_err(failed)?;
    if head == seal::MAGIC {
        decompress(name, seal::Opener::new(name, source, keys)?, scratch, out)
    } else if name.ends_with(super::ENCRYPTED) {
        // Someone with write access to the backend replaced the file.
        Err(Error::damaged(name, "it is not encrypted, although its name says so"))
    } else {
        decompress(name, source, scratch, out)
    }
}

/// Whether [`unwrap`] would only copy a file.
pub(crate) fn is_plain(name: &str, source: impl Read) -> io::Result<bool> {
    let (head, _) = look(source)?;
    Ok(!(head == seal::MAGIC
        || name.ends_with(super::ENCRYPTED)
        || head.starts_with(ZIP)
        || head.starts_with(ZSTD)))
}

/// Peeks at the first bytes.
fn look(mut source: impl Read) -> io::Result<(Vec<u8>, impl Read)> {
    let mut head = Vec::new();
    source.by_ref().take(TELLING).read_to_end(&mut head)?;
    Ok((head.clone(), Cursor::new(head).chain(source)))
}

fn decompress(name: &str, source: impl Read, scratch: &Path, out: &mut impl Write) -> Result<()> {
    let failed = |error| unwrapped(error, |error| fault(name, error));
    let (head, mut source) = look(source).map_err(failed)?;
    if head.starts_with(ZIP) {
        unzip(name, source, scratch, out)
    } else if head.starts_with(ZSTD) {
        let mut content = zstd::Decoder::new(source).map_err(failed)?;
        io::copy(&mut content, out).map_err(failed).map(drop)
    } else {
        io::copy(&mut source, out).map_err(failed).map(drop)
    }
}

/// An archive's central directory is at its end.
fn unzip(name: &str, mut source: impl Read, scratch: &Path, out: &mut impl Write) -> Result<()> {
    let failed = |error| unwrapped(error, |error| fault(name, error));
    let in_scratch = |error| unwrapped(error, |error| Error::place(scratch.display(), error));
    let mut archive = tempfile::tempfile_in(scratch).map_err(in_scratch)?;
    io::copy(&mut source, &mut archive).map_err(in_scratch)?;
    archive.rewind().map_err(in_scratch)?;
    let mut archive = ZipArchive::new(archive).map_err(|error| failed(error.into()))?;
    if archive.len() != 1 {
        let what =
            format!("{name} contains {} files: a snapshot archive must contain exactly one", archive.len());
        return Err(Error::Refused(what));
    }
    let mut content = archive.by_index(0).map_err(|error| failed(error.into()))?;
    io::copy(&mut content, out).map_err(failed).map(drop)
}

/// Decompressor errors mean corrupt input; system errors do not.
fn fault(name: &str, error: io::Error) -> Error {
    match error.raw_os_error() {
        Some(_) => Error::place(name, error),
        None => Error::damaged(name, error),
    }
}
