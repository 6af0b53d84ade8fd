//! What the provisioner and a node say to each other: a POST of a [`Request`], answered with a [`Response`].
//! Every request may be repeated.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The first segment of the kubelet's route.
pub const ROUTE: &str = "localPath";
/// The `provisioner` of local-path's StorageClasses.
pub const PROVISIONER: &str = "rancher.io/local-path";
/// The annotation of a PersistentVolume that names the node with its directory.
pub const VOLUME_NODE: &str = "local.path.provisioner/selected-node";
/// The longest name of a directory, in bytes.
pub const MAX_NAME: usize = 255;
/// The longest base, and the longest path below it, in bytes.
const MAX_PATH: usize = 1024;

/// An operation on the directory of one PersistentVolume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The name of the PersistentVolume.
    pub volume: String,
    /// What to do.
    pub operation: Operation,
}

/// What a node can do.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Operation {
    /// Creates the directory, unless the volume has one already.
    Create {
        /// A path from `config.json`.
        base: PathBuf,
        /// The directory, relative to it.
        directory: PathBuf,
        /// Ignored. Nodes of earlier releases refuse a size beyond that of the filesystem, so servers send 0.
        bytes: u64,
    },
    /// Undoes a `Create` whose PersistentVolume was never created. It removes only an empty directory.
    Abort,
    /// Does nothing. Servers of earlier releases send it before they expand a volume.
    Expand {
        /// The path in the PersistentVolume.
        path: PathBuf,
        /// The new size.
        bytes: u64,
    },
    /// Deletes the directory with its content, if it was created for this volume.
    Delete {
        /// The path in the PersistentVolume.
        path: PathBuf,
        /// The volume is from rancher/local-path-provisioner, so there is no record: the volume's name at the
        /// start of the directory's name stands for it.
        adopt: bool,
    },
    /// Lists the volumes that the node has a record of. The request names no volume.
    List,
    /// Checks for a directory that has no record. The request names no volume.
    Exists {
        /// The path in a PersistentVolume.
        path: PathBuf,
    },
    /// As `Delete`, but the content is kept for a time. It is no field of `Delete`, which nodes of earlier releases
    /// would ignore.
    Keep {
        /// The path in the PersistentVolume.
        path: PathBuf,
        /// As in `Delete`.
        adopt: bool,
        /// For how long.
        seconds: u64,
    },
    /// Undoes a `Keep`. It is answered with `Exists`: whether the volume has its directory now.
    Undelete {
        /// The path in the PersistentVolume.
        path: PathBuf,
        /// Changes nothing, and answers `Recoverable` if there is something to undo.
        dry_run: bool,
    },
    /// Lists the kept directories. Those without a cluster become this one's. The request names no volume.
    ListKept {
        /// The UID of the Namespace kube-system.
        cluster: String,
    },
    /// Allows the node to delete kept directories that are due. The request names no volume.
    ConfirmDeleted {
        /// Those that the cluster does not have.
        volumes: Vec<String>,
        /// The time of the `ListedKept` after which that was checked.
        at: u64,
    },
}

/// The kept directory of a deleted volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeptEntry {
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The path in the PersistentVolume.
    pub path: PathBuf,
    /// Where the data is now.
    pub directory: PathBuf,
    /// Whether its time is up.
    pub expired: bool,
    /// Whether another cluster has deleted the volume.
    pub foreign: bool,
}

/// A volume that a node has a record of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// The name of the PersistentVolume.
    pub volume: String,
    /// Its directory.
    pub path: PathBuf,
    /// Whether that exists.
    pub exists: bool,
    /// Whether the node created it.
    pub created: bool,
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Response {
    /// The volume has a directory.
    Created {
        /// Its path. After a repeated request it is that of the first.
        path: PathBuf,
        /// It was there before, and will not be deleted.
        existed: bool,
    },
    /// Any other operation succeeded.
    Done,
    /// The directory stays for this reason, and the node has forgotten the volume.
    Kept(String),
    /// The node cannot hold the volume for this reason, and has nothing of it.
    Refused(String),
    /// The operation failed for this reason, and must be repeated.
    Failed(String),
    /// The result of `List`.
    Listed(Vec<Entry>),
    /// The result of `Exists` and `Undelete`.
    Exists(bool),
    /// The directory is kept, and `Undelete` would bring it back.
    Recoverable,
    /// The result of `ListKept`.
    ListedKept {
        /// The directories.
        entries: Vec<KeptEntry>,
        /// The node's Unix time in seconds.
        at: u64,
    },
}

/// Why a path cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPath {
    /// A base that is relative, the root, or has `..`.
    #[error("path {0:?} must be absolute, without \"..\", and not \"/\"")]
    Base(PathBuf),
    /// A directory that is absolute, empty, or has `..`.
    #[error("path {0:?} does not stay below its base: it must be relative, not empty, and without \"..\"")]
    Escapes(PathBuf),
    /// A path beyond the limits.
    #[error("a path may have at most {MAX_PATH} bytes, {MAX_NAME} in each name, and no control characters")]
    Limits,
}

fn check_limits(path: &Path) -> Result<(), InvalidPath> {
    let bytes = path.as_os_str().as_encoded_bytes();
    let is_valid = bytes.len() <= MAX_PATH
        && !bytes.iter().any(u8::is_ascii_control)
        && path.iter().all(|name| name.len() <= MAX_NAME);
    if is_valid { Ok(()) } else { Err(InvalidPath::Limits) }
}

/// A base without redundant slashes and dots.
pub fn clean_base(path: &Path) -> Result<PathBuf, InvalidPath> {
    check_limits(path)?;
    let clean: PathBuf = path.components().collect();
    let is_valid = clean.is_absolute()
        && clean.parent().is_some()
        && clean.components().all(|part| part != Component::ParentDir);
    if is_valid { Ok(clean) } else { Err(InvalidPath::Base(path.to_owned())) }
}

/// A directory below a base, without redundant slashes and dots.
pub fn clean_directory(path: &Path) -> Result<PathBuf, InvalidPath> {
    check_limits(path)?;
    let clean: PathBuf = path.components().filter(|part| *part != Component::CurDir).collect();
    let is_valid =
        clean.file_name().is_some() && clean.components().all(|part| matches!(part, Component::Normal(_)));
    if is_valid { Ok(clean) } else { Err(InvalidPath::Escapes(path.to_owned())) }
}
