//! Detects the node name and IP when they are not configured. K3s: `GetHostnameAndIPs` of `pkg/util/net.go`.

mod monitor;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

use ipnet::IpNet;
use skiff_network::vip;

pub use self::monitor::AddressMonitor;
use crate::files;
use crate::join::{ServerUrl, check_node_name};
use crate::layout::Layout;
use crate::token::random;

/// An unassigned address that selects the default route. Nothing is sent to it.
const TEST_NET_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// The same for IPv6.
const DOCUMENTATION_ADDRESS: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
/// `IFA_F_TEMPORARY`, `IFA_F_DADFAILED` and `IFA_F_DEPRECATED`: such an IPv6 address does not last.
const UNSTABLE_FLAGS: u32 = 0x01 | 0x08 | 0x20;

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

/// The source address of the IPv6 default route.
pub fn own_ipv6_address() -> Option<IpAddr> {
    let source = source_towards(SocketAddr::from((DOCUMENTATION_ADDRESS, 9)))?;
    // The kernel may prefer a temporary address.
    let stable = interface_addresses(&interface_of(source)?).ok()?;
    stable.contains(&source).then_some(source).or(stable.into_iter().find(IpAddr::is_ipv6))
}

/// The first IPv4 and the first IPv6 address of an interface, in that order. Link-local, temporary, deprecated and
/// virtual addresses do not count. K3s: `GetIPFromInterface`.
///
/// # Errors
/// It has none; the message names it.
pub fn of_interface(name: &str) -> Result<Vec<IpAddr>, String> {
    let all = interface_addresses(name)
        .map_err(|error| format!("failed to list the addresses of {name}: {error}"))?;
    let first = |is_ipv4| all.iter().copied().find(|address| address.is_ipv4() == is_ipv4);
    match all.is_empty() {
        true => Err(format!("the interface {name:?} does not exist, or has no address but link-local ones")),
        false => Ok([true, false].into_iter().filter_map(first).collect()),
    }
}

/// An address of the other IP family on the interface that has `address`.
pub fn of_other_family(address: IpAddr) -> Option<IpAddr> {
    let interface = interface_of(address).filter(|_| !address.is_loopback())?;
    of_interface(&interface).ok()?.into_iter().find(|other| other.is_ipv4() != address.is_ipv4())
}

/// The addresses of a node whose detected address is `address`: one for the family of each cluster CIDR that its
/// interface has, in their order. Only `address` if the interface has none of them.
pub fn for_cluster(address: IpAddr, cluster_cidrs: &[IpNet]) -> Vec<IpAddr> {
    let of_family = |cidr: &IpNet| match cidr.addr().is_ipv4() == address.is_ipv4() {
        true => Some(address),
        false => of_other_family(address),
    };
    let addresses: Vec<IpAddr> = cluster_cidrs.iter().filter_map(of_family).collect();
    if addresses.is_empty() { vec![address] } else { addresses }
}

fn interface_of(address: IpAddr) -> Option<String> {
    let mut all = if_addrs::get_if_addrs().ok()?.into_iter();
    all.find(|interface| interface.ip() == address).map(|interface| interface.name)
}

/// The addresses of an interface that a node may have.
fn interface_addresses(name: &str) -> std::io::Result<Vec<IpAddr>> {
    let unstable = unstable_addresses(&std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default());
    let own = if_addrs::get_if_addrs()?.into_iter().filter(|interface| interface.name == name);
    let addresses = own.filter(|interface| !interface.is_link_local()).map(|interface| interface.ip());
    Ok(addresses.filter(|address| !unstable.contains(address) && !vip::is_virtual(*address)).collect())
}

/// Those of `/proc/net/if_inet6`, whose flags `getifaddrs` does not report.
fn unstable_addresses(table: &str) -> Vec<IpAddr> {
    let unstable = |line: &str| {
        let [address, _, _, _, flags, _] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let address = Ipv6Addr::from(u128::from_str_radix(address, 16).ok()?);
        (u32::from_str_radix(flags, 16).ok()? & UNSTABLE_FLAGS != 0).then_some(address.into())
    };
    table.lines().filter_map(unstable).collect()
}

/// The address that this host would send from, if it has a route; never a virtual one. Nothing is sent.
pub(crate) fn source_towards(towards: SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = match towards {
        SocketAddr::V4(_) => SocketAddr::from(([0, 0, 0, 0], 0)),
        SocketAddr::V6(_) => SocketAddr::from(([0_u16; 8], 0)),
    };
    let local = UdpSocket::bind(any).and_then(|socket| {
        socket.connect(towards)?;
        socket.local_addr()
    });
    local
        .ok()
        .map(|local| local.ip())
        .filter(|address| !address.is_unspecified())
        .and_then(vip::own_address_for)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_and_deprecated_addresses_are_unstable() {
        let table = "fd000000000000000000000000000001 02 40 00 80 eth0\n\
                     fd000000000000000000000000000002 02 40 00 01 eth0\n\
                     fd000000000000000000000000000003 02 40 00 a0 eth0\nbroken\n";
        assert_eq!(unstable_addresses(table), ["fd00::2", "fd00::3"].map(|ip| ip.parse::<IpAddr>().unwrap()));
    }
}
