//! The name and URLs of a server's etcd member, on K3s's ports.

use std::net::{IpAddr, SocketAddr};

use crate::files;
use crate::layout::Layout;
use crate::supervisor::JoinedMember;
use crate::token::random;

/// The client port.
pub const CLIENT_PORT: u16 = 2379;
/// The peer port.
pub const PEER_PORT: u16 = 2380;
/// The metrics port.
pub const METRICS_PORT: u16 = 2381;

/// A server's etcd member.
pub struct EtcdMember {
    /// Its name.
    pub name: String,
    /// Its host's address.
    pub address: IpAddr,
}

impl EtcdMember {
    /// Its client URL.
    pub fn client_url(&self) -> String {
        format!("https://{}", SocketAddr::new(self.address, CLIENT_PORT))
    }

    /// Its peer URL.
    pub fn peer_url(&self) -> String {
        peer_url(self.address)
    }
}

/// The peer URL of a member at this address.
pub fn peer_url(address: IpAddr) -> String {
    format!("https://{}", SocketAddr::new(address, PEER_PORT))
}

/// The name of this server's member, generated on first use and then saved.
///
/// # Errors
/// The name file cannot be read or written.
pub fn name(layout: &Layout, node: &str) -> Result<String, String> {
    if let Some(name) = files::read_line(&layout.member_name())?.filter(|name| !name.is_empty()) {
        return Ok(name);
    }
    let name = generate_name(node)?;
    files::write(&layout.member_name(), name.as_bytes())?;
    Ok(name)
}

/// Generates a member name: the node name with a random suffix.
///
/// # Errors
/// The system provides no random bytes.
pub fn generate_name(node: &str) -> Result<String, String> {
    Ok(format!("{node}-{}", random::hex::<4>()?))
}

/// The members as the value of etcd's `initial-cluster`.
pub fn initial_cluster(members: &[JoinedMember]) -> String {
    let mut parts = Vec::new();
    for (index, member) in members.iter().enumerate() {
        for url in &member.peer_urls {
            // A member that has not started yet has no name.
            match member.name.as_str() {
                "" => parts.push(format!("unnamed-{index}={url}")),
                name => parts.push(format!("{name}={url}")),
            }
        }
    }
    parts.join(",")
}
