//! The unicast routes of the main table.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};

use super::{Netlink, UPSERT, family};

/// The protocol of our routes, by which a later run and the killall script know them.
pub(crate) const PROTOCOL: RouteProtocol = RouteProtocol::Other(115);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) destination: IpNet,
    pub(crate) gateway: Option<IpAddr>,
    pub(crate) link: Option<u32>,
    /// Takes the gateway to be on the link, whatever its addresses are.
    pub(crate) onlink: bool,
    pub(crate) protocol: RouteProtocol,
    pub(crate) metric: u32,
}

impl Route {
    /// One of ours, with the kernel's default metric.
    pub(crate) fn new(destination: IpNet, gateway: Option<IpAddr>, link: Option<u32>) -> Route {
        let metric = if destination.addr().is_ipv4() { 0 } else { 1024 };
        Route { destination, gateway, link, onlink: false, protocol: PROTOCOL, metric }
    }

    pub(super) fn read(message: &RouteMessage) -> Option<Route> {
        let header = &message.header;
        if header.table != RouteHeader::RT_TABLE_MAIN || header.kind != RouteType::Unicast {
            return None;
        }
        let mut destination = match header.address_family {
            AddressFamily::Inet => IpAddr::from(Ipv4Addr::UNSPECIFIED),
            AddressFamily::Inet6 => IpAddr::from(Ipv6Addr::UNSPECIFIED),
            _ => return None,
        };
        let ip = |address: &RouteAddress| match address {
            RouteAddress::Inet(ip) => Some(IpAddr::from(*ip)),
            RouteAddress::Inet6(ip) => Some(IpAddr::from(*ip)),
            _ => None,
        };
        let (mut gateway, mut link, mut metric) = (None, None, 0);
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Destination(address) => destination = ip(address)?,
                RouteAttribute::Gateway(address) => gateway = ip(address),
                RouteAttribute::Oif(index) => link = Some(*index),
                RouteAttribute::MultiPath(hops) => link = hops.first().map(|hop| hop.interface_index),
                RouteAttribute::Priority(priority) => metric = *priority,
                _ => {}
            }
        }
        let destination = IpNet::new(destination, header.destination_prefix_length).ok()?;
        let onlink = header.flags.contains(RouteFlags::Onlink);
        Some(Route { destination, gateway, link, onlink, protocol: header.protocol, metric })
    }

    fn message(&self, scope: RouteScope) -> RouteMessage {
        let address = |ip: IpAddr| match ip {
            IpAddr::V4(ip) => RouteAddress::Inet(ip),
            IpAddr::V6(ip) => RouteAddress::Inet6(ip),
        };
        let mut message = RouteMessage::default();
        message.header.address_family = family(self.destination.addr());
        message.header.destination_prefix_length = self.destination.prefix_len();
        message.header.table = RouteHeader::RT_TABLE_MAIN;
        message.header.protocol = self.protocol;
        message.header.scope = scope;
        message.header.kind = RouteType::Unicast;
        message.header.flags.set(RouteFlags::Onlink, self.onlink);
        message.attributes.push(RouteAttribute::Destination(address(self.destination.addr())));
        message.attributes.push(RouteAttribute::Priority(self.metric));
        message.attributes.extend(self.gateway.map(address).map(RouteAttribute::Gateway));
        message.attributes.extend(self.link.map(RouteAttribute::Oif));
        message
    }
}

impl Netlink {
    /// The routes of both families that `keep` wants; a BGP router has a million.
    pub(crate) fn routes(&self, keep: impl Fn(&Route) -> bool) -> io::Result<Vec<Route>> {
        self.dump(Message::GetRoute(RouteMessage::default()), |answer| match answer {
            Message::NewRoute(route) => Route::read(&route).filter(&keep),
            _ => None,
        })
    }

    pub(crate) fn replace_route(&self, route: &Route) -> io::Result<()> {
        let scope = if route.gateway.is_some() { RouteScope::Universe } else { RouteScope::Link };
        self.change(Message::NewRoute(route.message(scope)), UPSERT)
    }

    pub(crate) fn delete_route(&self, route: &Route) -> io::Result<()> {
        // This scope matches any.
        self.delete(Message::DelRoute(route.message(RouteScope::NoWhere)))
    }
}
