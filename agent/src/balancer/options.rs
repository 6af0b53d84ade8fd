//! Load balancer options.

use std::path::PathBuf;
use std::time::Duration;

use crate::address::ServerAddress;

/// Load balancer options.
#[derive(Clone, Debug)]
pub struct BalancerOptions {
    /// The server of `--server`.
    pub seed: ServerAddress,
    /// File that persists the server list.
    pub file: Option<PathBuf>,
    /// Connections beyond these wait to be accepted.
    pub max_connections: usize,
    /// Timeout for connecting to a server.
    pub dial_timeout: Duration,
    /// How long a connection waits while no server is reachable.
    pub give_up_after: Duration,
    /// How long a connection may stay half-closed.
    pub half_closed_timeout: Duration,
    /// Interval between probes of a failed server.
    pub probe_interval: Duration,
    /// Consecutive successes before a failed server is healthy.
    pub recover_after: u32,
}

impl BalancerOptions {
    /// The defaults, for this seed.
    #[must_use]
    pub fn new(seed: ServerAddress) -> Self {
        BalancerOptions {
            seed,
            file: None,
            max_connections: 4096,
            dial_timeout: Duration::from_secs(5),
            give_up_after: Duration::from_secs(30),
            half_closed_timeout: Duration::from_secs(10 * 60),
            probe_interval: Duration::from_secs(5),
            recover_after: 3,
        }
    }
}
