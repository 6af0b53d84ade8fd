//! Why a call did not do what it should.

use std::fmt;

use http::HeaderMap;

/// Longest text kept of what a server says.
const MAX_TEXT: usize = 200;

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The connection broke, or there is none.
    Lost(String),
    /// The server refused it: gRPC's code, and its words.
    Refused(i32, String),
    /// No answer in time.
    Late,
    /// An answer that is none.
    Odd(&'static str),
}

impl Failure {
    /// What the status in an answer's headers or trailers says; `None` without one.
    pub(crate) fn status(headers: &HeaderMap) -> Option<Result<(), Failure>> {
        let code = headers.get("grpc-status")?.to_str().ok().and_then(|text| text.parse().ok());
        Some(match code {
            Some(0) => Ok(()),
            Some(code) => {
                let text = headers.get("grpc-message").map(|text| String::from_utf8_lossy(text.as_bytes()));
                Err(Failure::Refused(code, text.unwrap_or_default().chars().take(MAX_TEXT).collect()))
            }
            None => Err(Failure::Odd("the response's gRPC status is not a number")),
        })
    }
}

impl From<h2::Error> for Failure {
    fn from(error: h2::Error) -> Self {
        Failure::Lost(format!("connection: {error}"))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Lost(text) => f.write_str(text),
            Failure::Refused(code, text) => write!(f, "{text} (gRPC code {code})"),
            Failure::Late => f.write_str("request timed out"),
            Failure::Odd(text) => f.write_str(text),
        }
    }
}
