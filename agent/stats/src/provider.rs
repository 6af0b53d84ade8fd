//! Puts the figures of the node and of its pods together, and bounds the work of those who ask at once.
//!
//! Upstream: `pkg/kubelet/stats/provider.go`.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use skiff_cgroups::Cgroups;
use skiff_cri::{Cri, pb};
use skiff_kube::core::Pod;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;

use crate::details::{self, Details};
use crate::filesystem::FsInfo;
use crate::pods::value;
use crate::rates::Rates;
use crate::storage::Storage;
use crate::{
    Error, Machine, NodeResources, PersistentVolumes, RuntimeStats, Summary, SwapUsage, node, pods, procfs,
    runtime, swap,
};

/// How many summaries may be asking the runtime at once; others wait.
const MAX_SUMMARIES: usize = 2;

/// Reads the figures of one node.
pub struct Provider {
    cri: Cri,
    cgroups: Arc<Cgroups>,
    node_name: String,
    root_dir: PathBuf,
    image_dir: OnceLock<PathBuf>,
    rates: Arc<Rates>,
    summaries: Semaphore,
    details: details::Reader,
    /// Locked while directories are walked, which askers of CPU and memory alone never wait for.
    storage: Arc<Mutex<Storage>>,
    persistent_volumes: PersistentVolumes,
}

impl Provider {
    /// `root_dir` holds `pods/UID`, and `pod_logs_dir` holds `NAMESPACE_NAME_UID`.
    pub fn new(
        cri: Cri,
        cgroups: Arc<Cgroups>,
        node_name: String,
        root_dir: PathBuf,
        pod_logs_dir: PathBuf,
    ) -> Provider {
        Provider {
            storage: Arc::new(Mutex::new(Storage::new(&root_dir, pod_logs_dir))),
            cri,
            cgroups,
            node_name,
            root_dir,
            image_dir: OnceLock::new(),
            rates: Arc::default(),
            details: details::Reader::default(),
            summaries: Semaphore::new(MAX_SUMMARIES),
            persistent_volumes: PersistentVolumes::default(),
        }
    }

    /// The volumes that [`Provider::summary`] leaves out, so that eviction never waits for one that hangs.
    pub fn persistent_volumes(&self) -> &PersistentVolumes {
        &self.persistent_volumes
    }

    /// The machine's cores and memory.
    pub async fn machine(&self) -> Result<Machine, Error> {
        spawn_blocking(procfs::machine).await?
    }

    /// The signals of eviction. The runtime is asked only until it has named its image filesystem.
    pub async fn node(&self) -> Result<NodeResources, Error> {
        let image_dir = match self.image_dir.get() {
            Some(dir) => dir.clone(),
            None => self.image_filesystem().await?.0,
        };
        let (cgroups, root_dir) = (self.cgroups.clone(), self.root_dir.clone());
        spawn_blocking(move || node::resources(&cgroups, &root_dir, &image_dir)).await?
    }

    /// The figures of the node, and of those among `pods` that have a ready sandbox.
    pub async fn summary(&self, pods: &[Arc<Pod>], only_cpu_and_memory: bool) -> Result<Summary, Error> {
        let permit = self.summaries.acquire().await;
        let reported = runtime::report(&self.cri, &self.rates, pods, only_cpu_and_memory).await?;
        let (name, cgroups, rates) = (self.node_name.clone(), self.cgroups.clone(), self.rates.clone());
        let (mut summary, reported) = spawn_blocking(move || {
            let pods = reported.iter().map(|pod| pods::stats(pod, &cgroups, &rates)).collect();
            node::stats(&name, &cgroups, &rates).map(|node| (Summary { node, pods }, reported))
        })
        .await??;
        if only_cpu_and_memory {
            return Ok(summary);
        }
        let (image_dir, images) = self.image_filesystem().await?;
        drop(permit);

        // The guard goes with the thread, which runs on when the asker has gone.
        let mut storage = self.storage.clone().lock_owned().await;
        let root_dir = self.root_dir.clone();
        spawn_blocking(move || {
            let (node_fs, image_fs) = (FsInfo::of(&root_dir)?, FsInfo::of(&image_dir)?);
            let images = Some(image_fs.stats(value(&images.used_bytes), value(&images.inodes_used)));
            summary.node.fs = Some(node_fs.total());
            summary.node.runtime = Some(RuntimeStats { container_fs: images.clone(), image_fs: images });
            summary.node.network = node::network().ok();
            summary.node.rlimit = node::rlimit().ok();
            storage.expire();
            for (stats, reported) in summary.pods.iter_mut().zip(&reported) {
                storage.fill(stats, reported, &node_fs, &image_fs);
            }
            Ok(summary)
        })
        .await?
    }

    /// What cAdvisor reports of a summary's subjects beyond that summary.
    pub async fn details(&self, summary: Arc<Summary>) -> Result<Details, Error> {
        let _permit = self.summaries.acquire().await;
        self.details.read(&self.cri, self.cgroups.clone(), summary).await
    }

    /// The swap usage of what a summary lists.
    pub async fn swap_usage(&self, summary: Arc<Summary>) -> SwapUsage {
        let cgroups = self.cgroups.clone();
        spawn_blocking(move || swap::usage(&cgroups, &summary)).await.unwrap_or_default()
    }

    async fn image_filesystem(&self) -> Result<(PathBuf, pb::FilesystemUsage), Error> {
        let usage = runtime::call(self.cri.image_filesystem()).await?.ok_or(Error::NoImageFilesystem)?;
        let dir =
            usage.fs_id.as_ref().map(|id| PathBuf::from(&id.mountpoint)).filter(|dir| dir.is_absolute());
        let dir = dir.ok_or(Error::NoImageFilesystem)?;
        self.image_dir.get_or_init(|| dir.clone());
        Ok((dir, usage))
    }
}
