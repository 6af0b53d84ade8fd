//! Looking a whole store over: does everything that is written down agree?
//!
//! The engine's checksums tell that rows are what was written; this tells that
//! what was written makes sense: versions of a key follow each other, every
//! revision above the compacted one has its changes and each change its
//! version, leases of keys exist, and the index file gives the same index as
//! the rows. Nothing is changed.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::path::Path;

use foldhash::quality::FixedState;

use crate::aside::{aside, on_all_cores};
use crate::engine::{Cf, Engine, Snapshot};
use crate::error::{Error, Result};
use crate::index::{Builder, Tree};
use crate::mvcc::compaction::Compaction;
use crate::mvcc::evaluate::{EVENT_DELETE, EVENT_PUT};
use crate::mvcc::index_file::{self, Examined};
use crate::mvcc::pair::StoredPair;
use crate::mvcc::state::{self, Key, Meta, State};
use crate::mvcc::view::event_user_key;
use crate::mvcc::{keys, stored_format};
use crate::pb::skiff::v1::StoredState;

/// Bytes of versions that one thread looks over at a time.
const PIECE_BYTES: u64 = 8 << 20;

/// What a look at the index file found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexFile {
    /// There is none.
    Absent,
    /// It is whole, but too old for this state, or of another one.
    Unused,
    /// It gives the same index as the rows.
    Agrees,
}

/// What an audit looked at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Audit {
    /// Newest revision.
    pub revision: i64,
    /// Revision compacted at; -1 before the first compaction.
    pub compact_revision: i64,
    /// Keys there are.
    pub keys: usize,
    /// Versions kept, tombstones too.
    pub versions: usize,
    /// Changes kept.
    pub events: usize,
    /// Leases.
    pub leases: usize,
    /// The index file.
    pub index_file: IndexFile,
}

/// Reads everything in `engine` and checks it; the first contradiction is the
/// error. An empty engine passes.
///
/// # Errors
/// [`Error::Corruption`] naming the row or file; [`Error::Storage`] where a
/// newer version wrote it, or the disk fails.
pub fn audit(engine: &dyn Engine, index_file: Option<&Path>) -> Result<Audit> {
    audit_in_pieces(engine, index_file, &engine.cuts(Cf::Kv, PIECE_BYTES)?)
}

/// As [`audit`]; the versions between two of the `kv` rows in `cuts` are looked over at the same time as others.
pub(super) fn audit_in_pieces(
    engine: &dyn Engine,
    index_file: Option<&Path>,
    cuts: &[Vec<u8>],
) -> Result<Audit> {
    let snapshot = engine.snapshot();
    let snapshot = snapshot.as_ref();
    let empty = stored_format(engine)?.is_none();
    let compaction = Compaction::load(snapshot)?.stored;
    let stored = &State::stored(snapshot)?;
    if stored.revision < 1 || stored.compact_revision > stored.revision {
        return Err(damaged(format!(
            "row meta/state: revision {}, compacted at {}",
            stored.revision, stored.compact_revision
        )));
    }
    let (events, versions) = aside(
        "skiff-audit",
        || events(snapshot, stored),
        || versions(snapshot, stored, cuts, index_file.is_some()),
    )?;
    let ((versions, index), events) = (versions?, events?);
    let state = State::with_index(snapshot, stored.clone(), index)?;
    if versions.changes != events.changes {
        every_change_has_its_version(snapshot, stored)?;
    }
    if versions.above_compaction != events.above_compaction {
        return Err(damaged(format!(
            "column family kv has {} versions above revision {}, column family ev {} changes",
            versions.above_compaction, stored.compact_revision, events.above_compaction
        )));
    }
    if empty && versions.all > 0 {
        return Err(damaged("row meta/format is missing".into()));
    }
    let index_file = match index_file {
        None => IndexFile::Absent,
        Some(path) => match index_file::examine(path, snapshot, stored, &compaction)? {
            Examined::Absent => IndexFile::Absent,
            Examined::Unused => IndexFile::Unused,
            Examined::Read(index) if index.iter().eq(state.index.iter()) => IndexFile::Agrees,
            Examined::Read(_) => {
                return Err(damaged(format!(
                    "{}: the index file does not match the keys; delete it and it will be rebuilt",
                    path.display()
                )));
            }
        },
    };
    Ok(Audit {
        revision: stored.revision,
        compact_revision: stored.compact_revision,
        keys: versions.live,
        versions: versions.all,
        events: events.all,
        leases: state.leases.len(),
        index_file,
    })
}

/// Rows of a column family.
#[derive(Default)]
struct Counted {
    all: usize,
    /// Of versions: those that are a key's newest, and no tombstone.
    live: usize,
    above_compaction: usize,
    /// What the changes above the compacted revision hash to, in whatever order
    /// they were added: a look into the other family for each row would cost
    /// more than all the rest.
    changes: u64,
}

impl Counted {
    fn join(&mut self, other: &Counted) {
        self.all += other.all;
        self.live += other.live;
        self.above_compaction += other.above_compaction;
        self.changes = self.changes.wrapping_add(other.changes);
    }

    fn add(&mut self, key: &[u8], (revision, sub): (i64, u32), deletes: bool, stored: &StoredState) {
        self.all += 1;
        if revision > stored.compact_revision {
            self.above_compaction += 1;
            let hash = FixedState::default().hash_one((revision, sub, deletes, key));
            self.changes = self.changes.wrapping_add(hash);
        }
    }
}

/// Checks the `kv` rows, newest to oldest within a key; gives their index, too: the whole one, or that of the keys
/// with a lease.
fn versions(
    snapshot: &dyn Snapshot,
    stored: &StoredState,
    cuts: &[Vec<u8>],
    whole: bool,
) -> Result<(Counted, Tree<Key, Meta>)> {
    // Before the newest version of a key: all of its versions are in one piece.
    let cuts: BTreeSet<&[u8]> = cuts.iter().filter_map(|row| Some(keys::split(row).ok()?.0)).collect();
    let ends = cuts.iter().copied().map(Some).chain([None]);
    let pieces: Vec<_> = [&[][..]].into_iter().chain(cuts.iter().copied()).zip(ends).collect();
    let pieces = on_all_cores("skiff-audit", &pieces, |rows| versions_in(snapshot, stored, *rows, whole))?;
    let (mut all, mut index) = (Counted::default(), Builder::new());
    for (counted, live) in pieces {
        all.join(&counted);
        live.into_iter().try_for_each(|(key, meta)| index.push(key, meta)).map_err(state::out_of_order)?;
    }
    Ok((all, index.finish()))
}

/// As [`versions`], of the rows from one on and before another.
fn versions_in(
    snapshot: &dyn Snapshot,
    stored: &StoredState,
    (from, before): (&[u8], Option<&[u8]>),
    whole: bool,
) -> Result<(Counted, Vec<(Key, Meta)>)> {
    let (mut counted, mut live) = (Counted::default(), Vec::new());
    let mut cursor = snapshot.cursor(Cf::Kv, false);
    cursor.seek(from)?;
    // The key of the row before, and what it held: `None` for a tombstone.
    let (mut last, mut newer) = (Vec::new(), None);
    let mut escaped = Vec::new();
    while cursor.valid() {
        let row = cursor.key();
        if before.is_some_and(|before| row >= before) {
            break;
        }
        let (encoded, revision, sub) = keys::split_whole(row)?;
        let place = || format!("row kv/{row:02x?}");
        if revision < 1 || revision > stored.revision {
            return Err(damaged(format!("{}: revision {revision} of {}", place(), stored.revision)));
        }
        let pair = StoredPair::read(row, cursor.value())?;
        let newest = last != encoded;
        match &pair {
            Some(pair) => {
                escaped.clear();
                keys::put_escaped(&mut escaped, pair.key);
                check_version(pair, escaped == encoded, revision)
                    .map_err(|what| damaged(format!("{}: {what}", place())))?;
                counted.add(pair.key, (revision, sub), false, stored);
                counted.live += usize::from(newest);
                if newest && (whole || pair.lease != 0) {
                    let meta = pair.meta(sub, cursor.value().len());
                    live.push((Key::from(pair.key), meta));
                }
            }
            None => counted.add(&keys::user_key(encoded)?, (revision, sub), true, stored),
        }
        let at = pair.map(|pair| (pair.version, pair.create_revision));
        if !newest && !follows(at, newer) {
            return Err(damaged(format!("{}: the next version of the key is not consecutive", place())));
        }
        if newest {
            last.clear();
            last.extend_from_slice(encoded);
        }
        newer = at;
        cursor.next()?;
    }
    Ok((counted, live))
}

/// Checks a version against the row that holds it.
fn check_version(pair: &StoredPair<'_>, its_key: bool, revision: i64) -> Result<(), String> {
    if !its_key {
        return Err(format!("contains key {:?}", String::from_utf8_lossy(pair.key)));
    }
    if pair.mod_revision != revision {
        return Err(format!("contains a change with mod revision {}", pair.mod_revision));
    }
    if pair.version < 1 || pair.create_revision < 1 || pair.create_revision > pair.mod_revision {
        return Err(format!("version {}, created at revision {}", pair.version, pair.create_revision));
    }
    Ok(())
}

/// True where `newer` can be the version after `older`: of each its number and the revision that it was created at.
fn follows(older: Option<(i64, i64)>, newer: Option<(i64, i64)>) -> bool {
    match (older, newer) {
        (Some(older), Some(newer)) => newer == (older.0 + 1, older.1),
        (None, Some(newer)) => newer.0 == 1,
        (Some(_), None) => true,
        (None, None) => false,
    }
}

/// Checks the `ev` rows.
fn events(snapshot: &dyn Snapshot, stored: &StoredState) -> Result<Counted> {
    let mut counted = Counted::default();
    let mut cursor = snapshot.cursor(Cf::Events, false);
    cursor.seek(&[])?;
    // A new store stands at revision 1, which has no changes.
    let kept_from = stored.compact_revision.max(1);
    let (mut last, mut next_sub) = (kept_from, 0);
    while cursor.valid() {
        let (revision, sub) = keys::event_place(cursor.key())?;
        let kind = cursor.value().first().copied();
        let key = event_user_key(cursor.as_ref())?;
        let damaged = |what: &str| {
            let key = String::from_utf8_lossy(key);
            Err(damaged(format!("column family ev, revision {revision}.{sub}, key {key:?}: {what}")))
        };
        if !matches!(kind, Some(EVENT_PUT | EVENT_DELETE)) {
            return damaged("neither a put nor a delete");
        }
        if revision > stored.revision {
            return damaged("the store's revision is lower");
        }
        if revision > kept_from {
            let expected = if revision == last { (last, next_sub) } else { (last + 1, 0) };
            let skips = stored.sparse && sub == 0 && revision > last;
            if (revision, sub) != expected && !skips {
                return damaged(&format!("changes starting at {}.{} are missing", expected.0, expected.1));
            }
            (last, next_sub) = (revision, sub + 1);
        }
        counted.add(key, (revision, sub), kind == Some(EVENT_DELETE), stored);
        cursor.next()?;
    }
    if last != stored.revision && !stored.sparse {
        return Err(damaged(format!(
            "column family ev ends with revision {last}, the store's revision is {}",
            stored.revision
        )));
    }
    Ok(counted)
}

/// Names the first change above the compacted revision that has no version, or
/// another one; where each has its own, a version has no change.
fn every_change_has_its_version(snapshot: &dyn Snapshot, stored: &StoredState) -> Result<()> {
    let mut cursor = snapshot.cursor(Cf::Events, false);
    cursor.seek(&keys::event_key(stored.compact_revision.max(0) + 1, 0))?;
    while cursor.valid() {
        let (revision, sub) = keys::event_place(cursor.key())?;
        let deletes = cursor.value().first() == Some(&EVENT_DELETE);
        let key = event_user_key(cursor.as_ref())?;
        let what = match snapshot.get(Cf::Kv, &keys::version_key(key, revision, sub))? {
            Some(version) if version.is_empty() == deletes => None,
            Some(_) => Some("its version in column family kv has a different event type"),
            None => Some("its version is not in column family kv"),
        };
        if let Some(what) = what {
            let key = String::from_utf8_lossy(key);
            return Err(damaged(format!("column family ev, revision {revision}.{sub}, key {key:?}: {what}")));
        }
        cursor.next()?;
    }
    Err(damaged("column family kv has versions whose changes are missing in column family ev".into()))
}

fn damaged(what: String) -> Error {
    Error::Corruption(what)
}
