//! Why the past cannot be read.

use skiff_store::ApiError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// An error with a user-facing message, which never contains a value of an object.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// No built-in resource and no CRD has this name.
    #[error("unknown kind {0:?}")]
    UnknownKind(String),
    /// A snapshot does not have this object.
    #[error("{0} not found")]
    NotFound(String),
    /// No deletion of this object is known.
    #[error(
        "the history has no deletion of {0}: select a version with --to-time, --to-revision or --snapshot"
    )]
    NotDeleted(String),
    /// This time or revision has not been reached.
    #[error("{0} is in the future")]
    Future(String),
    /// A time or revision is older than all that is kept.
    #[error("{point} is beyond the history, which begins at {oldest}")]
    TooOld {
        /// What was requested.
        point: String,
        /// The oldest that is kept.
        oldest: String,
    },
    /// A time or revision lies between two segments.
    #[error("{point} is in a gap of the archive: {cause}. The last state before it is --snapshot {before}")]
    Gap {
        /// What was requested.
        point: String,
        /// Why there is a gap.
        cause: String,
        /// The last file before the gap.
        before: String,
    },
    /// No key decrypts the object at this storage key.
    #[error(
        "{0} is encrypted with a key that is missing: it needs the server token or the encryption-provider-config \
         that the cluster had at the time"
    )]
    MissingKey(String),
    /// An object cannot be decoded.
    #[error("{0}")]
    Undecodable(String),
    /// A limit was reached.
    #[error("the selection has more than {0}: select a kind or a namespace")]
    TooLarge(&'static str),
    /// Too many requests are in flight.
    #[error("too many reads of the history are in progress: try again later")]
    Busy,
    /// A source was compacted, merged or pruned during the read.
    #[error("the history was compacted while it was being read: try again")]
    Superseded,
    /// The client is gone, or the process is stopping.
    #[error("the read was canceled")]
    Canceled,
    /// The temporary file failed.
    #[error("failed to use a temporary file: {0}")]
    Spool(std::io::Error),
    /// The output failed.
    #[error("failed to write output: {0}")]
    Output(std::io::Error),
    /// The datastore failed.
    #[error("the datastore is unavailable: {0}")]
    Store(skiff_store::Error),
    /// A snapshot is missing, corrupt, or encrypted with another key.
    #[error(transparent)]
    Snapshot(#[from] skiff_backup::Error),
}

impl From<skiff_store::Error> for Error {
    fn from(error: skiff_store::Error) -> Error {
        match error {
            skiff_store::Error::Api(ApiError::Compacted) => Error::Superseded,
            error => Error::Store(error),
        }
    }
}
