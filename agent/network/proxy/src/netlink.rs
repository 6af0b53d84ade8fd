//! Requests to the kernel over netlink, and the host's addresses. Everything here blocks.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;

use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE};
use rtnetlink::packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NetlinkDeserializable,
    NetlinkHeader, NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use skiff_nftables::Family;

/// The kernel sends no larger datagram to a dump.
const DATAGRAM: usize = 32 << 10;

/// Whether a request is for all objects that match.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    One,
    Dump,
}

/// A socket in the network namespace of the thread that opened it.
pub(crate) struct Socket {
    socket: netlink_sys::Socket,
    buffer: Vec<u8>,
}

impl Socket {
    pub(crate) fn netfilter() -> io::Result<Socket> {
        Socket::open(NETLINK_NETFILTER)
    }

    fn open(protocol: isize) -> io::Result<Socket> {
        let mut socket = netlink_sys::Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.connect(&netlink_sys::SocketAddr::new(0, 0))?;
        Ok(Socket { socket, buffer: Vec::with_capacity(DATAGRAM) })
    }

    /// Sends a request, and shows each answer to `visit` undecoded. After a break the socket is of no more use.
    pub(crate) fn request(
        &mut self,
        mode: Mode,
        message: impl NetlinkSerializable,
        mut visit: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut header = NetlinkHeader::default();
        header.flags = NLM_F_REQUEST | if mode == Mode::Dump { NLM_F_DUMP } else { NLM_F_ACK };
        let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
        message.finalize();
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        self.socket.send(&bytes, 0)?;
        loop {
            self.buffer.clear();
            match self.socket.recv(&mut self.buffer, 0) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                received => received?,
            };
            let mut rest = &self.buffer[..];
            while !rest.is_empty() {
                let answer = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
                if matches!(answer.message_type(), NLMSG_DONE | NLMSG_ERROR) {
                    return match answer.payload().first_chunk().map(|code| i32::from_ne_bytes(*code)) {
                        Some(code @ ..0) => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                        _ => Ok(()),
                    };
                }
                let length = answer.length() as usize;
                if visit(&rest[..length]).is_break() {
                    return Ok(());
                }
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }

    /// Sends a request, and shows the answers that can be decoded to `visit`.
    pub(crate) fn each<M: NetlinkSerializable + NetlinkDeserializable>(
        &mut self,
        mode: Mode,
        message: M,
        mut visit: impl FnMut(M),
    ) -> io::Result<()> {
        self.request(mode, message, |bytes| {
            decode(bytes).into_iter().for_each(&mut visit);
            ControlFlow::Continue(())
        })
    }
}

fn decode<M: NetlinkDeserializable>(bytes: &[u8]) -> Option<M> {
    match NetlinkMessage::deserialize(bytes).ok()?.payload {
        NetlinkPayload::InnerMessage(message) => Some(message),
        _ => None,
    }
}

/// A message about a family to conntrack or nftables.
pub(crate) fn netfilter(family: Family, inner: impl Into<NetfilterMessageInner>) -> NetfilterMessage {
    let family = if family == Family::V4 { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 };
    NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), inner)
}

/// The addresses of the host's interfaces.
pub(crate) fn local_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let mut addresses = BTreeSet::new();
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    Socket::open(NETLINK_ROUTE)?.each(Mode::Dump, request, |answer| {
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
