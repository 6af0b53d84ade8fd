//! Reads consecutive pages with few system calls. In a file that etcd has used for long they are scattered, so the
//! window grows only while reads follow each other.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The most bytes that are read ahead.
const MAX_WINDOW: usize = 128 << 10;

/// A window into one file.
#[derive(Default)]
pub(super) struct ReadAhead {
    buffer: Vec<u8>,
    /// The offset of `buffer` in the file.
    start: u64,
    /// How much of `buffer` is valid.
    filled: usize,
}

impl ReadAhead {
    /// Returns `len` bytes at offset `at`. They are a copy, so that a value that is kept does not keep the window.
    pub(super) fn read(&mut self, file: &File, at: u64, len: usize) -> io::Result<Vec<u8>> {
        if len <= MAX_WINDOW && self.get(at, len).is_none() {
            let follows = self.get(at, 0).is_some();
            let window = if follows { (self.filled * 2).clamp(len, MAX_WINDOW) } else { len };
            self.buffer.resize(self.buffer.len().max(window), 0);
            self.start = at;
            // An error may concern bytes that nobody needs; otherwise the exact read reports it.
            self.filled = file.read_at(&mut self.buffer[..window], at).unwrap_or(0);
        }
        if let Some(bytes) = self.get(at, len) {
            return Ok(bytes.to_vec());
        }
        let mut bytes = vec![0; len];
        file.read_exact_at(&mut bytes, at)?;
        Ok(bytes)
    }

    fn get(&self, at: u64, len: usize) -> Option<&[u8]> {
        let offset = usize::try_from(at.checked_sub(self.start)?).ok()?;
        self.buffer[..self.filled].get(offset..)?.get(..len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_only_for_consecutive_reads() {
        let bytes: Vec<u8> = (0..4 * MAX_WINDOW).map(|at| (at % 251) as u8).collect();
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&bytes, 0).unwrap();
        let mut ahead = ReadAhead::default();
        let mut window_after = |at: usize, len: usize| {
            assert_eq!(ahead.read(&file, at as u64, len).unwrap(), &bytes[at..at + len]);
            ahead.filled
        };
        let widest = (0..bytes.len()).step_by(4096).map(|at| window_after(at, 4096)).max();
        assert_eq!(widest, Some(MAX_WINDOW));
        assert_eq!(window_after(8192, 4096), 4096);
        assert_eq!(window_after(8192, 12288), 12288);
        assert_eq!(window_after(0, MAX_WINDOW + 1), 12288);
        let beyond = ahead.read(&file, bytes.len() as u64 - 1, 2).unwrap_err();
        assert_eq!(beyond.kind(), io::ErrorKind::UnexpectedEof);
    }
}
