//! Deletes conntrack entries.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use netlink_packet_core::Nla;
use netlink_packet_netfilter::conntrack::{ConntrackAttribute, ConntrackMessage, IPTuple, Tuple};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use skiff_nftables::netlink::{NLM_F_DUMP, Socket};

/// With the original tuple, these attributes name one entry.
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;

/// Deletes the conntrack entries from or to some addresses, before or after NAT. Blocks.
pub(crate) fn delete(addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
    let (socket, mut stale) = (Socket::netfilter()?, Vec::new());
    let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    socket.each(NLM_F_DUMP, NetfilterMessage::new(header, ConntrackMessage::Get(Vec::new())), |entry| {
        if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(mut attributes)) = entry.inner
            && attributes.iter().flat_map(addresses_in).any(|address| addresses.contains(&address))
        {
            attributes.retain(|attribute| {
                matches!(attribute, ConntrackAttribute::CtaTupleOrig(_))
                    || [CTA_ID, CTA_ZONE].contains(&attribute.kind())
            });
            // Without a tuple, the request would flush the whole table.
            if attributes.iter().any(|attribute| matches!(attribute, ConntrackAttribute::CtaTupleOrig(_))) {
                stale.push(NetfilterMessage::new(entry.header, ConntrackMessage::Delete(attributes)));
            }
        }
    })?;
    stale.into_iter().try_for_each(|delete| match socket.each(0, delete, drop) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    })
}

fn addresses_in(attribute: &ConntrackAttribute) -> impl Iterator<Item = IpAddr> {
    let tuple = match attribute {
        ConntrackAttribute::CtaTupleOrig(tuple) | ConntrackAttribute::CtaTupleReply(tuple) => &tuple[..],
        _ => &[],
    };
    let fields = tuple.iter().flat_map(|part| if let Tuple::Ip(fields) = part { &fields[..] } else { &[] });
    fields.filter_map(|field| match field {
        IPTuple::SourceAddress(address) | IPTuple::DestinationAddress(address) => Some(*address),
        _ => None,
    })
}
