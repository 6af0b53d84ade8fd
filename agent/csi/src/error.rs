//! Why a driver could not be registered, or a volume set up or torn down.

use std::io;
use std::path::{Path, PathBuf};

use tonic::Code;

/// Why a driver could not be registered, or a volume set up or torn down. It holds no secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No driver of this name has registered on the node.
    #[error("driver name {0} not found in the list of registered CSI drivers")]
    NotRegistered(String),
    /// The driver has refused a call, or not answered it.
    #[error("CSI driver {driver}: {call}: rpc error: code = {code:?} desc = {message}")]
    Call {
        /// Its name.
        driver: String,
        /// The method.
        call: &'static str,
        /// The gRPC status.
        code: Code,
        /// What it said.
        message: String,
    },
    /// The Node's status does not list the volume as attached and in use, or its VolumeAttachment is not attached.
    #[error(
        "the volume of CSI driver {driver} is not attached to the node: see VolumeAttachment {attachment}"
    )]
    NotAttached {
        /// The driver's name.
        driver: String,
        /// The name of the VolumeAttachment.
        attachment: String,
    },
    /// The driver can attach no more volumes to the node.
    #[error("Node has reached its volume attachment limit: CSI driver {driver}: {message}")]
    AttachLimit {
        /// The driver's name.
        driver: String,
        /// What its attacher reports.
        message: String,
    },
    /// The CSIDriver's `volumeLifecycleModes` lacks the volume's.
    #[error(
        "volume mode {mode:?} not supported by driver {driver}: no CSIDriver lists it in volumeLifecycleModes"
    )]
    LifecycleMode {
        /// The driver's name.
        driver: String,
        /// `Persistent` or `Ephemeral`.
        mode: &'static str,
    },
    /// The volume cannot be unstaged yet.
    #[error("the device mount path {staging:?} is still mounted by other references {references:?}")]
    StillMounted {
        /// Its staging path.
        staging: PathBuf,
        /// The first of its other mount points.
        references: Vec<PathBuf>,
    },
    /// A request to the API server has failed.
    #[error("cannot {action}: {source}")]
    Api {
        /// What it was for.
        action: String,
        /// Why.
        source: skiff_kube::Error,
    },
    /// A file or directory could not be read, made or removed.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// The operation, as a verb.
        action: &'static str,
        /// With which file.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// An object, or what a plugin says of itself, cannot be used.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::File { action, path: path.to_owned(), source }
    }

    pub(crate) fn code(&self) -> Option<Code> {
        match self {
            Error::Call { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// The driver has refused the call and does no more about it. After any other error it may yet take effect.
    pub(crate) fn is_final(&self) -> bool {
        use Code::{Aborted, Cancelled, DeadlineExceeded, ResourceExhausted, Unavailable};
        self.code().is_some_and(|code| {
            !matches!(code, Cancelled | DeadlineExceeded | Unavailable | ResourceExhausted | Aborted)
        })
    }
}
