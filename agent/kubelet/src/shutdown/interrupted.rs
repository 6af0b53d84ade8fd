//! The containers that a shutdown has stopped. One that answers SIGTERM with exit code 0 has not finished its work,
//! and must not count as succeeded after the reboot.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use skiff_cri::{Cri, pb};

use crate::job::blocking;
use crate::names::is_uid;

/// In the kubelet's root directory: an empty file for each, named by its id.
const DIR: &str = "interrupted-containers.v1";

/// Their ids. It blocks.
pub(crate) fn load(root_dir: &Path) -> HashSet<String> {
    let entries = fs::read_dir(root_dir.join(DIR)).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Adds the running containers, and forgets those that the runtime no longer has.
pub(super) async fn record(root_dir: &Path, cri: &Cri) {
    let root_dir = root_dir.to_owned();
    let saved = match cri.containers(None).await {
        Ok(containers) => blocking(move || save(&root_dir, &containers)).await,
        Err(error) => Err(io::Error::other(error)),
    };
    if let Err(error) = saved {
        tracing::warn!(%error, "failed to record which containers the shutdown interrupts");
    }
}

fn save(root_dir: &Path, containers: &[pb::Container]) -> io::Result<()> {
    let (dir, mut gone) = (root_dir.join(DIR), load(root_dir));
    fs::create_dir_all(&dir)?;
    for container in containers {
        gone.remove(&container.id);
        if container.state() == pb::ContainerState::ContainerRunning && is_uid(&container.id) {
            File::create(dir.join(&container.id))?;
        }
    }
    gone.iter().try_for_each(|id| fs::remove_file(dir.join(id)))?;
    File::open(dir)?.sync_all()
}
