//! Netfilter messages, and the host's addresses.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::protocols::NETLINK_ROUTE;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use skiff_nftables::Family;
use skiff_nftables::netlink::{NLM_F_DUMP, Socket};

/// A message about a family to conntrack or nftables.
pub(crate) fn netfilter(family: Family, inner: impl Into<NetfilterMessageInner>) -> NetfilterMessage {
    let family = if family == Family::V4 { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 };
    NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), inner)
}

/// The addresses of the host's interfaces. Blocks.
pub(crate) fn local_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let mut addresses = BTreeSet::new();
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    Socket::open(NETLINK_ROUTE)?.each(NLM_F_DUMP, request, |answer| {
        let RouteNetlinkMessage::NewAddress(message) = answer else { return };
        // Where there are both, `Address` is the peer's.
        let (mut local, mut address) = (None, None);
        for attribute in message.attributes {
            match attribute {
                AddressAttribute::Local(ip) => local = Some(ip),
                AddressAttribute::Address(ip) => address = Some(ip),
                _ => {}
            }
        }
        addresses.extend(local.or(address));
    })?;
    Ok(addresses)
}
