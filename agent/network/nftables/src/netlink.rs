//! Requests to the kernel over netlink. Everything here blocks. Upstream: `vishvananda/netlink`.
//!
//! The connection of the crate `rtnetlink` logs whole messages, and WireGuard's carry the private key.

use std::io;
use std::ops::ControlFlow;

pub use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NetlinkDeserializable, NetlinkHeader,
    NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_packet_netfilter::nftables::{GenAttribute, GenMessage, NfTablesMessage};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::protocols::NETLINK_NETFILTER;

/// The kernel sends no larger datagram to a dump.
const DATAGRAM: usize = 32 << 10;

/// A socket in the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Socket(netlink_sys::Socket);

impl Socket {
    /// Opens one of a netlink protocol.
    pub fn open(protocol: isize) -> io::Result<Socket> {
        let mut socket = netlink_sys::Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.connect(&netlink_sys::SocketAddr::new(0, 0))?;
        Ok(Socket(socket))
    }

    /// Opens one for conntrack and nftables.
    pub fn netfilter() -> io::Result<Socket> {
        Socket::open(NETLINK_NETFILTER)
    }

    /// Sends a request, and shows each answer to `visit` undecoded. A dump has an end; all else is acknowledged.
    /// After a break the socket is of no more use.
    pub fn request(
        &self,
        flags: u16,
        message: impl NetlinkSerializable,
        mut visit: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut header = NetlinkHeader::default();
        header.flags = NLM_F_REQUEST | if flags == NLM_F_DUMP { flags } else { flags | NLM_F_ACK };
        let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
        message.finalize();
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        self.exchange(&bytes, &mut visit)
    }

    fn exchange(&self, request: &[u8], visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> io::Result<()> {
        self.0.send(request, 0)?;
        let mut buffer = Vec::with_capacity(DATAGRAM);
        loop {
            buffer.clear();
            match self.0.recv(&mut buffer, 0) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                received => received?,
            };
            let mut rest = &buffer[..];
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

    /// Sends a request, and hands over the answers. One that does not decode, such as an exotic device's, is left out.
    pub fn each<M: NetlinkSerializable + NetlinkDeserializable>(
        &self,
        flags: u16,
        message: M,
        mut visit: impl FnMut(M),
    ) -> io::Result<()> {
        self.request(flags, message, |bytes| {
            if let Ok(NetlinkPayload::InnerMessage(answer)) =
                NetlinkMessage::deserialize(bytes).map(|message| message.payload)
            {
                visit(answer);
            }
            ControlFlow::Continue(())
        })
    }
}

/// The generation of the nftables ruleset, which each transaction raises by one, those of iptables-nft too.
/// `None` where the kernel does not say.
pub fn generation() -> Option<u32> {
    let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    let request =
        NetfilterMessage::new(header, NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() }));
    let mut generation = None;
    let answered = Socket::netfilter().ok()?.each(0, request, |answer| {
        if let NetfilterMessageInner::NfTables(NfTablesMessage::NewGen(answer)) = answer.inner {
            generation = answer.attributes.iter().find_map(|attribute| match attribute {
                GenAttribute::Id(id) => Some(*id),
                _ => None,
            });
        }
    });
    answered.ok().and(generation)
}
