//! Holds the selected values as they are stored, so that only their keys take memory.

use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use skiff_store::pb::mvccpb::KeyValue;
use tempfile::SpooledTempFile;

use crate::error::{Error, Result};

/// Above this size the values move to an anonymous file.
const MAX_MEMORY_BYTES: usize = 8 << 20;
const MAX_BYTES: u64 = 2 << 30;

/// A version of a key, with its value in a [`Spool`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Version {
    pub(crate) create_revision: i64,
    pub(crate) mod_revision: i64,
    offset: u64,
    len: usize,
}

pub(crate) struct Spool {
    file: SpooledTempFile,
    len: u64,
}

impl Spool {
    pub(crate) fn new(dir: &Path) -> Spool {
        Spool { file: tempfile::spooled_tempfile_in(MAX_MEMORY_BYTES, dir), len: 0 }
    }

    pub(crate) fn push(&mut self, kv: &KeyValue) -> Result<Version> {
        let (offset, len) = (self.len, kv.value.len());
        self.len += len as u64;
        if self.len > MAX_BYTES {
            return Err(Error::TooLarge("2 GiB of versions"));
        }
        self.file.seek(SeekFrom::Start(offset)).map_err(Error::Spool)?;
        self.file.write_all(&kv.value).map_err(Error::Spool)?;
        Ok(Version { create_revision: kv.create_revision, mod_revision: kv.mod_revision, offset, len })
    }

    pub(crate) fn get(&mut self, key: &str, version: Version) -> Result<KeyValue> {
        let mut value = vec![0; version.len];
        self.file.seek(SeekFrom::Start(version.offset)).map_err(Error::Spool)?;
        self.file.read_exact(&mut value).map_err(Error::Spool)?;
        let (key, mod_revision) = (key.to_owned().into(), version.mod_revision);
        Ok(KeyValue { key, value: value.into(), mod_revision, ..KeyValue::default() })
    }
}
