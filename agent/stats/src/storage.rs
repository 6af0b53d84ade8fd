//! What a pod takes of the disk: writable layers, logs and volumes. Everything here blocks.
//!
//! Upstream: `pkg/kubelet/stats/helper.go` and `pkg/kubelet/server/stats/volume_stat_calculator.go`.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use skiff_kube::core::Volume;
use skiff_kube::pod;

use crate::filesystem::FsInfo;
use crate::pods::{add, value};
use crate::runtime::Reported;
use crate::{FsStats, PodReference, PodStats, VolumeStats};

/// The size of a directory stands for this many times as long as it took to walk it, so that however often
/// it is asked for, a large one takes 1 % of a core.
const REUSE_FACTOR: u32 = 100;
/// But no longer than upstream's `volumeStatsAggPeriod`.
const MAX_REUSE: Duration = Duration::from_secs(60);

/// The directories of pods, and the sizes that still stand.
pub(crate) struct Storage {
    pods_dir: PathBuf,
    pod_logs_dir: PathBuf,
    sizes: HashMap<PathBuf, (Instant, FsStats)>,
}

impl Storage {
    pub(crate) fn new(root_dir: &Path, pod_logs_dir: PathBuf) -> Storage {
        Storage { pods_dir: root_dir.join("pods"), pod_logs_dir, sizes: HashMap::new() }
    }

    /// Forgets the sizes that are too old.
    pub(crate) fn expire(&mut self) {
        let now = Instant::now();
        self.sizes.retain(|_, (until, _)| *until > now);
    }

    /// Adds rootfs, logs, volumes and ephemeral storage to a pod's figures.
    pub(crate) fn fill(
        &mut self,
        stats: &mut PodStats,
        reported: &Reported,
        node_fs: &FsInfo,
        image_fs: &FsInfo,
    ) {
        let PodReference { name, namespace, uid } = &stats.pod_ref;
        let (pod_dir, logs_dir) =
            (self.pods_dir.join(uid), self.pod_logs_dir.join(format!("{namespace}_{name}_{uid}")));
        let mut total = node_fs.stats(Some(0), Some(0));
        let mut count = |part: Option<&FsStats>| {
            total.used_bytes = add(total.used_bytes, part.and_then(|part| part.used_bytes));
            total.inodes_used = add(total.inodes_used, part.and_then(|part| part.inodes_used));
        };

        for (container, (_, reported)) in stats.containers.iter_mut().zip(&reported.containers) {
            let layer = reported.writable_layer.as_ref();
            container.rootfs =
                layer.map(|layer| image_fs.stats(value(&layer.used_bytes), value(&layer.inodes_used)));
            container.logs = self.size(&logs_dir.join(&container.name));
            count(container.rootfs.as_ref());
        }
        // The whole directory, since containers that have ended leave their logs.
        count(self.size(&logs_dir).as_ref());
        let hosts = pod_dir.join("etc-hosts").metadata().ok();
        count(hosts.map(|file| node_fs.stats(Some(file.blocks() * 512), Some(1))).as_ref());

        let declared = pod::spec(&reported.pod).volumes.as_deref().unwrap_or_default();
        for (name, dir) in skiff_volumes::volume_dirs(&pod_dir).unwrap_or_default() {
            let Some(fs) = self.size(&dir) else { continue };
            if declared.iter().any(|volume| volume.name == name && is_ephemeral_storage(volume)) {
                count(Some(&fs));
            }
            stats.volume.push(VolumeStats { fs, name });
        }
        stats.ephemeral_storage = Some(total);
    }

    fn size(&mut self, dir: &Path) -> Option<FsStats> {
        if let Some((_, stats)) = self.sizes.get(dir) {
            return Some(stats.clone());
        }
        let began = Instant::now();
        let usage = match skiff_volumes::disk_usage(dir) {
            Ok(usage) => usage,
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) => {
                tracing::warn!(dir = %dir.display(), %error, "failed to measure disk usage");
                return None;
            }
        };
        let stats = FsInfo::of(dir).ok()?.stats(Some(usage.bytes), Some(usage.inodes));
        let until = Instant::now() + (began.elapsed() * REUSE_FACTOR).min(MAX_REUSE);
        self.sizes.insert(dir.to_owned(), (until, stats.clone()));
        Some(stats)
    }
}

/// Whether a volume lies on the node's disk; the others are in memory.
fn is_ephemeral_storage(volume: &Volume) -> bool {
    let on_disk =
        volume.empty_dir.as_ref().is_some_and(|dir| dir.medium.as_deref().is_none_or(str::is_empty));
    on_disk || volume.config_map.is_some()
}
