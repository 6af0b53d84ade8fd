//! The files of a node that several components use.

/// The node's password, in the directory that also has its ID.
pub const PASSWORD_FILE: &str = "password";
/// The saved server list, under the agent's directory.
pub const SERVERS_FILE: &str = "etc/skiff-agent-load-balancer.json";
/// A file in the agent's directory while that is a server's own, and not that of a `skiff agent`.
pub const EMBEDDED_MARK: &str = "embedded";
