//! Filling an empty engine with a state that is kept elsewhere.

mod rows;
mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use self::writer::{Part, Writer};
use crate::engine::{Cf, Engine};
use crate::error::{Error, Result};
use crate::mvcc::evaluate::{EVENT_DELETE, EVENT_PUT, row_bytes};
use crate::mvcc::pair::StoredPair;
use crate::mvcc::state::{
    COMPACTION_ROW, FORMAT_ROW, ROLE_PREFIX, STATE_ROW, USER_PREFIX, decode, named_row, skip_versions,
};
use crate::mvcc::{FORMAT, Version, check_format, keys};
use crate::pb::skiff::v1::{StoredCompaction, StoredLease, StoredRole, StoredState, StoredUser};

/// Bytes put in order and written at once; as many are made meanwhile.
const PART_BYTES: usize = 32 << 20;

/// Writes a state into an empty engine, part by part, in any order; the engine
/// can be opened once [`Filler::finish`] was called.
pub struct Filler {
    engine: Arc<dyn Engine>,
    writer: Writer,
    part: Part,
    /// Bytes of rows that are no versions.
    other_bytes: usize,
    total_bytes: i64,
    stored: Option<StoredState>,
}

impl Filler {
    /// Begins.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn new(engine: Arc<dyn Engine>) -> Result<Self> {
        check_format(engine.as_ref())?;
        let writer = Writer::start(engine.clone())?;
        Ok(Self { engine, writer, part: Part::new(), other_bytes: 0, total_bytes: 0, stored: None })
    }

    /// Adds a version of a key.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn version(&mut self, version: &Version) -> Result<()> {
        let Version { kv, sub, deleted } = version;
        let pair = if *deleted { Vec::new() } else { kv.encode_to_vec() };
        self.encoded(&kv.key, (kv.mod_revision, *sub), &pair)
    }

    /// As [`Filler::version`], of a change and its pair as a message, which is empty where the
    /// key was deleted.
    pub(crate) fn encoded(&mut self, key: &[u8], (revision, sub): (i64, u32), pair: &[u8]) -> Result<()> {
        self.part.versions.add(|out| {
            let start = out.len();
            keys::put_version_key(out, key, revision, sub);
            let end = out.len();
            out.extend_from_slice(pair);
            self.total_bytes += row_bytes(&out[start..end], pair, key);
            end
        });
        self.part.events.add(|out| {
            out.extend_from_slice(&keys::event_row(revision, sub));
            let end = out.len();
            out.push(if pair.is_empty() { EVENT_DELETE } else { EVENT_PUT });
            out.extend_from_slice(key);
            end
        });
        self.added()
    }

    /// Adds a row of a lease, a user, a role or a member, as
    /// [`Prepared::small_rows`](super::Prepared::small_rows) gave it.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn small_row(&mut self, cf: Cf, key: Bytes, value: Bytes) -> Result<()> {
        // What is no key does not count for the size of the state.
        self.other_bytes += key.len() + value.len();
        self.part.others.put(cf, key, value);
        self.added()
    }

    /// Sets the state's own record.
    ///
    /// # Errors
    /// [`Error::Corruption`] where it cannot be read.
    pub fn state(&mut self, stored: &[u8]) -> Result<()> {
        self.stored = Some(decode(stored, "of the state")?);
        Ok(())
    }

    /// Adds a lease.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn lease(&mut self, lease: &StoredLease) -> Result<()> {
        self.small_row(Cf::Leases, keys::lease_key(lease.id), lease.encode_to_vec().into())
    }

    /// Adds a user.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn user(&mut self, user: &StoredUser) -> Result<()> {
        self.small_row(Cf::Meta, named_row(USER_PREFIX, &user.name), user.encode_to_vec().into())
    }

    /// Adds a role.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn role(&mut self, role: &StoredRole) -> Result<()> {
        self.small_row(Cf::Meta, named_row(ROLE_PREFIX, &role.name), role.encode_to_vec().into())
    }

    /// The leases that pairs hang on and that were not added. Reads all keys.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn missing_leases(&mut self) -> Result<BTreeSet<i64>> {
        self.write()?;
        self.writer.end()?;
        self.writer = Writer::start(self.engine.clone())?;
        let snapshot = self.engine.snapshot();
        let mut missing = BTreeSet::new();
        let mut cursor = snapshot.cursor(Cf::Kv, false);
        cursor.seek(&[])?;
        while cursor.valid() {
            // The first row of a key is its newest.
            let newest = StoredPair::read(cursor.key(), cursor.value())?;
            let lease = newest.map_or(0, |pair| pair.lease);
            if lease != 0
                && !missing.contains(&lease)
                && snapshot.get(Cf::Leases, &keys::lease_key(lease))?.is_none()
            {
                missing.insert(lease);
            }
            skip_versions(cursor.as_mut())?;
        }
        Ok(missing)
    }

    /// Sets the record of a state that no store of ours had before, after
    /// everything else was added.
    pub fn fresh_state(&mut self, stored: StoredState) {
        if stored.auth_enabled {
            // A binary that knows no users must not serve this store to anyone.
            self.part.others.put(Cf::Meta, FORMAT_ROW, FORMAT.to_be_bytes().to_vec());
        }
        self.stored = Some(StoredState { bytes_written: self.total_bytes, ..stored });
    }

    fn added(&mut self) -> Result<()> {
        let bytes = self.part.versions.bytes() + self.part.events.bytes() + self.other_bytes;
        if bytes < PART_BYTES { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> Result<()> {
        self.other_bytes = 0;
        self.part = self.writer.write(std::mem::take(&mut self.part))?;
        Ok(())
    }

    /// Writes the rest.
    ///
    /// # Errors
    /// Faults of the engine; no state was set.
    pub fn finish(mut self) -> Result<()> {
        let stored = self.stored.ok_or_else(|| Error::Other("the state record is missing".into()))?;
        // What the other place has removed already counts as removed here.
        let bytes_removed = stored.bytes_written - self.total_bytes;
        let compaction = StoredCompaction { done_through: 0, bytes_removed };
        self.part.others.put(Cf::Meta, STATE_ROW, stored.encode_to_vec());
        self.part.others.put(Cf::Meta, COMPACTION_ROW, compaction.encode_to_vec());
        self.writer.write(self.part)?;
        self.writer.end()
    }
}
