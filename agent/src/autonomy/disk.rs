//! The checkpoint's files: one for each entry, named by the SHA-256 of its key, synced and replaced atomically.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use super::MAX_BYTES;
use super::cache::Objects;
use super::key::Key;
use crate::files::{self, Readers};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Saved<'a> {
    version: u32,
    key: Key,
    #[serde(borrow)]
    objects: BTreeMap<String, &'a RawValue>,
}

/// The files that [`write()`] has made, also those that it did not finish.
fn own_files(dir: &Path) -> Vec<PathBuf> {
    let is_own = |entry: &fs::DirEntry| {
        let name = entry.file_name();
        name.to_str()
            .and_then(|name| name.split_once('.'))
            .is_some_and(|(hash, ending)| hash.len() == 64 && ["json", "json.new"].contains(&ending))
    };
    fs::read_dir(dir).into_iter().flatten().flatten().filter(is_own).map(|entry| entry.path()).collect()
}

fn path(dir: &Path, key: &Key) -> io::Result<PathBuf> {
    Ok(dir.join(format!("{:x}.json", Sha256::digest(serde_json::to_vec(key)?))))
}

fn read(dir: &Path, file: &Path) -> io::Result<(Key, Objects)> {
    let json = files::read(file, 2 * MAX_BYTES as u64)?.unwrap_or_default();
    // The parser's message may quote a Secret.
    let invalid =
        || io::Error::new(io::ErrorKind::InvalidData, format!("it is damaged or not of version {VERSION}"));
    let Saved { version, key, objects } = serde_json::from_slice(&json).map_err(|_| invalid())?;
    if version != VERSION || path(dir, &key)? != file {
        return Err(invalid());
    }
    Ok((key, objects.into_iter().map(|(name, json)| (name, json.to_owned().into())).collect()))
}

/// Reads all entries. An invalid file is deleted, since it may hold a Secret that nothing else would delete.
pub(super) fn load(dir: &Path) -> Vec<(Key, Objects)> {
    let load = |file: PathBuf| {
        let skip = |error: io::Error| {
            tracing::warn!(file = %file.display(), %error, "ignoring a file of the node's checkpoint");
            if error.kind() == io::ErrorKind::InvalidData {
                let _ = files::remove(&file);
            }
        };
        read(dir, &file).map_err(skip).ok()
    };
    own_files(dir).into_iter().filter_map(load).collect()
}

/// Replaces or deletes the file of a key.
pub(super) fn write(dir: &Path, key: &Key, objects: Option<&Objects>) -> io::Result<()> {
    if !dir.exists() {
        DirBuilder::new().mode(0o700).create(dir)?;
        File::open(dir.join(".."))?.sync_all()?;
    }
    let Some(objects) = objects else {
        files::remove(&path(dir, key)?)?;
        return File::open(dir)?.sync_all();
    };
    let objects = objects.iter().map(|(name, json)| (name.clone(), &**json)).collect();
    let json = serde_json::to_vec(&Saved { version: VERSION, key: key.clone(), objects })?;
    files::write(&path(dir, key)?, &json, Readers::Owner)
}

pub(super) fn remove_all(dir: &Path) -> io::Result<()> {
    own_files(dir).iter().try_for_each(|file| files::remove(file))?;
    // It stays if it is a link or a mount point, or has other files.
    let _ = fs::remove_dir(dir);
    Ok(())
}
