//! Who and where this node is, where the settings do not say.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use crate::files;
use crate::join::{ServerUrl, check_node_name};
use crate::layout::Layout;
use crate::token::random;

/// An address of nobody: a datagram to it would take the default route. None is
/// sent.
const TEST_NET_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// The name of this node: as given, or the host's.
///
/// # Errors
/// There is none, or it is no DNS name.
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

/// The name with this machine's fixed random ID.
///
/// # Errors
/// The ID can be neither read nor written.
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

/// The address of this node towards a server, or towards the default route.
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
