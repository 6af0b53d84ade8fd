//! Detects a snapshot directory that has vanished with its share. Snapshots below the bare mount point would be lost
//! with the machine, and hidden by the next mount. K3s has no counterpart.
//!
//! A file off the share records that the directory existed, and on which mount. A share that was never seen mounted
//! is not detected.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::{Error, Result};

/// Format version of the record. One of another version is ignored.
const VERSION: u32 = 1;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    version: u32,
    dir: PathBuf,
    /// `None` if the record itself is below it.
    mount_point: Option<PathBuf>,
}

/// A directory's present state, and its recorded one.
pub(super) struct Share<'a> {
    path: &'a Path,
    recorded: Option<Record>,
    present: Option<Record>,
}

impl<'a> Share<'a> {
    /// Compares `dir` with the record at `path`. Blocks.
    ///
    /// # Errors
    /// [`Error::Refused`] if the directory or its mount is gone.
    pub(super) fn check(dir: &Path, path: &'a Path) -> Result<Self> {
        // First, and below the directory, as that triggers an automount.
        let _ = fs::metadata(dir.join(crate::sidecar::FOLDER));
        let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self::check_in(dir, path, &mount_points(&String::from_utf8_lossy(&table)))
    }

    fn check_in(dir: &Path, path: &'a Path, mounts: &[PathBuf]) -> Result<Self> {
        let recorded = fs::read(path).ok().and_then(|text| serde_json::from_slice::<Record>(&text).ok());
        let recorded = recorded.filter(|record| record.version == VERSION && record.dir == dir);
        let mount_point = recorded.as_ref().and_then(|record| record.mount_point.as_ref());
        if let Some(gone) = mount_point.filter(|point| !mounts.contains(point)) {
            return Err(Error::Refused(format!(
                "the snapshot directory {} is on {}, which is not mounted: mount it, or delete {} to use the \
                 directory as it is now",
                dir.display(),
                gone.display(),
                path.display()
            )));
        }
        let resolved = match fs::canonicalize(dir) {
            Ok(resolved) => Some(resolved),
            Err(_) if recorded.is_none() => None,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::Refused(format!(
                    "the snapshot directory {} no longer exists: mount its share, or create it again",
                    dir.display()
                )));
            }
            Err(error) => return Err(Error::place(dir.display(), error)),
        };
        let present = resolved.map(|resolved| {
            let deepest = mounts.iter().filter(|point| resolved.starts_with(point)).max();
            let mount_point = deepest.filter(|point| !path.starts_with(point)).cloned();
            Record { version: VERSION, dir: dir.to_owned(), mount_point }
        });
        Ok(Self { path, recorded, present })
    }

    /// Records the present state, if it is new. A failure is only logged: a full disk must not stop snapshots.
    pub(super) fn record(&self) {
        let (Some(present), Some(parent)) = (&self.present, self.path.parent()) else { return };
        let write = || -> io::Result<()> {
            let mut file = NamedTempFile::new_in(parent)?;
            file.write_all(&serde_json::to_vec(present)?)?;
            file.as_file().sync_all()?;
            file.persist(self.path)?;
            fs::File::open(parent)?.sync_all()
        };
        if self.present != self.recorded
            && let Err(error) = write()
        {
            tracing::warn!(%error, path = %self.path.display(), "failed to record the mount of the snapshot directory");
        }
    }
}

/// The mount points in a table of proc_pid_mountinfo(5), without those that only wait for an automount.
fn mount_points(table: &str) -> Vec<PathBuf> {
    let points =
        table.lines().filter(|line| !line.contains(" - autofs ")).filter_map(|line| line.split(' ').nth(4));
    let unescape = |point: &str| {
        point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
    };
    points.map(|point| unescape(point).into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_refused_while_its_mount_is_gone() {
        for below in ["my share", "my share/skiff"] {
            let scratch = tempfile::tempdir().unwrap();
            let root = scratch.path().canonicalize().unwrap();
            let (dir, record) = (root.join(below), root.join("record"));
            let check = |kind: &str| {
                let table = format!(
                    "1 0 0:1 / / rw - ext4 a rw\n2 1 0:2 / {}/my\\040share rw - {kind} b rw",
                    root.display()
                );
                Share::check_in(&dir, &record, &mount_points(&table)).map(|share| share.record())
            };
            check("autofs").unwrap();
            fs::create_dir_all(&dir).unwrap();
            check("nfs").unwrap();
            assert!(check("autofs").unwrap_err().to_string().contains("my share, which is not mounted"));
            assert!(Share::check_in(&root, &record, &[]).is_ok(), "another directory was configured");
            check("nfs").unwrap();
            fs::remove_file(&record).unwrap();
            check("autofs").unwrap();
            fs::remove_dir(&dir).unwrap();
            assert!(check("autofs").unwrap_err().to_string().contains("no longer exists"));
        }
    }
}
