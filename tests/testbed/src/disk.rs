//! What is left of a host after a power cut.

use std::fs;
use std::path::Path;
use std::process::Command;

use skiff_test_support::hosts::done;
use tempfile::TempDir;

use crate::{Host, eventually, expect_eq};

/// The blocks that had reached a host's disk, without its page cache; and its `/etc/skiff`.
#[derive(Debug)]
pub struct SavedDisk(TempDir);

impl SavedDisk {
    /// Copies the image below the mounted filesystem of a host whose processes have ended.
    pub(crate) fn of(host: &Host) -> SavedDisk {
        let base = host.dir().parent().expect("a parent directory");
        let saved = tempfile::Builder::new().prefix("skiff-disk-").tempdir_in(base).expect("a directory");
        let image = host.dir().join("disk.img");
        let modified =
            || fs::metadata(&image).and_then(|file| file.modified()).expect("a host with a disk of its own");
        // A copy that overlaps the kernel's writeback would be a state that the disk never had.
        eventually("the disk is copied between two writes", || {
            let before = modified();
            let mut copy = Command::new("cp");
            copy.args(["-a", "--sparse=always"]).arg(&image).arg(host.dir().join("etc-skiff"));
            done(copy.arg(saved.path())).expect("a copy of the disk");
            expect_eq(modified(), before)
        });
        SavedDisk(saved)
    }

    pub(crate) fn move_to(self, dir: &Path) {
        for name in ["disk.img", "etc-skiff"] {
            fs::rename(self.0.path().join(name), dir.join(name)).expect("the saved disk");
        }
    }
}
