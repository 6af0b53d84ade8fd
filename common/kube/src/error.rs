//! Why a request failed. Upstream: `k8s.io/apimachinery/pkg/api/errors`.

use crate::meta::Status;
use crate::recovery::Panicked;

/// The most that is kept of an answer that is no `Status`.
const MAX_TEXT: usize = 512;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server refused it.
    #[error("{message}")]
    Status {
        /// The HTTP status.
        code: u16,
        /// The `Status`'s reason, such as `AlreadyExists`.
        reason: String,
        /// Its message.
        message: String,
    },
    /// No answer came; a write may still have happened.
    #[error("cannot reach the API server: {0}")]
    Transport(String),
    /// What came is not what was asked for.
    #[error("cannot decode the API server's response: {0}")]
    Decode(String),
    /// An informer has not listed its objects yet.
    #[error("timed out waiting for the cache to sync")]
    NotSynced,
    /// The work that made the request has panicked.
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

impl Error {
    fn status(code: u16, reason: &str, message: String) -> Error {
        Error::Status { code, reason: reason.to_owned(), message }
    }

    /// An object cannot be used as it is.
    pub fn bad_request(message: impl Into<String>) -> Error {
        Error::status(400, "BadRequest", message.into())
    }

    /// An object or a resource does not exist.
    pub fn not_found(message: impl Into<String>) -> Error {
        Error::status(404, "NotFound", message.into())
    }

    /// An object is no longer as it was read.
    pub fn conflict(message: impl Into<String>) -> Error {
        Error::status(409, "Conflict", message.into())
    }

    /// The error that the body of a failed request stands for.
    pub fn from_response(code: u16, body: &[u8]) -> Error {
        let status: Status = serde_json::from_slice(body).unwrap_or_default();
        let text = || String::from_utf8_lossy(&body[..body.len().min(MAX_TEXT)]);
        Error::Status {
            code: status.code.and_then(|code| code.try_into().ok()).unwrap_or(code),
            reason: status.reason.unwrap_or_default(),
            message: status.message.unwrap_or_else(|| format!("status {code}: {}", text().trim())),
        }
    }

    /// The HTTP status, where the server answered.
    pub fn code(&self) -> Option<u16> {
        match self {
            Error::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// The object does not exist.
    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// The object to create exists.
    pub fn is_already_exists(&self) -> bool {
        matches!(self, Error::Status { reason, .. } if reason == "AlreadyExists")
    }

    /// A precondition does not hold: the object has another resourceVersion or UID.
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409) && !self.is_already_exists()
    }

    /// Authorization or admission refused it.
    pub fn is_forbidden(&self) -> bool {
        self.code() == Some(403)
    }

    /// Nothing can be created in the namespace, since it is being deleted.
    ///
    /// Upstream reads the cause `NamespaceTerminating`. [`Error::Status`] holds no causes, and a new field would
    /// break the programs that construct it, so this reads the message that comes with that cause.
    pub fn is_namespace_terminating(&self) -> bool {
        matches!(self, Error::Status { code: 403, message, .. } if message.contains("because it is being terminated"))
    }

    /// The same request may succeed later: the server is away, overloaded or at fault.
    pub fn is_transient(&self) -> bool {
        self.code().is_none_or(|code| code == 401 || code == 429 || code >= 500)
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Error::Decode(error.to_string())
    }
}
