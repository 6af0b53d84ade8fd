//! The state that a server announces to the nodes at the other end of its tunnels.

/// A server's state; each announcement replaces the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Announcement {
    /// It can serve API requests.
    pub ready: bool,
    /// Changes when the list of servers may have changed.
    pub servers_revision: u64,
}

impl Default for Announcement {
    /// What is assumed of a server that announces nothing.
    fn default() -> Self {
        Announcement { ready: true, servers_revision: 0 }
    }
}
