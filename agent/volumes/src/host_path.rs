//! hostPath and its type checks. Upstream: pkg/volume/hostpath.

use std::fs::{self, FileType};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, OpenOptionsExt};
use std::path::{Component, PathBuf};

use skiff_kube::core::HostPathVolumeSource;

use crate::error::{Context, VolumeError};

/// Checks the path, following links, after creating it if its type says so.
pub(crate) fn set_up(source: &HostPathVolumeSource) -> Result<PathBuf, VolumeError> {
    let path = PathBuf::from(&source.path);
    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
        return Err(VolumeError::invalid("hostPath", &source.path, "must be absolute and not contain '..'"));
    }
    let kind = source.type_.as_deref().unwrap_or_default();
    let (expected, is_expected): (_, fn(&FileType) -> bool) = match kind {
        "" => return Ok(path),
        "Directory" | "DirectoryOrCreate" => ("directory", FileType::is_dir),
        "File" | "FileOrCreate" => ("file", FileType::is_file),
        "Socket" => ("socket file", FileType::is_socket),
        "CharDevice" => ("character device", FileType::is_char_device),
        "BlockDevice" => ("block device", FileType::is_block_device),
        _ => return Err(VolumeError::invalid("hostPath type", kind, "is not a known type")),
    };
    if fs::metadata(&path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        let created = match kind {
            "DirectoryOrCreate" => fs::DirBuilder::new().recursive(true).mode(0o755).create(&path),
            "FileOrCreate" => {
                fs::OpenOptions::new().append(true).create(true).mode(0o644).open(&path).map(drop)
            }
            _ => Ok(()),
        };
        created.context("create", &path)?;
    }
    if fs::metadata(&path).is_ok_and(|found| is_expected(&found.file_type())) {
        Ok(path)
    } else {
        Err(VolumeError::HostPathType { path, expected })
    }
}
