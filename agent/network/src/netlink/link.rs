//! Links and their addresses.

use std::fmt;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::str::FromStr;

use ipnet::IpNet;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use rtnetlink::packet_route::RouteNetlinkMessage as Message;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressFlags, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo,
};
use rtnetlink::packet_route::link::{
    InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::nsid::{NsidAttribute, NsidMessage};

use super::{Netlink, UPSERT, family};

/// The longest valid lifetime of a virtual address.
pub(crate) const MAX_VIRTUAL_LIFETIME_SECONDS: u32 = 5;

/// A unicast Ethernet address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mac(pub(crate) [u8; 6]);

impl Mac {
    /// A locally administered one.
    pub(crate) fn random() -> Mac {
        let mut bytes: [u8; 6] = rand::random();
        bytes[0] = bytes[0] & !1 | 2;
        Mac(bytes)
    }
}

impl FromStr for Mac {
    type Err = ();

    fn from_str(text: &str) -> Result<Mac, ()> {
        let byte = |part: &str| {
            let is_hex = part.len() == 2 && part.bytes().all(|digit| digit.is_ascii_hexdigit());
            u8::from_str_radix(part, 16).ok().filter(|_| is_hex).ok_or(())
        };
        let bytes: Vec<u8> = text.split(':').map(byte).collect::<Result<_, ()>>()?;
        let bytes: [u8; 6] = bytes.try_into().map_err(drop)?;
        // In an FDB, the zero address would take all unknown traffic.
        if bytes == [0; 6] || bytes[0] & 1 == 1 { Err(()) } else { Ok(Mac(bytes)) }
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) alias: String,
    pub(crate) mtu: u32,
    pub(crate) up: bool,
    pub(crate) carrier: bool,
    pub(crate) loopback: bool,
    pub(crate) mac: Option<Mac>,
    pub(crate) kind: Option<InfoKind>,
    pub(crate) vxlan: Vec<InfoVxlan>,
    /// The bridge that it is a port of.
    pub(crate) controller: Option<u32>,
    /// The other end of a veth: its index, and the ID of its network namespace.
    pub(crate) peer: Option<u32>,
    pub(crate) peer_netns: Option<i32>,
}

impl From<LinkMessage> for Link {
    fn from(message: LinkMessage) -> Link {
        let mut link = Link {
            index: message.header.index,
            up: message.header.flags.contains(LinkFlags::Up),
            carrier: message.header.flags.contains(LinkFlags::LowerUp),
            loopback: message.header.flags.contains(LinkFlags::Loopback),
            ..Link::default()
        };
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name = name,
                LinkAttribute::IfAlias(alias) => link.alias = alias,
                LinkAttribute::Mtu(mtu) => link.mtu = mtu,
                LinkAttribute::Address(bytes) => link.mac = bytes.try_into().ok().map(Mac),
                LinkAttribute::Controller(index) => link.controller = Some(index),
                LinkAttribute::Link(index) => link.peer = Some(index),
                LinkAttribute::LinkNetNsId(id) => link.peer_netns = Some(id),
                LinkAttribute::LinkInfo(infos) => {
                    for info in infos {
                        match info {
                            LinkInfo::Kind(kind) => link.kind = Some(kind),
                            LinkInfo::Data(InfoData::Vxlan(vxlan)) => link.vxlan = vxlan,
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        link
    }
}

/// An address of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) link: u32,
    pub(crate) net: IpNet,
    /// Neither secondary nor temporary nor deprecated.
    pub(crate) preferred: bool,
    global: bool,
    /// As [`Netlink::add_virtual_address`] makes it: without a subnet, deprecated, and about to expire.
    pub(crate) is_virtual: bool,
}

impl Address {
    pub(super) fn read(AddressMessage { header, attributes, .. }: AddressMessage) -> Option<Address> {
        let (mut ip, mut expires): (Option<IpAddr>, bool) = (None, false);
        for attribute in attributes {
            match attribute {
                AddressAttribute::Local(local) => ip = Some(local),
                // On a point-to-point link, that of the other end.
                AddressAttribute::Address(address) => ip = ip.or(Some(address)),
                AddressAttribute::CacheInfo(left) => {
                    expires = left.ifa_preferred == 0 && left.ifa_valid <= MAX_VIRTUAL_LIFETIME_SECONDS;
                }
                _ => {}
            }
        }
        let net = IpNet::new(ip?, header.prefix_len).ok()?;
        Some(Address {
            link: header.index,
            net,
            preferred: !header
                .flags
                .intersects(AddressHeaderFlags::Secondary | AddressHeaderFlags::Deprecated),
            global: header.scope == AddressScope::Universe,
            is_virtual: expires && net.prefix_len() == net.max_prefix_len(),
        })
    }

    /// Whether other hosts may know this host by it.
    pub(crate) fn is_own(&self) -> bool {
        self.global && !self.is_virtual
    }
}

fn link_message(index: u32, attributes: Vec<LinkAttribute>) -> LinkMessage {
    let mut message = LinkMessage::default();
    (message.header.index, message.attributes) = (index, attributes);
    message
}

fn address_message(link: u32, net: IpNet) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(net.addr());
    message.header.prefix_len = net.prefix_len();
    message.header.index = link;
    if net.addr().is_ipv6() {
        message.header.flags = AddressHeaderFlags::Nodad;
    }
    message.attributes = vec![AddressAttribute::Local(net.addr()), AddressAttribute::Address(net.addr())];
    message
}

impl Netlink {
    pub(crate) fn links(&self) -> io::Result<Vec<Link>> {
        self.dump(Message::GetLink(LinkMessage::default()), |answer| match answer {
            Message::NewLink(link) => Some(link.into()),
            _ => None,
        })
    }

    /// Creates a link, and reads it back.
    pub(crate) fn add_link(&self, name: &str, mut attributes: Vec<LinkAttribute>) -> io::Result<Link> {
        attributes.push(LinkAttribute::IfName(name.to_owned()));
        self.change(Message::NewLink(link_message(0, attributes)), NLM_F_CREATE | NLM_F_EXCL)?;
        self.link_named(name)
    }

    pub(crate) fn link_named(&self, name: &str) -> io::Result<Link> {
        self.get_link(link_message(0, vec![LinkAttribute::IfName(name.to_owned())]))
    }

    pub(crate) fn link_at(&self, index: u32) -> io::Result<Link> {
        self.get_link(link_message(index, Vec::new()))
    }

    fn get_link(&self, request: LinkMessage) -> io::Result<Link> {
        let mut found = None;
        self.request(Message::GetLink(request), 0, |answer| {
            if let Message::NewLink(link) = answer {
                found = Some(link.into());
            }
        })?;
        found.ok_or_else(|| io::Error::other("the kernel's description of the link does not decode"))
    }

    pub(crate) fn set_link(&self, index: u32, attribute: LinkAttribute) -> io::Result<()> {
        self.change(Message::SetLink(link_message(index, vec![attribute])), 0)
    }

    pub(crate) fn set_link_up(&self, index: u32) -> io::Result<()> {
        let mut message = link_message(index, Vec::new());
        (message.header.flags, message.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
        self.change(Message::SetLink(message), 0)
    }

    pub(crate) fn delete_link(&self, index: u32) -> io::Result<()> {
        self.delete(Message::DelLink(link_message(index, Vec::new())))
    }

    /// The host's own addresses of global scope.
    pub(crate) fn addresses(&self) -> io::Result<Vec<Address>> {
        Ok(self.all_addresses()?.into_iter().filter(Address::is_own).collect())
    }

    /// Those of every scope, and the virtual ones.
    pub(crate) fn all_addresses(&self) -> io::Result<Vec<Address>> {
        self.dump(Message::GetAddress(AddressMessage::default()), |answer| match answer {
            Message::NewAddress(address) => Address::read(address),
            _ => None,
        })
    }

    /// Adds a virtual address, or sets its remaining lifetime.
    pub(crate) fn add_virtual_address(&self, link: u32, ip: IpAddr, seconds: NonZeroU32) -> io::Result<()> {
        let mut message = address_message(link, ip.into());
        // The preferred lifetime stays 0.
        let mut lifetimes = CacheInfo::default();
        lifetimes.ifa_valid = seconds.get().min(MAX_VIRTUAL_LIFETIME_SECONDS);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
        if ip.is_ipv6() {
            message
                .attributes
                .push(AddressAttribute::Flags(AddressFlags::Nodad | AddressFlags::Noprefixroute));
        }
        self.change(Message::NewAddress(message), UPSERT)
    }

    pub(crate) fn add_address(&self, link: u32, net: IpNet) -> io::Result<()> {
        self.change(Message::NewAddress(address_message(link, net)), UPSERT)
    }

    pub(crate) fn delete_address(&self, link: u32, net: IpNet) -> io::Result<()> {
        self.delete(Message::DelAddress(address_message(link, net)))
    }

    /// The ID by which links here name another network namespace.
    pub(crate) fn netns_id(&self, netns: &File) -> io::Result<Option<i32>> {
        let mut message = NsidMessage::default();
        message.attributes.push(NsidAttribute::Fd(netns.as_raw_fd().cast_unsigned()));
        let mut found = None;
        self.request(Message::GetNsId(message), 0, |answer| {
            if let Message::NewNsId(answer) = answer {
                found = answer.attributes.iter().find_map(|attribute| match attribute {
                    NsidAttribute::Id(id) if *id >= 0 => Some(*id),
                    _ => None,
                });
            }
        })?;
        Ok(found)
    }
}
