//! Permanent entries of a link's ARP and NDP tables, and of a VXLAN device's FDB.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};

use super::link::Mac;
use super::{Netlink, UPSERT, family};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Table {
    /// From an IP address to a MAC.
    Neighbours,
    /// From a MAC to the IP address of its VTEP.
    Fdb,
}

pub(crate) type Entry = (IpAddr, Mac);

fn message(table: Table, link: u32, (ip, mac): Entry) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.ifindex = link;
    message.header.state = NeighbourState::Permanent;
    (message.header.family, message.header.flags) = match table {
        Table::Neighbours => (family(ip), NeighbourFlags::empty()),
        Table::Fdb => (AddressFamily::Bridge, NeighbourFlags::Own),
    };
    let destination = match ip {
        IpAddr::V4(ip) => NeighbourAddress::Inet(ip),
        IpAddr::V6(ip) => NeighbourAddress::Inet6(ip),
    };
    message.attributes = vec![
        NeighbourAttribute::Destination(destination),
        NeighbourAttribute::LinkLayerAddress(mac.0.into()),
    ];
    message
}

/// Whether the state has NUD_PERMANENT, among others perhaps.
fn is_permanent(message: &NeighbourMessage) -> bool {
    u16::from(message.header.state) & u16::from(NeighbourState::Permanent) != 0
}

pub(super) fn entry(message: NeighbourMessage) -> Option<Entry> {
    let (mut ip, mut mac) = (None, None);
    for attribute in message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => ip = Some(address.into()),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)) => ip = Some(address.into()),
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                let ipv4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
                ip = ipv4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok();
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes.try_into().ok().map(Mac),
            _ => {}
        }
    }
    ip.zip(mac)
}

impl Netlink {
    pub(crate) fn entries(&self, table: Table, link: u32) -> io::Result<BTreeSet<Entry>> {
        let mut request = NeighbourMessage::default();
        if table == Table::Fdb {
            request.header.family = AddressFamily::Bridge;
        }
        let entries = self.dump(Message::GetNeighbour(request), |answer| match answer {
            Message::NewNeighbour(found) if found.header.ifindex == link && is_permanent(&found) => {
                entry(found)
            }
            _ => None,
        });
        entries.map(BTreeSet::from_iter)
    }

    pub(crate) fn replace_entry(&self, table: Table, link: u32, entry: Entry) -> io::Result<()> {
        self.change(Message::NewNeighbour(message(table, link, entry)), UPSERT)
    }

    pub(crate) fn delete_entry(&self, table: Table, link: u32, entry: Entry) -> io::Result<()> {
        self.delete(Message::DelNeighbour(message(table, link, entry)))
    }
}
