//! containerd's log, bounded in size.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The size at which the log is rotated; one older file is kept.
pub(crate) const MAX_SIZE: u64 = 10 << 20;
/// A longer line is handled in pieces.
const MAX_LINE: u64 = 16 << 10;
/// How much of the last line goes into an error.
const MAX_QUOTED: usize = 500;

/// Copies the output to the log until it ends; gives its last line. What cannot be written, as on a
/// full disk, is dropped: containerd must never block on its log.
pub(crate) fn copy(output: impl Read, path: &Path, max_size: u64) -> String {
    let open = || OpenOptions::new().append(true).create(true).mode(0o600).open(path).ok();
    let mut output = BufReader::new(output);
    let mut file: Option<File> = None;
    let (mut line, mut last) = (Vec::new(), Vec::new());
    while output.by_ref().take(MAX_LINE).read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
        file = file.or_else(open);
        let size = file.as_ref().and_then(|file| file.metadata().ok()).map_or(0, |file| file.len());
        if size + line.len() as u64 > max_size {
            file = fs::rename(path, path.with_extension("log.1")).ok().and_then(|()| open());
        }
        if let Some(file) = &mut file {
            let _ = file.write_all(&line);
        }
        if !line.trim_ascii().is_empty() {
            std::mem::swap(&mut line, &mut last);
        }
        line.clear();
    }
    String::from_utf8_lossy(last.trim_ascii()).chars().take(MAX_QUOTED).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_rotated_and_its_last_line_is_kept_even_if_it_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("containerd.log");
        let output = "one\ntwo\nthree\nfour\nfive\n\n";
        assert_eq!(copy(output.as_bytes(), &path, 11), "five");
        assert_eq!(fs::read_to_string(&path).unwrap(), "five\n\n");
        assert_eq!(fs::read_to_string(dir.path().join("containerd.log.1")).unwrap(), "three\nfour\n");
        assert_eq!(copy(output.as_bytes(), &dir.path().join("no/folder.log"), 11), "five");
    }
}
