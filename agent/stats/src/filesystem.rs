//! The size of a filesystem and what is left of it.
//!
//! Upstream: cAdvisor's `fs` package.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use skiff_kube::jiff::Timestamp;
use skiff_kube::meta::Time;

use crate::{Error, Filesystem, FsStats, Level};

/// A filesystem at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FsInfo {
    pub(crate) device: u64,
    pub(crate) levels: Filesystem,
    used_bytes: u64,
    time: Timestamp,
}

impl FsInfo {
    /// The filesystem that holds a path, or will hold it once it is created. Blocks.
    pub(crate) fn of(path: &Path) -> Result<FsInfo, Error> {
        let path = path.ancestors().find(|path| path.exists()).unwrap_or(path);
        let device = path.metadata().map_err(|error| Error::read(path, error))?.dev();
        let fs = rustix::fs::statvfs(path).map_err(|error| Error::read(path, error))?;
        let bytes = |blocks: u64| blocks.saturating_mul(fs.f_frsize);
        Ok(FsInfo {
            device,
            levels: Filesystem {
                bytes: Level { capacity: bytes(fs.f_blocks), available: bytes(fs.f_bavail) },
                inodes: Level { capacity: fs.f_files, available: fs.f_ffree },
            },
            used_bytes: bytes(fs.f_blocks.saturating_sub(fs.f_bfree)),
            time: Timestamp::now(),
        })
    }

    /// With what something uses of it.
    pub(crate) fn stats(&self, used_bytes: Option<u64>, inodes_used: Option<u64>) -> FsStats {
        let Filesystem { bytes, inodes } = self.levels;
        FsStats {
            time: Time(self.time),
            available_bytes: Some(bytes.available),
            capacity_bytes: Some(bytes.capacity),
            used_bytes,
            inodes_free: Some(inodes.available),
            inodes: Some(inodes.capacity),
            inodes_used,
        }
    }

    /// With all that is used of it.
    pub(crate) fn total(&self) -> FsStats {
        let inodes = self.levels.inodes;
        self.stats(Some(self.used_bytes), Some(inodes.capacity.saturating_sub(inodes.available)))
    }
}
