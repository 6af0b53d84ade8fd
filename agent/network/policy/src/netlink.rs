//! Asks netfilter for the generation of its ruleset, and deletes conntrack entries. Everything here blocks.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload, Nla};
use netlink_packet_netfilter::conntrack::{ConntrackAttribute, ConntrackMessage, IPTuple, Tuple};
use netlink_packet_netfilter::nftables::{GenAttribute, GenMessage, NfTablesMessage};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::protocols::NETLINK_NETFILTER;
use netlink_sys::{Socket, SocketAddr};

/// With the original tuple, these attributes name one entry.
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;

fn connect() -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_NETFILTER)?;
    socket.connect(&SocketAddr::new(0, 0))?;
    Ok(socket)
}

/// Sends a request with `NLM_F_ACK` or `NLM_F_DUMP`, and passes on each message of the answer.
fn request(
    socket: &Socket,
    flags: u16,
    message: NetfilterMessage,
    mut each: impl FnMut(NetfilterMessage),
) -> io::Result<()> {
    let mut packet = NetlinkMessage::from(message);
    packet.header.flags = NLM_F_REQUEST | flags;
    packet.finalize();
    let mut bytes = vec![0; packet.buffer_len()];
    packet.serialize(&mut bytes);
    socket.send(&bytes, 0)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = &datagram[..];
        while !rest.is_empty() {
            let answer = NetlinkMessage::<NetfilterMessage>::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get((answer.header.length as usize).next_multiple_of(4).max(4)..).unwrap_or_default();
            match answer.payload {
                NetlinkPayload::InnerMessage(message) => each(message),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                NetlinkPayload::Done(done) if done.code < 0 => {
                    return Err(io::Error::from_raw_os_error(-done.code));
                }
                NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(()),
                _ => {}
            }
        }
    }
}

fn message(inner: impl Into<NetfilterMessageInner>) -> NetfilterMessage {
    NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0), inner)
}

/// A number that each nftables transaction raises by one; `None` where the kernel does not say.
pub(crate) fn generation() -> Option<u32> {
    let (mut generation, ask) = (None, NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() }));
    let answered = request(&connect().ok()?, NLM_F_ACK, message(ask), |answer| {
        if let NetfilterMessageInner::NfTables(NfTablesMessage::NewGen(GenMessage { attributes })) =
            answer.inner
        {
            generation = attributes.iter().find_map(|attribute| match attribute {
                GenAttribute::Id(id) => Some(*id),
                _ => None,
            });
        }
    });
    answered.ok().and(generation)
}

/// Deletes the conntrack entries from or to some addresses, before or after NAT.
pub(crate) fn delete_conntrack(addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
    let (socket, mut stale) = (connect()?, Vec::new());
    request(&socket, NLM_F_DUMP, message(ConntrackMessage::Get(Vec::new())), |entry| {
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
    stale.into_iter().try_for_each(|delete| match request(&socket, NLM_F_ACK, delete, drop) {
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
