//! Disk space that is held back for the end of an eviction. On a disk that is quite full the runtime cannot
//! record that a container has ended, so its files, which would make room, could never be removed.

use std::fs::{self, File};

use rustix::fs::{FallocateFlags, fallocate};

use crate::context::Context;
use crate::job::blocking;

/// In the kubelet's root directory.
const FILE: &str = "eviction-reserve";
const BYTES: u64 = 8 << 20;

/// Says whether the space is held.
pub(super) async fn hold(context: &Context) -> bool {
    let file = context.config.root_dir.join(FILE);
    let allocate = move || {
        Ok(fallocate(
            File::options().append(true).create(true).open(file)?,
            FallocateFlags::empty(),
            0,
            BYTES,
        )?)
    };
    blocking(allocate)
        .await
        .inspect_err(|error: &std::io::Error| tracing::debug!(%error, "cannot reserve disk space"))
        .is_ok()
}

pub(super) async fn release(context: &Context) {
    let file = context.config.root_dir.join(FILE);
    let _ = blocking(move || fs::remove_file(file)).await;
}
