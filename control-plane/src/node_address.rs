//! Detects the node name and IP when they are not configured. K3s: `GetHostnameAndIPs` of `pkg/util/net.go`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use crate::files;
use crate::join::{ServerUrl, check_node_name};
use crate::layout::Layout;
use crate::token::random;

/// An unassigned address that selects the default route. Nothing is sent to it.
const TEST_NET_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// The node name: `given`, or the hostname if that is empty.
///
/// # Errors
/// The hostname is unreadable, or the name is invalid.
pub fn node_name(given: &str) -> Result<String, String> {
    let name = match given {
        "" => std::fs::read_to_string(Path::new("/proc/sys/kernel/hostname"))
            .map_err(|e| format!("failed to read the hostname ({e}): set --node-name"))?,
        given => given.to_owned(),
    };
    let name = name.trim().to_ascii_lowercase();
    check_node_name(&name).map_err(|problem| format!("--node-name: {problem}"))?;
    Ok(name)
}

/// Appends this host's persistent random ID to the name.
///
/// # Errors
/// The ID file cannot be read or written.
pub fn with_node_id(name: &str, layout: &Layout) -> Result<String, String> {
    let id = match files::read_line(&layout.node_id())? {
        Some(id) => id,
        None => {
            let id = random::hex::<4>()?;
            files::write(&layout.node_id(), id.as_bytes())?;
            id
        }
    };
    let name = format!("{name}-{id}");
    check_node_name(&name)?;
    Ok(name)
}

/// The source address of the route to a server, or of the default route.
///
/// # Errors
/// There is no such route.
pub fn own_address(server: Option<&ServerUrl>) -> Result<IpAddr, String> {
    let resolved = server.and_then(|server| (server.host(), server.port()).to_socket_addrs().ok()?.next());
    source_towards(resolved.unwrap_or_else(|| SocketAddr::from((TEST_NET_ADDRESS, 9))))
        .ok_or_else(|| "failed to determine the node IP: set --node-ip".to_owned())
}

/// The address that this host would send from, if it has a route. Nothing is sent.
pub(crate) fn source_towards(towards: SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = match towards {
        SocketAddr::V4(_) => SocketAddr::from(([0, 0, 0, 0], 0)),
        SocketAddr::V6(_) => SocketAddr::from(([0_u16; 8], 0)),
    };
    let local = UdpSocket::bind(any).and_then(|socket| {
        socket.connect(towards)?;
        socket.local_addr()
    });
    local.ok().map(|local| local.ip()).filter(|address| !address.is_unspecified())
}
