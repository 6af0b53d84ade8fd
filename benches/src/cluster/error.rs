//! Why a run failed.

use std::fmt;
use std::time::Duration;

use crate::client::Failure;

/// Why a run failed.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// There is no connection, or it broke.
    Transport(Failure),
    /// The API server refused a request: the HTTP status, and the message.
    Status(u16, String),
    /// A response is not what was asked for.
    Decode(serde_json::Error),
    /// What did not happen, within this time.
    Timeout(String, Duration),
    /// The memory of a process cannot be read.
    Memory(String),
    /// The caller stopped the run.
    Interrupted,
    /// The step that failed, and why.
    Step(&'static str, Box<Error>),
    /// Objects may be left in the cluster.
    Cleanup {
        /// The namespace that holds or owns them.
        namespace: String,
        /// Why they were not deleted.
        cause: Box<Error>,
        /// Why the run had failed before, if it had.
        earlier: Option<Box<Error>>,
    },
}

impl Error {
    /// For `map_err`: names the step.
    pub(super) fn during(step: &'static str) -> impl Fn(Error) -> Error {
        move |error| Error::Step(step, Box::new(error))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Transport(failure) => failure.fmt(f),
            Error::Status(code, message) => write!(f, "{message} (HTTP {code})"),
            Error::Decode(error) => write!(f, "failed to decode the response: {error}"),
            Error::Timeout(what, limit) => write!(f, "timed out after {limit:?}: {what}"),
            Error::Memory(why) => write!(f, "failed to read the server's memory: {why}"),
            Error::Interrupted => f.write_str("interrupted"),
            Error::Step(step, error) => write!(f, "{step}: {error}"),
            Error::Cleanup { namespace, cause, earlier } => {
                if let Some(earlier) = earlier {
                    write!(f, "{earlier}; ")?;
                }
                write!(f, "cleaning up: {cause}; run `kubectl delete namespace {namespace}`")
            }
        }
    }
}

impl std::error::Error for Error {}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Error::Transport(failure)
    }
}

impl From<h2::Error> for Error {
    fn from(error: h2::Error) -> Self {
        Error::Transport(error.into())
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Error::Decode(error)
    }
}
