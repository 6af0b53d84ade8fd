//! `verify`: reads everything and reports the first corruption.
//!
//! Upstream: etcd's `server/verify`, which checks less.

use serde::Serialize;
use skiff_raft::offline::MemberFiles;
use skiff_raft::types::{LogId, Payload};
use skiff_store::mvcc::{IndexFile, audit};

use super::{Error, Input, ReadOptions, Source, hex};

/// A check that passed.
#[derive(Debug, Clone, Serialize)]
pub struct Check {
    /// The part that was checked.
    pub what: &'static str,
    /// A description of its contents.
    pub found: String,
}

/// The result of [`verify`].
#[derive(Debug)]
pub struct Verification {
    /// The checks that passed, in order.
    pub passed: Vec<Check>,
    /// The error that stopped verification; `None` if everything is intact.
    pub error: Option<Error>,
}

/// Verifies every checksum and the consistency of the data. Changes nothing.
pub fn verify(input: &Input, options: &ReadOptions) -> Verification {
    let mut passed = Vec::new();
    let error = check_all(input, options, &mut |what, found| passed.push(Check { what, found })).err();
    Verification { passed, error }
}

/// Records a check that passed.
type Pass<'a> = &'a mut dyn FnMut(&'static str, String);

fn check_all(input: &Input, options: &ReadOptions, pass: Pass<'_>) -> Result<(), Error> {
    let source = Source::open(input, options)?;
    match &source.files {
        Some(files) => check_files(files, pass).map_err(|error| source.translate(error))?,
        None => pass("snapshot", "checksum matches".to_owned()),
    }
    source.engine.verify().map_err(|error| source.translate(error))?;
    pass("tables", format!("{} bytes", source.size));
    check_store(&source, pass)?;
    let state = source.state()?;
    if source.files.is_some() {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let (on_disk, applied) = (index(state.on_disk), index(state.applied));
        pass("state", format!("applied index {on_disk} on disk, {applied} after replaying the log"));
    }
    Ok(())
}

fn check_files(files: &MemberFiles, pass: Pass<'_>) -> skiff_store::Result<()> {
    let metadata = &files.metadata;
    pass("metadata", format!("member {} of cluster {}", hex(metadata.member_id), hex(metadata.cluster_id)));
    files.vote()?;
    let range = files.log.range();
    for index in range.clone() {
        if let Some(entry) = files.entry(index)?
            && let Payload::Normal(proposal) = &entry.payload
        {
            proposal
                .commands()
                .map_err(|error| skiff_store::Error::Corruption(format!("log entry {index}: {error}")))?;
        }
    }
    let entries = match range.end.checked_sub(1) {
        Some(last) if !range.is_empty() => format!("entries {} to {last}", range.start),
        _ => "no entries".to_owned(),
    };
    pass("log", format!("{} segments, {entries}", files.log.segments()));
    Ok(())
}

fn check_store(source: &Source, pass: Pass<'_>) -> Result<(), Error> {
    let index = source.files.as_ref().map(|files| files.index.as_path());
    let audit = audit(source.engine.as_ref(), index).map_err(|error| {
        // An inconsistency only names a row, so add the directory.
        let error = source.translate(error);
        match &source.files {
            Some(files) => Error::StoreAt(files.state.clone(), error),
            None => Error::Store(error),
        }
    })?;
    pass(
        "store",
        format!(
            "revision {}, compacted at {}; {} keys, {} versions, {} events, {} leases are consistent",
            audit.revision, audit.compact_revision, audit.keys, audit.versions, audit.events, audit.leases
        ),
    );
    let index = match audit.index_file {
        IndexFile::Absent => "not present (created at the next start)",
        IndexFile::Unused => "intact but stale (rebuilt at the next start)",
        IndexFile::Agrees => "consistent with the keys",
    };
    pass("index file", index.to_owned());
    Ok(())
}
