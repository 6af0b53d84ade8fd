//! Notices when links, addresses, routes or neighbours may need repair.

use std::io;

use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};
use rtnetlink::sys::{AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket, protocols};

use super::link::{Address, Link};
use super::neighbour::entry;
use super::route::{PROTOCOL, Route};

const GROUPS: [MulticastGroup; 6] = [
    MulticastGroup::Link,
    MulticastGroup::Neigh,
    MulticastGroup::Ipv4Ifaddr,
    MulticastGroup::Ipv6Ifaddr,
    MulticastGroup::Ipv4Route,
    MulticastGroup::Ipv6Route,
];

pub(crate) struct Monitor(TokioSocket);

impl Monitor {
    pub(crate) fn open() -> io::Result<Monitor> {
        let mut socket = TokioSocket::new(protocols::NETLINK_ROUTE)?;
        socket
            .socket_mut()
            .bind(&SocketAddr::new(0, GROUPS.iter().map(|group| 1 << (*group as u32 - 1)).sum()))?;
        Ok(Monitor(socket))
    }

    /// Waits for a change that is not just a pod coming or going. Cancel safe.
    pub(crate) async fn changed(&self) {
        // An error is an overrun, which has lost changes.
        while let Ok((datagram, _)) = self.0.recv_from_full().await {
            if super::decode(&datagram).any(matters) {
                return;
            }
        }
    }

    /// Forgets the changes so far.
    pub(crate) fn drain(&self) {
        while self.0.socket_ref().recv_from_full().is_ok() {}
    }
}

fn matters(payload: NetlinkPayload<Message>) -> bool {
    let NetlinkPayload::InnerMessage(message) = payload else { return false };
    match message {
        Message::NewLink(link) | Message::DelLink(link) => !Link::from(link).name.starts_with("veth"),
        Message::NewAddress(address) | Message::DelAddress(address) => {
            Address::read(address).is_some_and(|address| address.is_own())
        }
        Message::DelRoute(route) => Route::read(&route)
            .is_some_and(|route| route.protocol == PROTOCOL || route.destination.prefix_len() == 0),
        // A deleted ARP or NDP entry looks like an expired one, and waits for the resync.
        Message::DelNeighbour(neighbour) => {
            neighbour.header.family == AddressFamily::Bridge && entry(neighbour).is_some()
        }
        _ => false,
    }
}
