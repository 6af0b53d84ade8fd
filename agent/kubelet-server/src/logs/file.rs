//! The files of one container's log: `N.log`, and `N.log.YYYYMMDD-HHMMSS` after a rotation. Everything here
//! blocks.
//!
//! Upstream: `k8s.io/cri-client/pkg/logs/tail.go` and `pkg/kubelet/logs`.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// How much is read at once.
const CHUNK: u64 = 32 << 10;

/// Opens the newest file. In the midst of a rotation that is a rotated one.
pub(super) fn open(path: &Path) -> io::Result<File> {
    File::open(path).or_else(|error| match rotated(path).pop() {
        Some(newest) if error.kind() == ErrorKind::NotFound => File::open(newest),
        _ => Err(error),
    })
}

/// The start of a range; empty at the end of the file.
pub(super) fn read(file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut chunk = vec![0; range.end.saturating_sub(range.start).min(CHUNK) as usize];
    let length = file.read_at(&mut chunk, range.start)?;
    chunk.truncate(length);
    Ok(chunk)
}

/// Where the last so many whole records are, found by reading backwards.
pub(super) fn last_records(file: &File, count: u64) -> io::Result<Range<u64>> {
    let (mut unread, mut newlines, mut end) = (file.metadata()?.len(), 0, 0);
    while unread > 0 {
        let from = unread.saturating_sub(CHUNK);
        for (index, _) in
            read(file, from..unread)?.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n')
        {
            let next_record = from + index as u64 + 1;
            end = end.max(next_record);
            if newlines == count {
                return Ok(next_record..end);
            }
            newlines += 1;
        }
        unread = from;
    }
    Ok(0..end)
}

/// The rotated files, oldest first.
fn rotated(path: &Path) -> Vec<PathBuf> {
    let (Some(dir), Some(name)) = (path.parent(), path.file_name()) else { return Vec::new() };
    let prefix = format!("{}.", name.to_string_lossy());
    let is_rotated = |name: &str| {
        name.strip_prefix(&prefix)
            .is_some_and(|time| time.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-'))
    };
    let entries = dir.read_dir().into_iter().flatten().flatten();
    let mut paths: Vec<_> =
        entries.filter(|e| e.file_name().to_str().is_some_and(is_rotated)).map(|e| e.path()).collect();
    paths.sort();
    paths
}

/// The file that was written after `file`, if the log was rotated. A slow reader may be several files behind.
pub(super) fn successor(path: &Path, file: &File) -> io::Result<Option<File>> {
    let own = file.metadata()?;
    let is_own = |other: &Metadata| (other.dev(), other.ino()) == (own.dev(), own.ino());
    // Opened before the listing, so that a rotation in between skips no file.
    let current = match File::open(path) {
        Ok(current) if is_own(&current.metadata()?) => return Ok(None),
        Ok(current) => Some(current),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    let rotated: Vec<_> =
        rotated(path).into_iter().filter_map(|path| Some((path.metadata().ok()?, path))).collect();
    let written = |metadata: &Metadata| (metadata.mtime(), metadata.mtime_nsec());
    let next = match rotated.iter().position(|(other, _)| is_own(other)) {
        Some(position) => Some(position + 1),
        None => rotated.iter().position(|(other, _)| written(other) > written(&own)),
    };
    let later = next.map_or(&[][..], |next| &rotated[next..]);
    Ok(later.iter().find_map(|(_, path)| File::open(path).ok()).or(current))
}
