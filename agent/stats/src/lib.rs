//! What the node, its pods and their containers use: the Summary API.
//!
//! Figures are read when they are asked for; nothing runs in between.
//!
//! Upstream: `pkg/kubelet/stats` and `pkg/kubelet/server/stats`.

mod details;
mod filesystem;
mod node;
mod persistent;
mod pods;
mod procfs;
mod provider;
mod rates;
mod runtime;
mod storage;
mod summary;
mod swap;

use std::io;
use std::path::{Path, PathBuf};

pub use details::{Details, Packets, Sandbox};
pub use node::{Filesystem, Level, Machine, NodeResources};
pub use persistent::{Meter, PersistentVolumes, PodVolumeStats, PvcReference, SummaryWithVolumes, Tracked};
pub use procfs::{memory_capacity, swap};
pub use provider::Provider;
pub use skiff_cgroups::{DeviceIo, Stats as CgroupStats};
pub use summary::*;
pub use swap::SwapUsage;

/// Figures could not be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The runtime refused a call, or could not be reached.
    #[error("failed to get stats from the container runtime: {0}")]
    Runtime(#[from] skiff_cri::Error),
    /// The runtime took too long.
    #[error("failed to get stats from the container runtime: timed out")]
    RuntimeTimeout,
    /// The runtime names no filesystem for its images.
    #[error("the container runtime reports no image filesystem")]
    NoImageFilesystem,
    /// The root cgroup could not be read.
    #[error("failed to get root cgroup stats: {0}")]
    Cgroup(#[from] skiff_cgroups::Error),
    /// A file or a filesystem could not be read.
    #[error("failed to read {}: {source}", path.display())]
    Read {
        /// What was read.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// The thread that read the figures was cancelled or panicked.
    #[error("failed to read stats: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl Error {
    fn read(path: impl AsRef<Path>, source: impl Into<io::Error>) -> Error {
        Error::Read { path: path.as_ref().to_owned(), source: source.into() }
    }
}
