//! Why a volume, a subPath or a tear-down failed. The messages are upstream's where it has one.

use std::io;
use std::path::{Path, PathBuf};

use skiff_kube::downward::DownwardError;

/// A volume that could not be set up or updated. Displays as the message of a FailedMount event.
#[derive(Debug, thiserror::Error)]
#[error("MountVolume.SetUp failed for volume {volume:?} : {error}")]
#[non_exhaustive]
pub struct VolumeFailure {
    /// The volume's name.
    pub volume: String,
    /// The cause.
    pub error: VolumeError,
}

/// The cause of a [`VolumeFailure`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VolumeError {
    /// A ConfigMap or Secret that is not optional does not exist.
    #[error("{kind} {name:?} not found")]
    NotFound {
        /// `configmap` or `secret`.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// An item names a key that the ConfigMap lacks.
    #[error("configmap references non-existent config key: {0}")]
    MissingConfigKey(String),
    /// An item names a key that the Secret lacks.
    #[error("references non-existent secret key: {0}")]
    MissingSecretKey(String),
    /// A ConfigMap or Secret could not be fetched.
    #[error("failed to get {kind} {name:?}: {source}")]
    Fetch {
        /// `configmap` or `secret`.
        kind: &'static str,
        /// Its name.
        name: String,
        /// The client's error.
        source: skiff_kube::Error,
    },
    /// A TokenRequest failed.
    #[error("failed to fetch token: {0}")]
    Token(skiff_kube::Error),
    /// A downward API item has no value.
    #[error(transparent)]
    Downward(#[from] DownwardError),
    /// A file's path would leave the volume, or cannot be written.
    #[error("invalid path: {reason}: {path}")]
    InvalidPath {
        /// The rule that it breaks.
        reason: &'static str,
        /// The path.
        path: String,
    },
    /// A field has a value that API validation refuses. Static pods have not passed it.
    #[error("invalid {field} {value:?}: {reason}")]
    InvalidField {
        /// The field.
        field: &'static str,
        /// Its value.
        value: String,
        /// The rule that it breaks.
        reason: &'static str,
    },
    /// A kind of volume, or of source in a projected volume, that this node does not have.
    #[error("{0} volumes are not supported on this node")]
    Unsupported(&'static str),
    /// The pod's volumes would cost the node too much.
    #[error("the pod exceeds the limit of {limit} {what}")]
    Limit {
        /// The limit.
        limit: usize,
        /// What it counts.
        what: &'static str,
    },
    /// The volumes in memory of the pod's namespace would exceed its share, of so many bytes.
    #[error("the namespace exceeds its limit of {} KiB of memory-backed volumes on this node", .0 >> 10)]
    MemoryBudget(u64),
    /// An emptyDir's medium is unknown.
    #[error("unknown storage medium {0:?}")]
    UnknownMedium(String),
    /// The pod requests no huge pages of the medium's size.
    #[error("medium {0}: hugePages storage requested, but there is no resource request for huge pages")]
    NoHugePages(String),
    /// The medium names no page size, and the pod requests several.
    #[error("medium: HugePages can't be used if container requests multiple huge page sizes")]
    AmbiguousHugePages,
    /// A hostPath is not of its type.
    #[error("hostPath type check failed: {} is not a {expected}", path.display())]
    HostPathType {
        /// The path.
        path: PathBuf,
        /// Such as `directory`.
        expected: &'static str,
    },
    /// The path of a local volume is of the wrong type.
    #[error("local volume path {} is not a {expected}", path.display())]
    LocalPathType {
        /// The path.
        path: PathBuf,
        /// Such as `block device`.
        expected: &'static str,
    },
    /// A block device holds something else than the volume asks for. It was left as it is.
    #[error("device {} {reason}", path.display())]
    Device {
        /// The device.
        path: PathBuf,
        /// What it holds.
        reason: String,
    },
    /// A program of the host is missing, or did not end in time.
    #[error("cannot run {program}: {source}")]
    Run {
        /// Its name.
        program: String,
        /// Why.
        source: io::Error,
    },
    /// A program of the host failed.
    #[error("{program} failed: {status}: {output}")]
    Program {
        /// Its name.
        program: String,
        /// How it ended.
        status: std::process::ExitStatus,
        /// The start of what it printed.
        output: String,
    },
    /// `mount` reported success without mounting anything.
    #[error("mount succeeded, but nothing is mounted at {}", .0.display())]
    NotMounted(PathBuf),
    /// The filesystem refused.
    #[error(transparent)]
    Io(#[from] PathError),
}

impl VolumeError {
    pub(crate) fn invalid(field: &'static str, value: impl ToString, reason: &'static str) -> Self {
        Self::InvalidField { field, value: value.to_string(), reason }
    }

    /// Whether the cause is in the pod's spec, so that a retry would not help.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::Downward(_)
                | Self::InvalidPath { .. }
                | Self::InvalidField { .. }
                | Self::Limit { .. }
                | Self::Unsupported(_)
                | Self::UnknownMedium(_)
                | Self::NoHugePages(_)
                | Self::AmbiguousHugePages
        )
    }
}

/// A subPath that cannot be mounted. Displays as the message of a CreateContainerConfigError.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubPathError {
    /// It begins with a slash.
    #[error("error SubPath `{0}` must not be an absolute path")]
    Absolute(String),
    /// It has a `..`.
    #[error("unable to provision SubPath `{0}`: must not contain '..'")]
    Backstep(String),
    /// It could not be opened, created or bound.
    #[error("failed to prepare subPath for volumeMount {volume:?} of container {container:?}: {cause}")]
    Prepare {
        /// The volume's name.
        volume: String,
        /// The container's name.
        container: String,
        /// Why.
        cause: SubPathCause,
    },
}

/// The cause of a [`SubPathError::Prepare`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubPathCause {
    /// The volume is not set up, or is an image, whose subPath the runtime resolves.
    #[error("the volume has no path on the node")]
    NoPath,
    /// The container's name is no DNS label.
    #[error("invalid container name")]
    InvalidContainer,
    /// A symbolic link leads out of the volume.
    #[error("the subPath is outside of the volume")]
    Outside,
    /// The filesystem refused.
    #[error(transparent)]
    Io(#[from] PathError),
}

/// A pod's directory that could not be removed whole. Trying again is safe.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TearDownError {
    /// Something is still mounted below it. Nothing was removed.
    #[error(transparent)]
    Unmount(PathError),
    /// A file or directory could not be removed.
    #[error(transparent)]
    Remove(PathError),
    /// These mount points hold files although nothing is mounted there. All else was removed.
    #[error("files that were written while their volume was not mounted are kept in {0:?}; move them away")]
    NotEmpty(Vec<PathBuf>),
}

/// An I/O error with what was tried, and on what.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}: {source}", path.display())]
#[non_exhaustive]
pub struct PathError {
    /// Such as `mount`.
    pub action: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The kernel's answer.
    pub source: io::Error,
}

/// Turns an I/O error into a [`PathError`].
pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, PathError>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, PathError> {
        self.map_err(|error| PathError { action, path: path.to_owned(), source: error.into() })
    }
}
