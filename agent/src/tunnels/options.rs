//! Tunnel options.

use std::net::IpAddr;
use std::time::Duration;

/// Tunnel options.
#[derive(Clone, Debug)]
pub struct TunnelsOptions {
    /// The node's addresses, which servers find it by.
    pub addresses: Vec<IpAddr>,
    /// The limits of each tunnel.
    pub tunnel: skiff_tunnel::Options,
    /// Total timeout for connecting, TLS and the handshake.
    pub connect_timeout: Duration,
    /// The initial retry delay.
    pub retry_first: Duration,
    /// The maximum delay.
    pub retry_most: Duration,
    /// How long a tunnel must stay up to reset the backoff.
    pub steady_after: Duration,
}

impl Default for TunnelsOptions {
    fn default() -> Self {
        TunnelsOptions {
            addresses: Vec::new(),
            tunnel: skiff_tunnel::Options::default(),
            connect_timeout: Duration::from_secs(10),
            retry_first: Duration::from_secs(1),
            retry_most: Duration::from_secs(15),
            steady_after: Duration::from_secs(30),
        }
    }
}
