//! The files that a volume is to hold. Upstream: `FileProjection` in pkg/volume/util/atomic_writer.go.

use std::collections::{BTreeMap, BTreeSet};

use crate::content::Content;
use crate::{DiskUsage, VolumeError};

const DEFAULT_MODE: i32 = 0o644;
const MAX_PATH: usize = 4096;
const MAX_FILE_NAME: usize = 255;

/// No `Debug`: it may hold secrets.
#[derive(Hash)]
pub(crate) struct File {
    pub(crate) data: Content,
    /// With what fsGroup adds.
    pub(crate) mode: u32,
    pub(crate) owner: Option<u32>,
}

/// Files by their paths, which are clean and stay in the volume.
#[derive(Hash)]
pub(crate) struct Payload {
    files: BTreeMap<String, File>,
    pub(crate) fs_group: Option<u32>,
}

impl Payload {
    pub(crate) fn new(fs_group: Option<u32>) -> Self {
        Self { files: BTreeMap::new(), fs_group }
    }

    /// Adds a file, in place of an earlier one with that path.
    pub(crate) fn insert(
        &mut self,
        path: &str,
        data: Content,
        mode: Option<i32>,
        owner: Option<u32>,
    ) -> Result<(), VolumeError> {
        let path = clean(path)?;
        let below = format!("{path}/");
        let is_folder =
            self.files.range(below.clone()..).next().is_some_and(|(next, _)| next.starts_with(&below));
        if is_folder || ancestors(&path).any(|folder| self.files.contains_key(folder)) {
            return Err(VolumeError::InvalidPath { reason: "must not be both a file and a directory", path });
        }
        let mode = match mode.unwrap_or(DEFAULT_MODE) {
            mode @ 0..=0o777 => mode.unsigned_abs(),
            mode => return Err(VolumeError::invalid("mode", mode, "must be between 0 and 0777 (octal)")),
        };
        let mode = if self.fs_group.is_some() { mode | 0o440 } else { mode };
        self.files.insert(path, File { data, mode, owner });
        Ok(())
    }

    pub(crate) fn files(&self) -> &BTreeMap<String, File> {
        &self.files
    }

    /// The directories that hold the files, each after its parent.
    pub(crate) fn folders(&self) -> BTreeSet<&str> {
        self.files.keys().flat_map(|path| ancestors(path)).collect()
    }

    /// What it takes in a tmpfs.
    pub(crate) fn usage(&self) -> DiskUsage {
        let page = rustix::param::page_size();
        let bytes =
            self.files.values().map(|file| file.data.bytes().len().next_multiple_of(page) as u64).sum();
        DiskUsage { bytes, inodes: (self.files.len() + self.folders().len()) as u64 }
    }

    /// The names at the top of the volume.
    pub(crate) fn top_names(&self) -> BTreeSet<&str> {
        self.files.keys().map(|path| ancestors(path).next().unwrap_or(path)).collect()
    }
}

/// The directories above a path, from the top down.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

fn clean(path: &str) -> Result<String, VolumeError> {
    let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let rules = [
        (path.starts_with('/'), "must be relative path"),
        (parts.is_empty(), "must not be empty"),
        (path.len() > MAX_PATH, "must be less than or equal to 4096 characters"),
        (parts.contains(&".."), "must not contain '..'"),
        (parts.first().is_some_and(|first| first.starts_with("..")), "must not start with '..'"),
        (
            parts.iter().any(|part| part.len() > MAX_FILE_NAME),
            "filenames must be less than or equal to 255 characters",
        ),
        (path.contains('\0'), "must not contain NUL"),
    ];
    match rules.into_iter().find(|(is_broken, _)| *is_broken) {
        Some((_, reason)) => Err(VolumeError::InvalidPath { reason, path: path.to_owned() }),
        None => Ok(parts.join("/")),
    }
}
