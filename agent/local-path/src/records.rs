//! What the node has created: one file for each volume, written before its directory and removed after it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::directory::{self, Directory};
use crate::error::{Context, Error, optional};

pub(crate) const VERSION: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum State {
    /// The directory was missing, and may have been created since. No PersistentVolume names it yet.
    Creating,
    Created,
    /// The directory was there before, and is never changed or deleted.
    Existed,
    Deleting,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) version: u32,
    pub(crate) state: State,
    /// As the PersistentVolume names it.
    pub(crate) path: PathBuf,
    /// The same with the symbolic links of its base resolved.
    pub(crate) real_path: PathBuf,
    /// The directories between it and its base that were created for volumes, the deepest first.
    pub(crate) parents: Vec<PathBuf>,
    /// The configured start of `path`. Earlier releases did not record it.
    pub(crate) base: Option<PathBuf>,
    /// The volume is deleted, and both paths are those of its renamed directory. Earlier releases ignore this, and
    /// report an orphan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kept: Option<Kept>,
}

/// Of a deleted volume whose directory is kept. Times are Unix seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    /// As the PersistentVolume named it.
    pub(crate) path: PathBuf,
    pub(crate) since: u64,
    /// Zero once the deletion of its content has begun.
    pub(crate) until: u64,
    /// The cluster that has deleted the volume, once a server has named it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<String>,
}

impl Kept {
    pub(crate) fn is_intact(&self) -> bool {
        self.until != 0
    }
}

impl Record {
    /// The path in the PersistentVolume, also after its deletion.
    pub(crate) fn volume_path(&self) -> &Path {
        self.kept.as_ref().map_or(self.path.as_path(), |kept| kept.path.as_path())
    }

    /// The recorded base, or else what is above the directories that were created.
    fn base(&self) -> Option<&Path> {
        let top = self.parents.last().unwrap_or(&self.real_path);
        let depth = self.real_path.ancestors().position(|path| path == top)? + 1;
        self.base.as_deref().or(self.path.ancestors().nth(depth))
    }

    /// The record as it is if `base` now resolves to `real_base`; `None` if it has another base.
    pub(crate) fn rebased(&self, base: &Path, real_base: &Path) -> Option<Record> {
        let real_path =
            real_base.join(self.path.strip_prefix(base).ok().filter(|_| self.base() == Some(base))?);
        let ancestors = self.real_path.ancestors().zip(real_path.ancestors());
        let parents = ancestors.filter(|(old, _)| self.parents.iter().any(|parent| parent == old));
        let parents = parents.map(|(_, new)| new.to_owned()).collect();
        Some(Record { real_path, parents, ..self.clone() })
    }

    /// The record after a move of its base that has left a symbolic link, unless the directory has stayed behind.
    pub(crate) fn relocated(self) -> Result<Record, Error> {
        let Some(base) = self.base() else { return Ok(self) };
        let exists = |record: &Record| matches!(Directory::open(&record.real_path), Ok(Some(_)));
        let moved = self.rebased(base, &directory::resolve(base)?);
        Ok(moved.filter(|moved| exists(moved) || !exists(&self)).unwrap_or(self))
    }
}

/// The directory of the records.
pub(crate) struct Records(pub(crate) PathBuf);

impl Records {
    fn file(&self, volume: &str) -> PathBuf {
        self.0.join(format!("{volume}.json"))
    }

    pub(crate) fn get(&self, volume: &str) -> Result<Option<Record>, Error> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let path = self.file(volume);
        let Some(json) = optional(fs::read(&path)).context("read", &path)? else { return Ok(None) };
        let record = match serde_json::from_slice(&json) {
            Ok(Versioned { version }) if version > VERSION => {
                return Err(Error::RecordVersion { path, version });
            }
            _ => serde_json::from_slice(&json),
        };
        record.map(Some).map_err(|source| Error::Record { path, source })
    }

    /// The records of all other volumes. A damaged one blocks only its own volume.
    pub(crate) fn others(&self, volume: &str) -> Result<Vec<(String, Record)>, Error> {
        let mut records = Vec::new();
        for entry in optional(fs::read_dir(&self.0)).context("list", &self.0)?.into_iter().flatten() {
            let name = entry.context("list", &self.0)?.file_name();
            let other = name.to_str().and_then(|name| name.strip_suffix(".json"));
            let Some(other) = other.filter(|other| *other != volume) else { continue };
            match self.get(other) {
                Ok(record) => records.extend(record.map(|record| (other.to_owned(), record))),
                Err(error @ Error::Io { .. }) => return Err(error),
                Err(error) => tracing::warn!(%error, "skipping the record of a local-path volume"),
            }
        }
        Ok(records)
    }

    /// Creates their directory, and returns its path without symbolic links.
    pub(crate) fn prepare(&self) -> Result<PathBuf, Error> {
        if !self.0.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0).context("create", &self.0)?;
            sync(&self.0.join("..")).context("create", &self.0)?;
        }
        self.0.canonicalize().context("resolve", &self.0)
    }

    pub(crate) fn put(&self, volume: &str, record: &Record) -> Result<(), Error> {
        let path = self.file(volume);
        let temporary = path.with_extension("tmp");
        let write = || {
            let mut file = File::create(&temporary)?;
            file.write_all(&serde_json::to_vec(record)?)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            sync(&self.0)
        };
        write().context("write", &path)
    }

    pub(crate) fn remove(&self, volume: &str) -> Result<(), Error> {
        let path = self.file(volume);
        optional(fs::remove_file(path.with_extension("tmp"))).context("remove", &path)?;
        match optional(fs::remove_file(&path)).context("remove", &path)? {
            Some(()) => sync(&self.0).context("remove", &path),
            None => Ok(()),
        }
    }
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
