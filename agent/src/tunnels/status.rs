//! Link status.

use crate::address::ServerAddress;

/// The status of the link to one server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LinkStatus {
    /// The server.
    pub server: ServerAddress,
    /// Its current state.
    pub state: LinkState,
    /// How often a tunnel came up.
    pub connected: u64,
    /// Why the last attempt or the last tunnel ended.
    pub last_error: Option<String>,
}

/// A link's current state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkState {
    /// It connects.
    Connecting,
    /// Its tunnel is up.
    Connected,
    /// Backing off before a retry.
    Waiting,
}
