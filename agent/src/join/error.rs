//! Join errors.

use std::io;

use skiff_token::wire::Refused;
use skiff_token::{BundleError, CaHash};

/// Why a node cannot join, or cannot renew a certificate.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The server is unreachable, or the connection broke.
    #[error("the server {server} is unreachable: {error}")]
    Unreachable {
        /// The server.
        server: String,
        /// The cause.
        error: io::Error,
    },
    /// The server is not signed by the cluster CA.
    #[error(
        "the server {server} does not belong to this cluster: {error}; check --server, and that the server's certificate is for this host name"
    )]
    Untrusted {
        /// The server.
        server: String,
        /// The certificate error.
        error: rustls::Error,
    },
    /// The CA does not match the token's hash.
    #[error(
        "the token's CA hash does not match the server's CA (the token's hash is {token}, the server's {server}): check --server and copy the token from a server again; if both are right, the connection is being intercepted"
    )]
    CaHash {
        /// The token's hash.
        token: CaHash,
        /// The server's CA hash.
        server: CaHash,
    },
    /// The server's CA bundle is invalid.
    #[error(transparent)]
    Bundle(#[from] BundleError),
    /// The token is invalid.
    #[error("the server rejected the token; use the one in server/token or server/agent-token of a server")]
    WrongToken,
    /// The token has expired.
    #[error("the token has expired; create a new one on a server with: skiff token create")]
    TokenExpired,
    /// Another node has the name.
    #[error(
        "node {node} is registered with another password: choose another --node-name or use --with-node-id; if this is that node, restore {file}, or free the name on a server (skiff node delete {node}) and start again"
    )]
    NameTaken {
        /// The name.
        node: String,
        /// This node's password file.
        file: String,
    },
    /// An unexpected HTTP status.
    #[error("the server responded to {path} with status {status}: {text}")]
    Status {
        /// The request path.
        path: String,
        /// The status.
        status: u16,
        /// The error message.
        text: String,
    },
    /// An invalid response.
    #[error("invalid response from the server to {path}: {problem}")]
    Answer {
        /// The request path.
        path: String,
        /// The cause.
        problem: String,
    },
    /// A local I/O error.
    #[error(transparent)]
    File(#[from] io::Error),
    /// Key or CSR generation failed.
    #[error("failed to generate a key or a CSR: {0}")]
    Key(#[from] rcgen::Error),
}

impl JoinError {
    /// True if a retry may succeed without intervention.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            JoinError::Unreachable { .. } => true,
            JoinError::Status { status, .. } => *status >= 500 || *status == 429,
            _ => false,
        }
    }

    pub(super) fn refused(reason: Refused, node: &str, file: String) -> Self {
        match reason {
            Refused::Token => JoinError::WrongToken,
            Refused::TokenExpired => JoinError::TokenExpired,
            Refused::NodePassword => JoinError::NameTaken { node: node.to_owned(), file },
        }
    }
}
