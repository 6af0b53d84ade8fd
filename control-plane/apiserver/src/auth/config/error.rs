//! Errors in the authentication and authorization flags, and in the kubeconfig of a webhook.

use std::path::PathBuf;

use crate::error::Cause;

/// A flag, or a file that it names, cannot be used. No message holds a token or a key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AuthenticationConfigError {
    /// A flag's value is wrong.
    #[error("invalid value {value:?} for {flag}: {reason}")]
    InvalidFlag {
        /// The flag, without dashes.
        flag: String,
        /// The value.
        value: String,
        /// The expected form.
        reason: String,
    },
    /// Flags contradict each other, or one needs another.
    #[error("{0}")]
    Conflict(&'static str),
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A file's content cannot be used.
    #[error("{}: {reason}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// Fields of an `AuthenticationConfiguration`, or the `oidc-*` flags that stand for them, are wrong.
    #[error("invalid authentication configuration: {}", list(.0))]
    Invalid(Vec<Cause>),
}

impl AuthenticationConfigError {
    pub(in crate::auth) fn malformed(path: impl Into<PathBuf>, reason: impl ToString) -> Self {
        Self::Malformed { path: path.into(), reason: reason.to_string() }
    }
}

fn list(causes: &[Cause]) -> String {
    causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect::<Vec<_>>().join("; ")
}
