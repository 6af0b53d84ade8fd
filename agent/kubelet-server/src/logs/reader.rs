//! Reads a container's log chunk by chunk, across rotations when it is followed.
//!
//! Upstream: `ReadLogs` of `k8s.io/cri-client/pkg/logs`.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_files::blocking_io;

use super::decoder::{Decoder, Filter};
use super::file;
use super::follow::Follow;
use super::options::LogOptions;

/// The runtime creates the new file before it has flushed the old one, which gets this long after its last
/// write before it is left.
const ROTATION_GRACE: Duration = Duration::from_millis(200);

pub(super) struct Reader {
    path: PathBuf,
    file: Arc<File>,
    /// What is still to be read of `file`; without an end while the log is followed.
    unread: Range<u64>,
    /// The file to go on with after `file` has been read to its end once more.
    successor: Option<File>,
    decoder: Decoder,
    remaining_bytes: u64,
    follows: bool,
    /// Until the container has ended.
    follow: Option<Follow>,
}

impl Reader {
    pub(super) async fn open(
        path: &Path,
        options: &LogOptions,
        follow: Option<Follow>,
    ) -> io::Result<Reader> {
        let (owned, tail_lines) = (path.to_owned(), options.tail_lines);
        let (file, range) = blocking_io(move || {
            let file = file::open(&owned)?;
            let range = match tail_lines {
                Some(count) => file::last_records(&file, count)?,
                None => 0..file.metadata()?.len(),
            };
            Ok((file, range))
        })
        .await?;
        Ok(Reader {
            path: path.to_owned(),
            file: Arc::new(file),
            unread: if follow.is_some() { range.start..u64::MAX } else { range },
            successor: None,
            decoder: Decoder::new(options.filter),
            remaining_bytes: options.limit_bytes.unwrap_or(u64::MAX),
            follows: follow.is_some(),
            follow,
        })
    }

    /// The next text; `None` at the end.
    pub(super) async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        while self.remaining_bytes > 0 {
            let (file, unread) = (self.file.clone(), self.unread.clone());
            let chunk = blocking_io(move || file::read(&file, unread)).await?;
            if chunk.is_empty() && !(self.follows && self.advance().await?) {
                break;
            }
            self.unread.start += chunk.len() as u64;
            let mut text = Vec::new();
            self.decoder.decode(&chunk, &mut text);
            text.truncate(self.remaining_bytes.try_into().unwrap_or(usize::MAX));
            self.remaining_bytes -= text.len() as u64;
            if !text.is_empty() {
                return Ok(Some(text));
            }
        }
        Ok(None)
    }

    /// At the end of a followed file: goes on to the next or waits. False if nothing more will come.
    async fn advance(&mut self) -> io::Result<bool> {
        if let Some(successor) = self.successor.take() {
            self.file = Arc::new(successor);
            self.rewind();
            return Ok(true);
        }
        let (path, file) = (self.path.clone(), self.file.clone());
        let (successor, metadata) =
            blocking_io(move || Ok((file::successor(&path, &file)?, file.metadata()?))).await?;
        if successor.is_some() {
            self.successor = successor;
            let quiet = metadata.modified()?.elapsed().unwrap_or_default();
            tokio::time::sleep(ROTATION_GRACE.saturating_sub(quiet)).await;
        } else if metadata.len() < self.unread.start {
            // Truncated, as by logrotate's copytruncate.
            self.rewind();
        } else {
            let Some(follow) = &mut self.follow else { return Ok(false) };
            if !follow.wait().await {
                self.follow = None;
            }
        }
        Ok(true)
    }

    fn rewind(&mut self) {
        self.unread.start = 0;
        self.decoder.restart();
    }
}

/// The text of the last `lines` records of a container's log, and of that the last `bytes` at most: the
/// termination message of `FallbackToLogsOnError`.
pub async fn tail(path: &Path, lines: usize, bytes: usize) -> io::Result<String> {
    let tail_lines = Some(lines as u64);
    let options =
        LogOptions { follow: false, previous: false, tail_lines, limit_bytes: None, filter: Filter::ALL };
    let mut reader = Reader::open(path, &options, None).await?;
    let mut last = Vec::new();
    while let Some(text) = reader.next().await? {
        last.extend(text);
        // With room for the start of a character that the limit cuts in two.
        last.drain(..last.len().saturating_sub(bytes.saturating_add(3)));
    }
    let text = String::from_utf8_lossy(&last);
    Ok(text[text.ceil_char_boundary(text.len().saturating_sub(bytes))..].to_owned())
}
