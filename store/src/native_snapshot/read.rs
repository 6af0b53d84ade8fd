//! Making the files of an engine out of one.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, Write};
use std::num::NonZero;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

use super::pass::Pass;
use super::{MARK, PRIVATE, VERSION};
use crate::error::{Error, Result};
use crate::etcd_snapshot::{Checksum, compare, compare_with};

/// Files in a snapshot, at most: tables of some terabytes.
const MAX_FILES: usize = 1 << 17;

/// Where a file lies in the archive.
struct Part {
    name: String,
    at: u64,
    len: u64,
}

/// Whether a file begins as a native snapshot does, of whatever version.
pub fn is_native(file: &File) -> bool {
    let mut first = [0; MARK.len()];
    file.read_exact_at(&mut first, 0).is_ok() && first == MARK.as_bytes()
}

/// Writes the files of a snapshot into the empty directory `dir`, and compares the checksum meanwhile. They must
/// not be used unless this succeeds, and are not synced. Blocks.
///
/// # Errors
/// [`Error::Corruption`] where it is damaged or cut off; [`Error::Storage`] where the disk fails, or a newer skiff
/// wrote it.
pub fn unpack(file: &File, checksum: Checksum, dir: &Path) -> Result<()> {
    match checksum {
        Checksum::Ignore => copy_all(file, 0, dir).map(drop),
        // What is damaged contradicts itself for that reason: the checksum has the first word.
        Checksum::Compare => {
            compare_with(file, |len| copy_all(file, len, dir).or_else(|error| compare(file).and(Err(error))))
        }
    }
}

/// Reads on to the offset `end` behind the last file; answers the SHA-256 of all that was read.
fn copy_all(file: &File, end: u64, dir: &Path) -> Result<[u8; 32]> {
    let parts = parts(file)?;
    Pass::over(file, |mut pass| {
        let copied = parts.iter().try_for_each(|part| copy(&mut pass, part, dir));
        let failed =
            |error| Error::Storage(format!("failed to copy the snapshot to {}: {error}", dir.display()));
        copied.and_then(|()| pass.skip_to(end)).map_err(failed)
    })
}

/// The engine's files, all of which lie within the archive and have plain names.
fn parts(mut file: &File) -> Result<Vec<Part>> {
    let size = file.rewind().and_then(|()| file.metadata()).map_err(damaged)?.len();
    let mut archive = tar::Archive::new(file);
    // Raw: extensions would have the library take as much memory as a header says.
    let mut entries = archive.entries_with_seek().map_err(damaged)?.raw(true).map(|entry| {
        let entry = entry.map_err(damaged)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let (at, len) = (entry.raw_file_position(), entry.size());
        if !entry.header().entry_type().is_file() || !is_plain(&name) {
            return Err(damaged(format_args!("invalid store file name {name:?}")));
        }
        match at.saturating_add(len) <= size {
            true => Ok(Part { name, at, len }),
            false => Err(damaged(format_args!("truncated in {name}"))),
        }
    });
    check_version(&entries.next().transpose()?.map(|mark| mark.name).unwrap_or_default())?;
    let parts = entries.by_ref().take(MAX_FILES).collect::<Result<Vec<_>>>()?;
    // An empty directory would pass for a new store.
    match parts.is_empty() || entries.next().is_some() {
        true => Err(damaged(format_args!("it contains no files, or more than {MAX_FILES}"))),
        false => Ok(parts),
    }
}

fn check_version(mark: &str) -> Result<()> {
    match mark.strip_prefix(MARK) {
        Some(VERSION) => Ok(()),
        Some(version) => Err(Error::Storage(format!(
            "the snapshot was written in format {version} by a newer skiff; this binary reads format {VERSION}"
        ))),
        None => Err(damaged("invalid header")),
    }
}

/// A name that leads nowhere else.
fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn copy(pass: &mut Pass<'_>, part: &Part, dir: &Path) -> io::Result<()> {
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(dir.join(&part.name))?;
    let mut done = 0;
    pass.skip_to(part.at)?;
    pass.read_to(part.at + part.len, |piece| {
        file.write_all(piece)?;
        // Linux begins to write such pages, and keeps them since they are not written yet: the sync finds less to do.
        let _ = fadvise(&file, done, NonZero::new(piece.len() as u64), Advice::DontNeed);
        done += piece.len() as u64;
        Ok(())
    })
}

fn damaged(what: impl std::fmt::Display) -> Error {
    Error::Corruption(format!("native snapshot: {what}"))
}
