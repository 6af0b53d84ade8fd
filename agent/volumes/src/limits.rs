//! What one pod's volumes may cost the node. Upstream has no such limits: a small pod can name a large key at any
//! number of paths.

use std::sync::atomic::{AtomicUsize, Ordering};

use skiff_kube::core::Pod;
use skiff_kube::pod;

use crate::{VolumeError, nested};

const MAX_VOLUMES: usize = 512;
const MAX_MOUNTS: usize = 4096;
/// Each is a mount on the host.
const MAX_SUB_PATHS: usize = 512;
const MAX_SOURCES: usize = 1024;
const MAX_TOKENS: usize = 64;
const MAX_BYTES: usize = 64 << 20;
const MAX_FILES: usize = 20_000;
/// Up to these a volume is written whatever the pod's others take, so that its tokens stay fresh.
const SMALL: Size = Size { files: 8, bytes: 32 << 10 };

fn within(count: usize, limit: usize, what: &'static str) -> Result<(), VolumeError> {
    if count <= limit { Ok(()) } else { Err(VolumeError::Limit { limit, what }) }
}

/// Checks the limits that follow from the spec alone. No volume of a pod beyond them is set up.
pub fn check_limits(pod: &Pod) -> Result<(), VolumeError> {
    let volumes = pod::spec(pod).volumes.as_deref().unwrap_or_default();
    within(volumes.len(), MAX_VOLUMES, "volumes")?;
    let mounts = || pod::containers(pod).flat_map(|container| container.volume_mounts.iter().flatten());
    within(mounts().count(), MAX_MOUNTS, "volumeMounts")?;
    within(mounts().filter(|mount| nested::has_sub_path(mount)).count(), MAX_SUB_PATHS, "subPaths")?;
    let sources =
        || volumes.iter().filter_map(|volume| volume.projected.as_ref()?.sources.as_ref()).flatten();
    within(sources().count(), MAX_SOURCES, "projected sources")?;
    within(
        sources().filter(|source| source.service_account_token.is_some()).count(),
        MAX_TOKENS,
        "projected tokens",
    )
}

/// What a volume has been charged.
#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    files: usize,
    bytes: usize,
}

/// What the configMap, secret, downwardAPI and projected volumes of a pod take in one pass.
#[derive(Default)]
pub(crate) struct PodSize {
    files: AtomicUsize,
    bytes: AtomicUsize,
}

impl PodSize {
    /// Each directory in the path counts as a file, and so does a file that a later one replaces: they cost work.
    pub(crate) fn charge(&self, volume: &mut Size, files: usize, bytes: usize) -> Result<(), VolumeError> {
        (volume.files, volume.bytes) = (volume.files + files, volume.bytes + bytes);
        let files = self.files.fetch_add(files, Ordering::Relaxed) + files;
        let bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if volume.files <= SMALL.files && volume.bytes <= SMALL.bytes {
            return Ok(());
        }
        within(files, MAX_FILES, "files in configMap, secret, downwardAPI and projected volumes")?;
        within(
            bytes.div_ceil(1 << 20),
            MAX_BYTES >> 20,
            "MiB in configMap, secret, downwardAPI and projected volumes",
        )
    }
}
