//! A server on a host without a default route. It serves on another address of the host, or on
//! loopback, unless that would cut it off from other servers that know it by the address it had.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use skiff_control_plane::join::ServerUrl;
use skiff_control_plane::records::Records;
use skiff_control_plane::supervisor::known_servers;
use skiff_store::Cluster;

use super::address::{own_address, source_towards};
use super::config::Config;
use super::datastore::Data;
use super::lifecycle::Identity;
use crate::process;

/// Interfaces of containers, whose addresses no other host reaches.
const LOCAL_INTERFACES: [&str; 7] = ["lo", "cni", "flannel", "docker", "podman", "veth", "br-"];
/// How often the host's addresses are looked at while the server waits for one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The address that a server needs before it can go on.
#[derive(Debug, Clone, Copy)]
pub(super) enum Needed {
    /// Its member is known to the others by this one.
    Known(IpAddr),
    /// One that leads to the server of `--server`.
    TowardsServer,
    /// Any but loopback.
    Any,
}

/// An address of the host on a network that it has a route to, else loopback.
pub(super) fn fallback_address() -> IpAddr {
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
    UdpSocket::bind((address, 0)).is_ok()
}

/// Checks a fallback address before the store's other members are told of it.
///
/// # Errors
/// They know this one by another, and would lose it.
pub(super) async fn check_members(identity: &Identity, data: &Data) -> Result<(), Needed> {
    if let Some(node) = data.node().filter(|_| identity.is_fallback) {
        let members = node.members(false).await.unwrap_or_default();
        let own = members.iter().filter(|member| member.id == node.id()).flat_map(|own| &own.peer_ur_ls);
        let known = own.filter_map(|url| ServerUrl::parse(url).ok()?.host().parse::<IpAddr>().ok()).next();
        if let Some(known) = known.filter(|known| members.len() > 1 && *known != identity.address) {
            return Err(Needed::Known(known));
        }
    }
    Ok(())
}

/// Checks a fallback address before it is announced to servers and nodes, and logs it.
///
/// # Errors
/// It is loopback, and a datastore that is not the server's own is shared with other hosts.
pub(super) async fn check_servers(config: &Config, identity: &Identity, data: &Data) -> Result<(), Needed> {
    if !identity.is_fallback {
        return Ok(());
    }
    if data.node().is_none() && config.advertise.is_none() && identity.address.is_loopback() {
        let others = known_servers(&Records::new(data.store()), &identity.node).await;
        if others.iter().any(|other| other.host().parse().is_ok_and(|ip: IpAddr| !ip.is_loopback())) {
            return Err(Needed::Any);
        }
    }
    tracing::warn!(
        "this host has no default route, so the server uses {}; for other hosts to join, set --node-ip to an address \
         they can reach",
        identity.address
    );
    Ok(())
}

/// Returns when a server on a fallback address has got a default route with another, as one does that started
/// before its network. Agents learn the address that it announces, and could not reach it on loopback.
pub(super) async fn better_address(config: &Config, identity: &Identity) {
    if !identity.is_fallback {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let server = config.server.clone();
        match tokio::task::spawn_blocking(move || own_address(server.as_ref())).await {
            Ok(Ok(address)) if address == identity.address => return std::future::pending().await,
            Ok(Ok(_)) => return,
            _ => {}
        }
    }
}

/// Waits until the host has such an address, and puts it into the settings. False after a signal.
///
/// # Errors
/// A sentence: signals cannot be handled.
pub(super) async fn wait_for(needed: Needed, config: &mut Config) -> Result<bool, String> {
    let mut signals =
        process::Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let mut logged = false;
    loop {
        let server = config.server.clone();
        let look = move || match (needed, own_address(server.as_ref())) {
            (Needed::Known(known), _) if is_own(known) => Some(known),
            (_, Ok(address)) => Some(address),
            (Needed::Any, _) => Some(fallback_address()).filter(|address| !address.is_loopback()),
            _ => None,
        };
        if let Ok(Some(address)) = tokio::task::spawn_blocking(look).await {
            tracing::warn!(
                "this host had no default route; the server uses {address}, which other hosts can reach"
            );
            config.node_ips = vec![address];
            return Ok(true);
        }
        if !std::mem::replace(&mut logged, true) {
            let missing = match needed {
                Needed::Known(known) => format!("the address {known} that the other servers have for it"),
                Needed::TowardsServer => "a route to the --server address".to_owned(),
                Needed::Any => "an address that the other servers can reach".to_owned(),
            };
            tracing::warn!(
                "this host has neither a default route nor {missing}; waiting for the network. If its address has \
                 changed permanently, set --node-ip"
            );
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = signals.next() => return Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_of_containers_are_passed_over() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                     cni0 00002A0A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
                     eth0 0000FEA9 00000000 0001 0 0 0 0000FFFF 0 0 0\n\
                     eth0 0001A8C0 00000000 0001 0 0 0 00FFFFFF 0 0 0\n\
                     tun0 0800080A 00000000 0005 0 0 0 FFFFFFFF 0 0 0\nbroken\n";
        assert_eq!(ipv4_networks(table), [Ipv4Addr::new(192, 168, 1, 1), Ipv4Addr::new(10, 8, 0, 8)]);
    }
}
