//! Why the kubelet cannot run.

use std::io;
use std::path::PathBuf;

use crate::ConfigError;

/// Why the kubelet cannot run, or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum KubeletError {
    /// The settings contradict each other.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A directory or file of the node cannot be used.
    #[error("cannot use {path}: {source}")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// Two kubelets would remove each other's pods.
    #[error(
        "{0} belongs to another kubelet: to replace K3s, run skiff takeover; otherwise stop that kubelet and \
         its pods, and give this one its own folder with --kubelet-arg=root-dir=..."
    )]
    ForeignRoot(PathBuf),
    /// The cgroups of pods cannot be made.
    #[error(transparent)]
    Cgroups(#[from] skiff_cgroups::Error),
    /// The node's capacity cannot be read.
    #[error(transparent)]
    Stats(#[from] skiff_stats::Error),
    /// One of its loops has ended.
    #[error("a task of the kubelet has ended: {0}")]
    Task(String),
}
