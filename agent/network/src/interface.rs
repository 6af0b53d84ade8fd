//! The node's network interface and its MTU. Flannel: `ipmatch.LookupExtIface`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{Config, Error};

/// Ethernet's MTU, for a node whose interface is not known.
const DEFAULT_MTU: u32 = 1500;
/// The largest MTU of a veth.
const MAX_MTU: u32 = 65535;

pub(crate) struct Interface {
    pub(crate) name: Option<String>,
    pub(crate) mtu: u32,
}

/// The interface that is named, else the one of the node's address, else the one of the default route. Blocks.
pub(crate) fn of_node(config: &Config) -> Result<Interface, Error> {
    if let Some(name) = &config.interface {
        let mtu = mtu(name).ok_or_else(|| Error::UnknownInterface(name.clone()))?;
        return Ok(Interface { name: Some(name.clone()), mtu });
    }
    let table = |name: &str| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
    let by_address = config.node_ips.iter().find_map(|ip| match ip {
        IpAddr::V4(ip) => by_route(&table("route"), *ip),
        IpAddr::V6(ip) => by_ipv6_address(&table("if_inet6"), *ip),
    });
    let name = by_address.or_else(|| by_route(&table("route"), Ipv4Addr::UNSPECIFIED));
    Ok(Interface { mtu: name.as_deref().and_then(mtu).unwrap_or(DEFAULT_MTU), name })
}

/// Whether this network namespace has the interface. Blocks.
pub(crate) fn exists(name: &str) -> bool {
    !name.contains('/') && fs::exists(format!("/proc/sys/net/ipv4/neigh/{name}")).unwrap_or(true)
}

fn mtu(name: &str) -> Option<u32> {
    // /proc follows our network namespace, /sys the one of whoever mounted it; but /proc needs IPv6.
    let files = [format!("/proc/sys/net/ipv6/conf/{name}/mtu"), format!("/sys/class/net/{name}/mtu")];
    let read = |file: &String| fs::read_to_string(file).ok()?.trim().parse::<u32>().ok();
    exists(name).then(|| files.iter().find_map(read).unwrap_or(DEFAULT_MTU).min(MAX_MTU))
}

/// The interface of the most specific route in /proc/net/route that covers an address.
fn by_route(table: &str, ip: Ipv4Addr) -> Option<String> {
    // The kernel prints the address's bytes as a number of this machine.
    let ip = u32::from_ne_bytes(ip.octets());
    let covering = table.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let hex = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok();
        let (destination, mask, metric) = (hex(1)?, hex(7)?, fields.get(6)?.parse::<u32>().ok()?);
        (ip & mask == destination).then(|| (mask.count_zeros(), metric, fields[0]))
    });
    covering.min().map(|(_, _, name)| name.to_owned())
}

/// The interface that has an address in /proc/net/if_inet6.
fn by_ipv6_address(table: &str, ip: Ipv6Addr) -> Option<String> {
    let address = format!("{:032x} ", ip.to_bits());
    table.lines().find(|line| line.starts_with(&address))?.split_whitespace().last().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_route_names_the_interface() {
        let route = |name: &str, destination: [u8; 4], metric: u32, mask: [u8; 4]| {
            let (destination, mask) = (u32::from_ne_bytes(destination), u32::from_ne_bytes(mask));
            format!("{name}\t{destination:08X}\t00000000\t0001\t0\t0\t{metric}\t{mask:08X}\t0\t0\t0\n")
        };
        let table = [
            "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n".to_owned(),
            route("wlan0", [0; 4], 600, [0; 4]),
            route("eth0", [0; 4], 100, [0; 4]),
            route("wg0", [10, 8, 0, 0], 0, [255, 255, 255, 0]),
        ]
        .concat();
        assert_eq!(by_route(&table, Ipv4Addr::new(10, 8, 0, 7)).unwrap(), "wg0");
        assert_eq!(by_route(&table, Ipv4Addr::new(10, 9, 0, 7)).unwrap(), "eth0");
        assert_eq!(by_route("", Ipv4Addr::LOCALHOST), None);
    }

    #[test]
    fn an_ipv6_address_names_its_interface() {
        let table = "00000000000000000000000000000001 01 80 10 80       lo\n\
                     fd000000000000000000000000000007 02 40 00 80     eth1\n";
        assert_eq!(by_ipv6_address(table, "fd00::7".parse().unwrap()).unwrap(), "eth1");
        assert_eq!(by_ipv6_address(table, "fd00::8".parse().unwrap()), None);
    }

    #[test]
    fn a_named_interface_must_exist() {
        let mut config = Config::new("/conf".into(), "/bin".into(), Vec::new());
        config.interface = Some("lo".into());
        assert!(of_node(&config).unwrap().mtu <= MAX_MTU);
        config.interface = Some("no-such-one".into());
        assert!(matches!(of_node(&config), Err(Error::UnknownInterface(_))));
    }
}
