//! Why a claim or volume cannot be served. Each becomes an event.

use std::path::PathBuf;

use skiff_local_path::api::InvalidPath;

use crate::config::ConfigError;
use crate::pattern::PatternError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("ConfigMap kube-system/local-path-config: {0}")]
    Config(#[from] ConfigError),
    #[error("pathPattern: {0}")]
    Pattern(#[from] PatternError),
    #[error("pathPattern: {0}")]
    Path(#[from] InvalidPath),
    #[error(
        "pathPattern: {0:?} must start with {{{{ .PVC.Namespace }}}}/{{{{ .PVC.Name }}}}/, unless the class sets \
         allowUnsafePathPattern"
    )]
    UnsafePattern(PathBuf),
    #[error("pathPattern: {} overlaps the directory of PersistentVolume {volume}", path.display())]
    Overlaps { path: PathBuf, volume: String },
    #[error("StorageClass not found")]
    NoClass,
    #[error("{0} is not supported")]
    Unsupported(&'static str),
    #[error(
        "access mode {0} needs a sharedFileSystemPath; a node's path supports ReadWriteOnce and ReadWriteOncePod"
    )]
    AccessMode(String),
    #[error("volume type {0:?} is neither hostPath nor local")]
    VolumeType(String),
    #[error("no node is selected: the class needs volumeBindingMode WaitForFirstConsumer")]
    NoNodeSelected,
    #[error("no node is Ready")]
    NoNodeReady,
    #[error("config.json has no path for node {0}")]
    NoPath(String),
    #[error("nodePath {path:?} is not among the paths of node {node} in config.json")]
    NodePath { path: String, node: String },
    #[error("node {0} does not exist")]
    NodeGone(String),
    #[error("node {0} is not Ready")]
    NodeNotReady(String),
    #[error("node {0} does not serve local-path volumes: upgrade its agent")]
    NodeTooOld(String),
    #[error("node {0} cannot keep the directory of a deleted volume: upgrade its agent")]
    CannotKeep(String),
    #[error("{setting}: {value:?} is not a duration of zero or more, such as 30m or 72h")]
    KeepDeleted { setting: &'static str, value: String },
    #[error("node {node}: {reason}")]
    Refused { node: String, reason: String },
    /// The node may have done a part of it, or all.
    #[error("node {node}: {reason}")]
    Unfinished { node: String, reason: String },
    #[error("node {node} had the directory at {}, which is not configured for the claim", path.display())]
    OtherPath { node: String, path: PathBuf },
    #[error("too many nodes have not answered: {0}")]
    TooManyPending(String),
    #[error("the PersistentVolume has neither a local path nor a hostPath")]
    NoSource,
    #[error(
        "{} was not created by Skiff, and is not PV_NAMESPACE_CLAIM directly below a path in config.json; \
         deleting the PersistentVolume leaves the directory",
        .0.display()
    )]
    Foreign(PathBuf),
    #[error(
        "{} is kept: ConfigMap kube-system/local-path-config has a custom teardown, which Skiff does not run; \
         deleting the PersistentVolume leaves the directory",
        .0.display()
    )]
    CustomTeardown(PathBuf),
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
}

impl Failure {
    /// Whether another node may succeed.
    pub(crate) fn is_of_node(&self) -> bool {
        use Failure::{NoPath, NodeGone, NodeNotReady, NodePath, NodeTooOld, Refused};
        matches!(
            self,
            NoPath(_) | NodePath { .. } | NodeGone(_) | NodeNotReady(_) | NodeTooOld(_) | Refused { .. }
        )
    }
}
