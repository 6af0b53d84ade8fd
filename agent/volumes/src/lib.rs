//! The volumes of pods: configMap, secret, downwardAPI, projected, emptyDir, hostPath, local, nfs and subPath.
//!
//! Upstream: pkg/volume and pkg/kubelet/volumemanager.

mod atomic_writer;
mod cleanup;
mod content;
mod empty_dir;
mod error;
mod host_path;
mod layout;
mod limits;
mod memory;
mod metrics;
mod mounts;
mod nested;
mod payload;
mod persistent;
mod pod_volumes;
mod projected;
mod spec;
mod sub_path;
mod token;
mod tree;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use skiff_files::blocking;
use skiff_kube::api::authentication::v1::{TokenRequestSpec, TokenRequestStatus};
use skiff_kube::core::{ConfigMap, Secret};
use skiff_kube::{Backoff, Error};
use tokio::time::Instant;

use error::Context;
pub use error::{PathError, SubPathCause, SubPathError, TearDownError, VolumeError, VolumeFailure};
pub use layout::volume_dirs;
pub use limits::check_limits;
pub use metrics::VolumeMetrics;
pub use persistent::{FsGroup, MountOptions, MountWarning, Mounted, Mounter};
pub use pod_volumes::PodVolumes;
pub use spec::mounted as mounted_volumes;
pub use tree::{DiskUsage, disk_usage, remove as remove_tree};

/// The delays before a failed volume or TokenRequest is tried again.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// How long a call to [`Sources`] may take.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The API objects of one pod's namespace and service account.
#[async_trait]
pub trait Sources: Send + Sync {
    /// A ConfigMap, from a cache; `None` if it does not exist.
    async fn config_map(&self, name: &str) -> Result<Option<Arc<ConfigMap>>, Error>;
    /// A Secret, from a cache; `None` if it does not exist.
    async fn secret(&self, name: &str) -> Result<Option<Arc<Secret>>, Error>;
    /// Makes a TokenRequest.
    async fn token(&self, spec: TokenRequestSpec) -> Result<TokenRequestStatus, Error>;
}

/// A volume that containers can mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Volume {
    /// A file or directory of the node.
    Path {
        /// Where it is.
        path: PathBuf,
        /// It has to be mounted read-only, whatever the volumeMount says.
        read_only: bool,
        /// It is in the pod's directory, and may be relabelled for SELinux.
        managed: bool,
    },
    /// An image, which the kubelet pulls and the runtime mounts.
    Image {
        /// Its reference.
        reference: String,
        /// Its pullPolicy.
        pull_policy: Option<String>,
    },
}

/// The outcome of [`PodVolumes::set_up`].
#[derive(Debug, Default)]
pub struct SetUp {
    /// The volumes that are missing or out of date. One that is only out of date is still usable.
    pub failures: Vec<VolumeFailure>,
    /// When to call again though nothing changed: a token is due, or a failure is to be retried.
    pub refresh_at: Option<Instant>,
}

/// Unmounts a pod's subPaths, which keep their volumes busy.
pub async fn unmount_sub_paths(pod_dir: &Path) -> Result<(), TearDownError> {
    in_pod_dir(pod_dir, |pod_dir| {
        let sub_paths = pod_dir.join(layout::SUB_PATHS);
        if !sub_paths.exists() {
            return Ok(());
        }
        mounts::unmount_all(pod_dir, &sub_paths).map_err(TearDownError::Unmount)
    })
    .await
}

/// Unmounts a pod's local and nfs volumes, which may take long: the last unmount of a filesystem writes it back.
pub async fn unmount_persistent(pod_dir: &Path) -> Result<(), TearDownError> {
    in_pod_dir(pod_dir, |pod_dir| {
        let dirs = [layout::LOCAL, layout::NFS].map(|plugin| layout::plugin_dir(pod_dir, plugin));
        let mut dirs = dirs.iter().filter(|dir| dir.exists());
        dirs.try_for_each(|dir| mounts::unmount_all(pod_dir, dir)).map_err(TearDownError::Unmount)
    })
    .await
}

/// Unmounts all below a pod's directory, then removes it. Needs no state, and never deletes through a mount.
///
/// Files in the bare mount point of a persistent volume or a subPath stay: see [`TearDownError::NotEmpty`].
pub async fn tear_down(pod_dir: &Path) -> Result<(), TearDownError> {
    in_pod_dir(pod_dir, |pod_dir| mounts::unmount_all(pod_dir, pod_dir).map_err(TearDownError::Unmount))
        .await?;
    memory::release(pod_dir);
    in_pod_dir(pod_dir, |pod_dir| {
        let kept =
            cleanup::remove_pod_dir(pod_dir).context("remove", pod_dir).map_err(TearDownError::Remove)?;
        if kept.is_empty() { Ok(()) } else { Err(TearDownError::NotEmpty(kept)) }
    })
    .await
}

/// Hands `work` the pod's directory as the mount table spells it.
async fn in_pod_dir(
    pod_dir: &Path,
    work: fn(&Path) -> Result<(), TearDownError>,
) -> Result<(), TearDownError> {
    let pod_dir = pod_dir.to_owned();
    blocking(move || match layout::resolve(&pod_dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        resolved => work(&resolved.context("resolve", &pod_dir).map_err(TearDownError::Remove)?),
    })
    .await
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let timed_out = |_| Err(Error::Transport(format!("no answer within {SOURCE_TIMEOUT:?}")));
    tokio::time::timeout(SOURCE_TIMEOUT, call).await.unwrap_or_else(timed_out)
}
