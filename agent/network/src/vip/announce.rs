//! Gratuitous ARP (RFC 5227, section 3) and unsolicited neighbour advertisements (RFC 4861, section 7.2.6).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, sendto};
use socket2::{Domain, Socket, Type};

use crate::flannel::icmp::checksum;
use crate::netlink::link::Mac;

const BROADCAST: [u8; 6] = [0xff; 6];
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
/// The types and lengths of the addresses of Ethernet and IPv4.
const ARP_HEADER: [u8; 6] = [0, 1, 0x08, 0, 6, 4];
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_MAC: [u8; 6] = [0x33, 0x33, 0, 0, 0, 1];
const ETHERTYPE_IPV6: [u8; 2] = [0x86, 0xdd];
const ICMPV6: u8 = 58;
/// Receivers drop neighbour discovery with any other.
const HOP_LIMIT: u8 = 255;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
const OVERRIDE: u8 = 0x20;
/// The type and length of the option with the target's link-layer address.
const TARGET_OPTION: [u8; 2] = [2, 1];

/// A packet socket that receives nothing.
pub(super) fn socket() -> io::Result<Socket> {
    Socket::new(Domain::PACKET, Type::RAW, None)
}

/// Announces on a link that `ip` is at `mac`.
pub(super) fn send(link: u32, mac: Mac, ip: IpAddr) -> io::Result<()> {
    let mut links = nix::ifaddrs::getifaddrs()?.filter_map(|entry| entry.address?.as_link_addr().copied());
    let to = links.find(|found| found.ifindex() == link as usize).ok_or(io::ErrorKind::NotFound)?;
    let frames = match ip {
        // Some devices heed only one of the two.
        IpAddr::V4(ip) => vec![arp(ARP_REQUEST, mac, ip), arp(ARP_REPLY, mac, ip)],
        IpAddr::V6(ip) => vec![advertisement(mac, ip)],
    };
    let socket = socket()?;
    for frame in frames {
        sendto(socket.as_raw_fd(), &frame, &to, MsgFlags::MSG_DONTWAIT)?;
    }
    Ok(())
}

fn arp(operation: u8, Mac(mac): Mac, ip: Ipv4Addr) -> Vec<u8> {
    let (ip, target) = (ip.octets(), if operation == ARP_REPLY { mac } else { [0; 6] });
    [&BROADCAST[..], &mac, &ETHERTYPE_ARP, &ARP_HEADER, &[0, operation], &mac, &ip, &target, &ip].concat()
}

fn advertisement(Mac(mac): Mac, ip: Ipv6Addr) -> Vec<u8> {
    let (from, to) = (ip.octets(), ALL_NODES.octets());
    let head = [NEIGHBOUR_ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0];
    let mut message = [&head[..], &from, &TARGET_OPTION, &mac].concat();
    let length = message.len() as u8;
    let sum = checksum(&[&from[..], &to, &[0, 0, 0, length, 0, 0, 0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let ipv6 = [6 << 4, 0, 0, 0, 0, length, ICMPV6, HOP_LIMIT];
    [&ALL_NODES_MAC[..], &mac, &ETHERTYPE_IPV6, &ipv6, &from, &to, &message].concat()
}
