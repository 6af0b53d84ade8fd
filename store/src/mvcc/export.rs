//! Writing the key space out, one version at a time, in key order.

use bytes::Bytes;

use crate::engine::{Cf, Engine};
use crate::error::Result;
use crate::mvcc::range::KeyRange;
use crate::mvcc::view::View;
use crate::mvcc::{Mvcc, keys, state};
use crate::pb::mvccpb::KeyValue;

/// What to write out.
#[derive(Debug, Clone)]
pub struct Export {
    /// These keys.
    pub range: KeyRange,
    /// As of this revision; 0 for the newest.
    pub revision: i64,
    /// Every version kept up to the revision, newest first within a key, the
    /// deletions too; otherwise only what exists at the revision.
    pub history: bool,
}

/// A version of a key.
#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    /// The pair; of a deletion its key and revision alone.
    pub kv: KeyValue,
    /// Which of the changes of its revision made it, from 0.
    pub sub: u32,
    /// The key was deleted here.
    pub deleted: bool,
}

impl Mvcc {
    /// Gives `visit` one version after the other; holds one at a time.
    ///
    /// # Errors
    /// The revision is compacted or in the future; faults of the engine; what
    /// `visit` fails with.
    pub fn export(&self, export: &Export, visit: &mut dyn FnMut(Version) -> Result<()>) -> Result<()> {
        let view = self.shared.view();
        let revision = view.resolve_revision(export.revision)?;
        walk(&view, export, revision, visit)
    }
}

/// Gives `visit` what exists at the newest revision of a state that an engine was
/// [filled](super::Filler) with, in the order of keys. Needs no index, and holds one pair
/// at a time.
///
/// # Errors
/// Faults of the engine; what `visit` fails with.
pub fn each_live(engine: &dyn Engine, visit: &mut dyn FnMut(KeyValue) -> Result<()>) -> Result<()> {
    let snapshot = engine.snapshot();
    let mut cursor = snapshot.cursor(Cf::Kv, false);
    cursor.seek(&[])?;
    let mut key = Bytes::new();
    while cursor.valid() {
        let (encoded, ..) = keys::split_whole(cursor.key())?;
        // The newest version comes first.
        if encoded != key {
            key = Bytes::copy_from_slice(encoded);
            let pair = state::decode_version(cursor.key(), Bytes::copy_from_slice(cursor.value()))?;
            pair.map_or(Ok(()), &mut *visit)?;
        }
        cursor.next()?;
    }
    Ok(())
}

/// A version as it is stored.
pub(super) struct Row<'a> {
    /// As row keys begin.
    encoded_key: &'a [u8],
    pub(super) revision: i64,
    pub(super) sub: u32,
    /// The pair as a message; empty where the key was deleted.
    pub(super) pair: &'a [u8],
}

impl Row<'_> {
    /// A deletion as a pair that has nothing but its key.
    pub(super) fn deletion(&self) -> Result<KeyValue> {
        Ok(KeyValue { key: keys::user_key(self.encoded_key)?, ..Default::default() })
    }
}

/// As [`Mvcc::export`], of a state, and as it is stored.
pub(super) fn rows(
    view: &View,
    export: &Export,
    revision: i64,
    visit: &mut dyn FnMut(Row<'_>) -> Result<()>,
) -> Result<()> {
    let compacted = view.state.stored.compact_revision;
    let mut cursor = view.snapshot.cursor(Cf::Kv, false);
    cursor.seek(&export.range.first_row())?;
    let mut key = Vec::new();
    // What is older than the version found last cannot be read any more.
    let mut settled = false;
    while cursor.valid() {
        let row = cursor.key();
        if !export.range.holds_row(row) {
            break;
        }
        let (encoded_key, at, sub) = keys::split_whole(row)?;
        if encoded_key != key {
            key.clear();
            key.extend_from_slice(encoded_key);
            settled = false;
        }
        if at <= revision && !settled {
            settled = !export.history || at <= compacted;
            let pair = cursor.value();
            if !pair.is_empty() || (export.history && at >= compacted) {
                visit(Row { encoded_key, revision: at, sub, pair })?;
            }
        }
        cursor.next()?;
    }
    Ok(())
}

/// As [`Mvcc::export`], of a state.
fn walk(
    view: &View,
    export: &Export,
    revision: i64,
    visit: &mut dyn FnMut(Version) -> Result<()>,
) -> Result<()> {
    rows(view, export, revision, &mut |row| {
        let pair = Bytes::copy_from_slice(row.pair);
        let (kv, deleted) = match state::decode_version(row.encoded_key, pair)? {
            Some(kv) => (kv, false),
            None => (KeyValue { mod_revision: row.revision, ..row.deletion()? }, true),
        };
        visit(Version { kv, sub: row.sub, deleted })
    })
}
