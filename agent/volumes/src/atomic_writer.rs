//! Replaces all files of a volume at once. Upstream: pkg/volume/util/atomic_writer.go.
//!
//! ```text
//! ..2026_01_02_15_04_05.123456789/key   the files
//! ..data -> ..2026_01_02_15_04_05.123456789
//! key -> ..data/key
//! ```
//!
//! Programs watch for the rename of `..data`, so it happens only when the content changes. All that needs
//! room on the disk is staged before it, under names that begin with `..`, as no user's file does.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown, symlink};
use std::path::{Path, PathBuf};

use skiff_kube::jiff::Timestamp;

use crate::error::{Context, PathError};
use crate::payload::{File, Payload};
use crate::tree;

const DATA: &str = "..data";
const STAGED_DATA: &str = "..data_tmp";
/// For a tree with more entries, syncing its whole filesystem once is faster.
const MAX_SINGLE_SYNCS: usize = 64;

/// Makes `dir` hold `payload`. After a failure it holds what it held before.
pub(crate) fn write(dir: &Path, payload: &Payload) -> Result<(), PathError> {
    sweep(dir).context("clean up", dir)?;
    let written = stage(dir, payload).and_then(|renames| {
        renames.iter().try_for_each(|(staged, path)| fs::rename(staged, path).context("replace", path))
    });
    let swept = sweep(dir).context("clean up", dir);
    written.and(swept)
}

/// Whether an earlier [`write`] ran to its end.
pub(crate) fn is_complete(dir: &Path) -> bool {
    fs::read_dir(dir.join(DATA))
        .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(|e| dir.join(e.file_name()).exists())))
}

/// Gives the renames that commit the update, in order.
fn stage(dir: &Path, payload: &Payload) -> Result<Vec<(PathBuf, PathBuf)>, PathError> {
    let mut renames = Vec::new();
    let mut link = |target: &Path, staged: &str, name: &str| {
        let (staged, path) = (dir.join(staged), dir.join(name));
        symlink(target, &staged).context("create", &path)?;
        renames.push((staged, path));
        Ok::<_, PathError>(())
    };
    if !holds(&dir.join(DATA), payload).unwrap_or(false) {
        let name = Timestamp::now().strftime("..%Y_%m_%d_%H_%M_%S.%f").to_string();
        write_tree(&dir.join(&name), payload)?;
        link(name.as_ref(), STAGED_DATA, DATA)?;
    }
    for (index, name) in payload.top_names().into_iter().enumerate() {
        // What is there and is no link is a mount point, which the runtime or a subPath created.
        if dir.join(name).symlink_metadata().is_err() {
            link(&Path::new(DATA).join(name), &format!("..link_{index}"), name)?;
        }
    }
    Ok(renames)
}

fn write_tree(root: &Path, payload: &Payload) -> Result<(), PathError> {
    let mode = Permissions::from_mode(if payload.fs_group.is_some() { 0o2755 } else { 0o755 });
    for folder in [root.to_owned()].into_iter().chain(payload.folders().into_iter().map(|f| root.join(f))) {
        fs::create_dir(&folder)
            .and_then(|()| chown(&folder, None, payload.fs_group))
            .and_then(|()| fs::set_permissions(&folder, mode.clone()))
            .context("create", &folder)?;
    }
    for (path, file) in payload.files() {
        let path = root.join(path);
        write_file(&path, file, payload.fs_group).context("write", &path)?;
    }
    sync_tree(root, payload).context("sync", root)
}

/// After a power cut, the tree that `..data` names serves until its sources can be read again.
fn sync_tree(root: &Path, payload: &Payload) -> io::Result<()> {
    let paths: Vec<&str> =
        payload.files().keys().map(String::as_str).chain(payload.folders()).chain([""]).collect();
    if paths.len() > MAX_SINGLE_SYNCS {
        return Ok(rustix::fs::syncfs(fs::File::open(root)?)?);
    }
    paths.iter().try_for_each(|path| fs::File::open(root.join(path))?.sync_all())
}

fn write_file(path: &Path, file: &File, group: Option<u32>) -> io::Result<()> {
    let mut output = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    output.write_all(file.data.bytes())?;
    fchown(&output, file.owner, group)?;
    output.set_permissions(Permissions::from_mode(file.mode))
}

/// Whether the tree at `root` is exactly `payload`.
fn holds(root: &Path, payload: &Payload) -> io::Result<bool> {
    let folders = payload.folders();
    let mut entries = 0;
    for folder in folders.iter().chain(&[""]) {
        entries += fs::read_dir(root.join(folder))?.count();
    }
    if entries != folders.len() + payload.files().len() {
        return Ok(false);
    }
    for (path, file) in payload.files() {
        let path = root.join(path);
        let found = path.symlink_metadata()?;
        let is_same = found.is_file()
            && found.len() == file.data.bytes().len() as u64
            && found.mode() & 0o7777 == file.mode
            && file.owner.is_none_or(|owner| owner == found.uid())
            && payload.fs_group.is_none_or(|group| group == found.gid())
            && fs::read(&path)? == file.data.bytes();
        if !is_same {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Removes what `..data` does not lead to: older trees, staged names, and the links of files that are gone.
fn sweep(dir: &Path) -> io::Result<()> {
    let current = fs::read_link(dir.join(DATA)).unwrap_or_default();
    let names =
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<BTreeSet<_>>>()?;
    for name in names {
        let path = dir.join(&name);
        let is_litter = if name.as_encoded_bytes().starts_with(b"..") {
            name != DATA && name != current.as_os_str()
        } else {
            fs::read_link(&path).is_ok_and(|target| target.starts_with(DATA)) && !path.try_exists()?
        };
        if is_litter {
            tree::remove(&path)?;
        }
    }
    Ok(())
}
