//! Opening a file, and what it says of itself.

use std::fs::File;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use prost::Message;

use super::revision::Revision;
use super::{BLOCK, CHECKSUM, FORMAT, bucket, entry, io_failed, sha256};
use crate::bbolt::{Database, Value};
use crate::error::{Error, Result};
use crate::native_snapshot;
use crate::pb::mvccpb::KeyValue;

/// Whether the checksum at the end of a file counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checksum {
    /// It must fit.
    Compare,
    /// It may be wrong or missing: for what can still be saved of a damaged file, and
    /// for a member's own `member/snap/db`.
    Ignore,
}

/// A snapshot, open for reading: a whole one, or an increment.
#[derive(Debug)]
pub struct EtcdSnapshot {
    database: Database,
    revision: i64,
    compact_revision: i64,
    since: Option<i64>,
    notes: Bytes,
}

/// What `etcdutl snapshot status` says of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// CRC-32C of everything in it.
    pub hash: u32,
    /// Revision of the newest version it keeps.
    pub revision: i64,
    /// Entries of all its buckets, versions of keys among them.
    pub total_key: u64,
    /// Bytes of the database.
    pub total_size: u64,
}

impl EtcdSnapshot {
    /// Opens a file, and compares its checksum unless that is not to count.
    ///
    /// # Errors
    /// [`Error::Corruption`] where it is damaged, cut off or none of etcd's;
    /// [`Error::Storage`] where the disk fails, or a newer skiff wrote it;
    /// [`Error::Other`] for a native one.
    pub fn open(file: File, checksum: Checksum) -> Result<Self> {
        if native_snapshot::is_native(&file) {
            return Err(Error::Other(
                "this is a native snapshot; convert it to etcd's format with `skiff etcd util snapshot export`"
                    .into(),
            ));
        }
        if checksum == Checksum::Compare {
            compare(&file)?;
        }
        let database = database_len(&file)?.0;
        let database = Database::open(file, database)?;
        let mut snapshot =
            Self { database, revision: 0, compact_revision: -1, since: None, notes: Bytes::new() };
        snapshot.read_own()?;
        snapshot.read_revisions()?;
        Ok(snapshot)
    }

    /// The newest revision of the state.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The revision compacted at; -1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// Of an increment: it holds the changes after this revision.
    pub fn since(&self) -> Option<i64> {
        self.since
    }

    /// What was asked for to stand in it; nothing in a snapshot of an etcd.
    pub fn notes(&self) -> Bytes {
        self.notes.clone()
    }

    /// The storage version ("3.7.0"); `None` in a snapshot of etcd 3.5 or older.
    ///
    /// # Errors
    /// [`Error::Corruption`] where it contradicts itself.
    pub fn storage_version(&self) -> Result<Option<String>> {
        let mut version = None;
        self.each(bucket::META, |key, value| {
            if key == entry::STORAGE_VERSION && !value.is_empty() {
                version = Some(String::from_utf8_lossy(&value).into_owned());
            }
            Ok(())
        })?;
        Ok(version)
    }

    /// Counts and hashes everything.
    ///
    /// # Errors
    /// [`Error::Corruption`] where it contradicts itself.
    pub fn summary(&self) -> Result<Summary> {
        let mut summary = Summary { hash: 0, revision: 0, total_key: 0, total_size: self.database.size() };
        let mut buckets = self.database.buckets()?;
        while let Some(item) = buckets.next()? {
            let Value::Bucket(found) = item.value else {
                return Err(damaged(format_args!(
                    "{:?} is not a bucket",
                    String::from_utf8_lossy(&item.key)
                )));
            };
            summary.hash = crc32c::crc32c_append(summary.hash, &item.key);
            let holds_versions = item.key == bucket::KEY.as_bytes();
            let mut entries = self.database.cursor(&found)?;
            while let Some(item) = entries.next()? {
                summary.hash = crc32c::crc32c_append(summary.hash, &item.key);
                if let Value::Bytes(value) = &item.value {
                    summary.hash = crc32c::crc32c_append(summary.hash, value);
                }
                if holds_versions {
                    summary.revision = revision(&item.key)?.0.main;
                }
                summary.total_key += 1;
            }
        }
        Ok(summary)
    }

    /// Every version of a key, oldest first, and whether it is a deletion. Blocks.
    ///
    /// # Errors
    /// [`Error::Corruption`] where it contradicts itself.
    pub fn key_versions(&self) -> Result<impl Iterator<Item = Result<(KeyValue, bool)>>> {
        let found = self.database.bucket(bucket::KEY.as_bytes())?;
        let mut entries = self.database.cursor(&found.ok_or_else(|| damaged("bucket \"key\" not found"))?)?;
        Ok(std::iter::from_fn(move || entries.next().transpose()).map(|item| -> Result<(KeyValue, bool)> {
            let item = item?;
            let (at, deleted) = revision(&item.key)?;
            let Value::Bytes(value) = item.value else {
                return Err(damaged("bucket \"key\" contains a nested bucket"));
            };
            let kv: KeyValue = decode(value, "a key version")?;
            Ok((KeyValue { mod_revision: at.main, ..kv }, deleted))
        }))
    }

    /// Reads the bucket that etcd does not know.
    fn read_own(&mut self) -> Result<()> {
        let (mut format, mut since, mut notes) = (0, None, Bytes::new());
        self.each(bucket::OWN, |key, value| {
            let number = || value[..].try_into().map_err(|_| damaged("truncated number in skiff's metadata"));
            match &key[..] {
                entry::FORMAT => format = i64::from_be_bytes(number()?),
                entry::SINCE => since = Some(i64::from_be_bytes(number()?)),
                entry::NOTES => notes = value,
                _ => {}
            }
            Ok(())
        })?;
        if format > FORMAT {
            return Err(Error::Storage(format!(
                "the snapshot was written in format {format} by a newer skiff; this binary reads up to {FORMAT}"
            )));
        }
        (self.since, self.notes) = (since, notes);
        Ok(())
    }

    fn read_revisions(&mut self) -> Result<()> {
        let versions = self.database.bucket(bucket::KEY.as_bytes())?;
        let versions = versions.ok_or_else(|| damaged("bucket \"key\" not found: not an etcd database"))?;
        let newest = self.database.last_key(&versions)?;
        let newest = newest.map_or(Ok(0), |key| revision(&key).map(|(at, _)| at.main))?;
        let mut compacted = -1;
        self.each(bucket::META, |key, value| {
            // A compaction that was not finished counts already.
            if key == entry::FINISHED || key == entry::SCHEDULED {
                compacted = revision(&value)?.0.main.max(compacted);
            }
            Ok(())
        })?;
        if self.since.is_some_and(|since| since < compacted) {
            return Err(damaged("some of the changes that it should contain have been compacted"));
        }
        self.compact_revision = compacted;
        // A store begins at 1; where all newer ones were deleted and compacted, the
        // compacted revision is the newest.
        self.revision = newest.max(compacted).max(self.since.unwrap_or(0)).max(1);
        Ok(())
    }

    /// Visits the pairs of a bucket; of none where there is no such bucket.
    pub(super) fn each(&self, name: &str, mut visit: impl FnMut(Bytes, Bytes) -> Result<()>) -> Result<()> {
        let Some(found) = self.database.bucket(name.as_bytes())? else { return Ok(()) };
        let mut entries = self.database.cursor(&found)?;
        while let Some(item) = entries.next()? {
            let Value::Bytes(value) = item.value else {
                return Err(damaged(format_args!("bucket {name:?} contains a nested bucket")));
            };
            visit(item.key, value)?;
        }
        Ok(())
    }
}

/// Bytes of the database in a file, and whether there is a checksum behind it.
fn database_len(file: &File) -> Result<(u64, bool)> {
    let len = file.metadata().map_err(io_failed)?.len();
    let has_checksum = len % BLOCK == CHECKSUM;
    Ok((if has_checksum { len - CHECKSUM } else { len }, has_checksum))
}

/// Compares the checksum of a file.
pub(crate) fn compare(file: &File) -> Result<()> {
    compare_with(file, |len| sha256(file, len))
}

/// As [`compare`]; `sum` gives the SHA-256 of so many bytes from the file's beginning.
pub(crate) fn compare_with(
    file: &File,
    sum: impl FnOnce(u64) -> Result<[u8; CHECKSUM as usize]>,
) -> Result<()> {
    let (database, has_checksum) = database_len(file)?;
    if !has_checksum {
        return Err(Error::Corruption(
            "snapshot missing hash but --skip-hash-check=false: the file is truncated, or was copied from a \
             data directory"
                .to_owned(),
        ));
    }
    let mut expected = [0; CHECKSUM as usize];
    file.read_exact_at(&mut expected, database).map_err(io_failed)?;
    match expected == sum(database)? {
        true => Ok(()),
        false => Err(Error::Corruption("the snapshot's checksum does not match its contents".to_owned())),
    }
}

/// The change that a key of the bucket `key` names, and whether it is a deletion.
pub(super) fn revision(key: &[u8]) -> Result<(Revision, bool)> {
    Revision::decode(key).ok_or_else(|| damaged(format_args!("invalid revision {key:02x?}")))
}

pub(super) fn decode<M: Message + Default>(bytes: Bytes, what: &str) -> Result<M> {
    M::decode(bytes).map_err(|error| damaged(format_args!("{what}: {error}")))
}

pub(super) fn damaged(what: impl std::fmt::Display) -> Error {
    Error::Corruption(format!("etcd snapshot: {what}"))
}
