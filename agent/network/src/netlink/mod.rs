//! Blocking netlink requests, in the messages of the crate `rtnetlink`. Flannel: `vishvananda/netlink`.

pub(crate) mod generic;
pub(crate) mod link;
pub(crate) mod monitor;
pub(crate) mod neighbour;
pub(crate) mod route;
pub(crate) mod sock_diag;

use std::io;
use std::net::IpAddr;

use rtnetlink::packet_core::{
    NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, NetlinkDeserializable, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::sys::protocols;
use rustix::io::Errno;
use skiff_nftables::netlink::Socket;

/// The size of `struct nlmsghdr`.
const HEADER: usize = 16;
/// Creates an object, or replaces the one with its key.
const UPSERT: u16 = NLM_F_CREATE | NLM_F_REPLACE;

/// A socket of the network namespace of the thread that opened it.
pub(crate) struct Netlink(Socket);

impl Netlink {
    /// Opens rtnetlink.
    pub(crate) fn open() -> io::Result<Netlink> {
        Netlink::of(protocols::NETLINK_ROUTE)
    }

    fn of(protocol: isize) -> io::Result<Netlink> {
        Socket::open(protocol).map(Netlink)
    }

    fn request<T>(&self, message: T, flags: u16, each: impl FnMut(T)) -> io::Result<()>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.0.each(flags, message, each)
    }

    fn change(&self, message: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
        self.request(message, flags, drop)
    }

    /// Deletes an object, which may be gone already.
    fn delete(&self, message: RouteNetlinkMessage) -> io::Result<()> {
        match self.change(message, 0) {
            Err(error) if is(&error, &[Errno::NOENT, Errno::SRCH, Errno::NODEV, Errno::ADDRNOTAVAIL]) => {
                Ok(())
            }
            done => done,
        }
    }

    fn dump<T>(
        &self,
        message: RouteNetlinkMessage,
        mut read: impl FnMut(RouteNetlinkMessage) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let mut found = Vec::new();
        self.request(message, NLM_F_DUMP, |answer| found.extend(read(answer)))?;
        Ok(found)
    }
}

/// The messages of a datagram. One that does not decode, such as an exotic device's, is left out.
fn decode<T: NetlinkDeserializable>(mut datagram: &[u8]) -> impl Iterator<Item = NetlinkPayload<T>> {
    let messages = std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*datagram.first_chunk()?) as usize;
        let message = datagram.get(..length).filter(|_| length >= HEADER)?;
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    });
    messages.filter_map(|message| Some(NetlinkMessage::deserialize(message).ok()?.payload))
}

/// Whether an error is one of these.
pub(crate) fn is(error: &io::Error, errnos: &[Errno]) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| errnos.contains(&errno))
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}
