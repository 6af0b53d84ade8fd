//! The node IP on a host without a default route, where K3s refuses to start. The server uses another address
//! of the host, or loopback, unless that would cut it off from servers that know it by its previous address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use skiff_raft::Node;
use skiff_store::Cluster;

use crate::join::ServerUrl;
use crate::node_address::{own_address, source_towards};
use crate::records::Records;
use crate::supervisor::known_servers;

/// Container interfaces, whose addresses other hosts cannot reach.
const LOCAL_INTERFACES: [&str; 7] = ["lo", "cni", "flannel", "docker", "podman", "veth", "br-"];
/// How often the host's addresses are checked while waiting.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The address that a server needs before it can continue.
#[derive(Debug, Clone, Copy)]
pub enum RequiredAddress {
    /// The address that the other members have for it.
    Known(IpAddr),
    /// One with a route to the server to join.
    TowardsServer,
    /// Any but loopback.
    Any,
}

/// Chooses an address of the host on a directly routed network, or else loopback.
pub fn choose() -> IpAddr {
    let table = |name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
    let v4 = ipv4_networks(&table("route"));
    let v4 = v4.into_iter().find_map(|address| source_towards(SocketAddr::from((address, 9))));
    v4.or_else(|| ipv6_address(&table("if_inet6"))).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

fn is_local(interface: &str) -> bool {
    LOCAL_INTERFACES.iter().any(|local| interface.starts_with(local))
}

/// An address in each network of `/proc/net/route`.
fn ipv4_networks(table: &str) -> Vec<Ipv4Addr> {
    let network = |route: &str| {
        let [interface, to, _, _, _, _, _, mask, ..] = route.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let number = |text| u32::from_str_radix(text, 16).ok().map(u32::from_be);
        let address = Ipv4Addr::from(number(to)? | (!number(mask)? & 1));
        (!is_local(interface) && !address.is_link_local() && !address.is_multicast()).then_some(address)
    };
    table.lines().skip(1).filter_map(network).collect()
}

/// The first address of global scope in `/proc/net/if_inet6` that can be bound.
fn ipv6_address(table: &str) -> Option<IpAddr> {
    table.lines().find_map(|line| {
        let [address, _, _, "00", _, interface] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let address = IpAddr::V6(Ipv6Addr::from(u128::from_str_radix(address, 16).ok()?));
        (!is_local(interface) && is_own(address)).then_some(address)
    })
}

fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok() && !skiff_network::vip::is_virtual(address)
}

/// Checks a fallback address before it becomes the peer URL of `member`.
///
/// # Errors
/// The other members know it by a different address, and would lose contact.
pub async fn check_members(member: &Node, address: IpAddr) -> Result<(), RequiredAddress> {
    let members = member.members(false).await.unwrap_or_default();
    let own = members.iter().filter(|other| other.id == member.id()).flat_map(|own| &own.peer_ur_ls);
    let known = own.filter_map(|url| ServerUrl::parse(url).ok()?.host().parse::<IpAddr>().ok()).next();
    match known.filter(|known| members.len() > 1 && *known != address) {
        Some(known) => Err(RequiredAddress::Known(known)),
        None => Ok(()),
    }
}

/// Checks that `node` may advertise a loopback address in a datastore that it does not run itself.
///
/// # Errors
/// Servers on other hosts share the datastore.
pub async fn check_loopback(records: &Records, node: &str) -> Result<(), RequiredAddress> {
    let others = known_servers(records, node).await;
    match others.iter().any(|other| other.host().parse().is_ok_and(|ip: IpAddr| !ip.is_loopback())) {
        true => Err(RequiredAddress::Any),
        false => Ok(()),
    }
}

/// Returns once the host has a route whose source address differs from `fallback`, as happens when the
/// server started before the network. Agents learn the advertised address, and could not reach loopback.
pub async fn wait_until_superseded(fallback: IpAddr, server: Option<&ServerUrl>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let server = server.cloned();
        match tokio::task::spawn_blocking(move || own_address(server.as_ref())).await {
            Ok(Ok(address)) if address == fallback => return std::future::pending().await,
            Ok(Ok(_)) => return,
            _ => {}
        }
    }
}

/// Waits until the host has the required address, and returns it. `server` is the server to join.
pub async fn wait_for(required: RequiredAddress, server: Option<&ServerUrl>) -> IpAddr {
    let mut logged = false;
    loop {
        let server = server.cloned();
        let detect = move || match (required, own_address(server.as_ref())) {
            (RequiredAddress::Known(known), _) if is_own(known) => Some(known),
            (_, Ok(address)) => Some(address),
            (RequiredAddress::Any, _) => Some(choose()).filter(|address| !address.is_loopback()),
            _ => None,
        };
        if let Ok(Some(address)) = tokio::task::spawn_blocking(detect).await {
            tracing::warn!(
                "this host had no default route; the server uses {address}, which other hosts can reach"
            );
            return address;
        }
        if !std::mem::replace(&mut logged, true) {
            let missing = match required {
                RequiredAddress::Known(known) => {
                    format!("the address {known} that the other servers have for it")
                }
                RequiredAddress::TowardsServer => "a route to the --server address".to_owned(),
                RequiredAddress::Any => "an address that the other servers can reach".to_owned(),
            };
            tracing::warn!(
                "this host has neither a default route nor {missing}; waiting for the network. If its address has \
                 changed permanently, set --node-ip"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_networks_are_skipped() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                     cni0 00002A0A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
                     eth0 0000FEA9 00000000 0001 0 0 0 0000FFFF 0 0 0\n\
                     eth0 0001A8C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
                     tun0 0800080A 00000000 0005 0 0 0 FFFFFFFF 0 0 0\nbroken\n";
        assert_eq!(ipv4_networks(table), [Ipv4Addr::new(192, 168, 1, 1), Ipv4Addr::new(10, 8, 0, 8)]);
    }
}
