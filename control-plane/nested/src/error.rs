//! Why a step failed.

use std::io;
use std::path::PathBuf;

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request to either API server.
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
    /// A CA or a certificate cannot be used.
    #[error("{0}")]
    Pki(String),
    /// A Secret that the spec names is missing.
    #[error("the Secret {0} does not exist")]
    NoSecret(String),
    /// It lacks a key.
    #[error("the Secret {secret} has no key {key}")]
    NoKey {
        /// The Secret.
        secret: String,
        /// The key.
        key: String,
    },
    /// The token is malformed.
    #[error("the cluster's token: {0}")]
    Token(#[from] skiff_token::TokenError),
    /// An inner server refused to remove a member.
    #[error("cannot remove the member of {server}: {cause}")]
    RemoveMember {
        /// The member's pod.
        server: String,
        /// The answer.
        cause: String,
    },
    /// The process does not run in a pod.
    #[error("{0} is not set: this command runs in a pod")]
    NotInPod(&'static str),
    /// A file operation.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// An operation in a server's data directory; the message names the path.
    #[error("{0}")]
    DataDir(String),
    /// Another system call.
    #[error("cannot {action}: {source}")]
    System {
        /// What was tried.
        action: String,
        /// The cause.
        source: io::Error,
    },
    /// The cluster domain is no DNS name.
    #[error(transparent)]
    Domain(#[from] skiff_dns::InvalidDomain),
}

impl Error {
    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
        |source| Error::File { path: path.into(), source }
    }

    pub(crate) fn system<E: Into<io::Error>>(action: impl Into<String>) -> impl FnOnce(E) -> Error {
        |source| Error::System { action: action.into(), source: source.into() }
    }

    /// Whether a write lost a race with another, which is normal.
    pub(crate) fn is_race(&self) -> bool {
        matches!(self, Error::Api(error) if error.is_conflict() || error.is_already_exists() || error.is_not_found())
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Error {
        Error::Api(error.into())
    }
}
