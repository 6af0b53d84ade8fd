//! A note of which disk holds the cluster, for a data directory that is not on the root file system. Without it, a boot
//! without that disk looks like a first start. A directory that was deleted on its disk is a first start, as in K3s.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skiff_cgroups::mountinfo;

use super::{ClusterIdentity, decode};
use crate::files;
use crate::layout::Layout;

const FILE: &str = "data-disk.json";
const VERSION: u32 = 1;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DiskNote {
    version: u32,
    server_dir: PathBuf,
    pub(super) identity: ClusterIdentity,
    pub(super) mount: PathBuf,
    fsid: u64,
}

impl DiskNote {
    fn current(layout: &Layout, identity: ClusterIdentity) -> Option<DiskNote> {
        let dir = layout.server().canonicalize().ok()?;
        let mounts = mountinfo::read().ok()?.into_iter().map(|mount| mount.mount_point);
        let mount = mounts.filter(|point| dir.starts_with(point)).max()?;
        let fsid = rustix::fs::statvfs(&dir).ok()?.f_fsid;
        Some(DiskNote { version: VERSION, server_dir: layout.server().to_owned(), identity, mount, fsid })
    }

    fn read(dir: &Path, layout: &Layout) -> Option<DiskNote> {
        let note: DiskNote = decode(&files::read(&dir.join(FILE)).ok()??, VERSION).ok()?;
        (note.server_dir == layout.server()).then_some(note)
    }

    /// The note in `dir`, if the data directory is no longer on its disk.
    pub(super) fn of_missing_disk(dir: &Path, layout: &Layout) -> Option<DiskNote> {
        let note = DiskNote::read(dir, layout)?;
        (DiskNote::current(layout, note.identity.clone())? != note).then_some(note)
    }

    /// Updates the note in `dir`. A host without the parent of `dir` has no installation, and gets none.
    pub(super) fn write(dir: &Path, layout: &Layout, identity: ClusterIdentity) -> Result<(), String> {
        let Some(note) = DiskNote::current(layout, identity) else { return Ok(()) };
        let is_needed = match DiskNote::read(dir, layout) {
            Some(before) => before != note,
            None => note.mount != Path::new("/") && dir.parent().is_some_and(Path::exists),
        };
        if !is_needed {
            return Ok(());
        }
        files::write(&dir.join(FILE), &serde_json::to_vec_pretty(&note).map_err(|error| error.to_string())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_data_directory_on_another_disk_than_before_misses_it() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        files::make_dir(layout.server()).unwrap();
        let now = || DiskNote::current(&layout, ClusterIdentity { id: "a".to_owned(), epoch: 1 }).unwrap();
        for (before, is_missing) in [
            (now(), false),
            (DiskNote { mount: dir.path().to_owned(), ..now() }, true),
            (DiskNote { fsid: !now().fsid, ..now() }, true),
            (DiskNote { fsid: !now().fsid, server_dir: "/other".into(), ..now() }, false),
        ] {
            files::write(&dir.path().join(FILE), &serde_json::to_vec(&before).unwrap()).unwrap();
            assert_eq!(DiskNote::of_missing_disk(dir.path(), &layout).is_some(), is_missing, "{before:?}");
        }
    }
}
