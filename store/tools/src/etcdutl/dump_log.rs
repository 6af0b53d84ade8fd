//! `dump log`: writes out the entries of the Raft log.
//!
//! Upstream: etcd's `tools/etcd-dump-logs`.

use std::io::Write;
use std::path::Path;

use prost::Message;
use skiff_raft::offline::{MemberFiles, dumped};

use super::source::lock_stopped_member;
use super::{Error, json};

/// The encoding of dumped log entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Length-delimited `skiff.raft.v1.DumpedEntry` messages.
    Protobuf,
}

/// Which entries to dump, and how.
#[derive(Debug, Clone, Copy)]
pub struct DumpLogOptions {
    /// Index of the first entry.
    pub from: u64,
    /// Index of the last entry; `None` for the end of the log.
    pub to: Option<u64>,
    /// The encoding.
    pub format: LogFormat,
}

/// Writes the Raft log of a stopped member to `out`.
///
/// # Errors
/// The directory is locked, the log is corrupt, or `out` fails ([`Error::Output`]).
pub fn dump_log(dir: &Path, options: &DumpLogOptions, out: &mut dyn Write) -> Result<(), Error> {
    let _lock = lock_stopped_member(dir)?;
    let files = MemberFiles::open(dir)?;
    let stored = files.log.range();
    let end = options.to.map_or(stored.end, |to| to.saturating_add(1).min(stored.end));
    for index in options.from.max(stored.start)..end {
        let Some(entry) = files.entry(index)? else { break };
        let encoded = match options.format {
            LogFormat::Protobuf => dumped(&entry)?.encode_length_delimited_to_vec(),
            LogFormat::Json => format!("{}\n", json::entry(&entry)?).into_bytes(),
        };
        out.write_all(&encoded).map_err(Error::Output)?;
    }
    Ok(())
}
