//! Why a call failed.

use std::error::Error as _;

use tonic::Code;

/// A call failed. It is shown as Go's gRPC shows it, since users search for those words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rpc error: code = {code:?} desc = {message}")]
pub struct Error {
    code: Code,
    message: String,
    is_overdue: bool,
}

/// An endpoint that names no socket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a CRI endpoint: give unix:///path/to/socket")]
pub struct EndpointError(pub(crate) String);

impl Error {
    /// What the runtime said, without the code.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The container, sandbox or image does not exist.
    pub fn is_not_found(&self) -> bool {
        self.code == Code::NotFound
    }

    /// The runtime does not know the call.
    pub fn is_unimplemented(&self) -> bool {
        self.code == Code::Unimplemented
    }

    /// The runtime could not be reached, or went away during the call.
    pub fn is_unavailable(&self) -> bool {
        self.code == Code::Unavailable
    }

    /// It is unavailable for another reason than that a single call, such as a container's start, got no response in time.
    pub fn is_disconnected(&self) -> bool {
        self.is_unavailable() && !self.is_overdue
    }

    /// The runtime says that the time ran out.
    pub fn is_deadline_exceeded(&self) -> bool {
        self.code == Code::DeadlineExceeded
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        // What the runtime has answered has no source; what has one is a fault of the connection.
        let Some(mut cause) = status.source() else {
            return Error { code: status.code(), message: status.message().to_owned(), is_overdue: false };
        };
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        Error {
            code: Code::Unavailable,
            message: cause.to_string(),
            is_overdue: cause.is::<tonic::TimeoutExpired>(),
        }
    }
}
