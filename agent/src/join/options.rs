//! Join options.

use std::path::PathBuf;
use std::time::Duration;

use skiff_token::Token;

use super::Node;
use crate::address::ServerAddress;

/// Join options.
#[derive(Clone, Debug)]
pub struct JoinOptions {
    /// A server, or the local balancer's port. Its certificate must be valid for this host.
    pub server: ServerAddress,
    /// The join token.
    pub token: Token,
    /// The node.
    pub node: Node,
    /// Directory for CAs, certificates and keys.
    pub dir: PathBuf,
    /// Timeout of one request.
    pub request_timeout: Duration,
    /// The initial retry delay, for temporary errors.
    pub retry_first: Duration,
    /// The maximum delay.
    pub retry_most: Duration,
}

impl JoinOptions {
    /// Default options.
    #[must_use]
    pub fn new(server: ServerAddress, token: Token, node: Node, dir: PathBuf) -> Self {
        JoinOptions {
            server,
            token,
            node,
            dir,
            request_timeout: Duration::from_secs(20),
            retry_first: Duration::from_secs(1),
            retry_most: Duration::from_secs(30),
        }
    }
}
