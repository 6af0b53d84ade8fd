//! ICMP echo (RFC 792 and 4443), which a peer's kernel answers whether or not its agent runs.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;

/// The size of an echo without data.
const HEADER: usize = 8;

pub(crate) fn checksum(packet: &[u8]) -> u16 {
    let word = |pair: &[u8]| u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    let mut sum: u32 = packet.chunks(2).map(word).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

/// Whether an IP packet of `size` bytes is echoed in time. A path MTU that the kernel has learned fragments
/// it, as it would a pod's.
///
/// # Errors
/// No raw socket can be opened.
pub(crate) async fn echo(to: IpAddr, size: u32, timeout: Duration) -> io::Result<bool> {
    let (domain, protocol, request_type, reply_type, ip_header) = match to {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, 8, 0, 20),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, 128, 129, 40),
    };
    let socket = Socket::new(domain, Type::RAW, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if socket.connect(&SocketAddr::new(to, 0).into()).is_err() {
        return Ok(false);
    }
    // Only send and recv are used, which are the same for every datagram socket.
    let socket = UdpSocket::from_std(socket.into())?;

    let id: [u8; 4] = rand::random();
    let mut request = vec![0; (size as usize).saturating_sub(ip_header).max(HEADER)];
    request[0] = request_type;
    request[4..HEADER].copy_from_slice(&id);
    if to.is_ipv4() {
        let checksum = checksum(&request);
        request[2..4].copy_from_slice(&checksum.to_be_bytes());
    }
    let exchange = async {
        socket.send(&request).await?;
        let mut buffer = [0; 128];
        loop {
            let length = socket.recv(&mut buffer).await?;
            // An IPv4 socket delivers the IP header too.
            let start = if to.is_ipv4() { usize::from(buffer[0] & 15) * 4 } else { 0 };
            let reply = buffer[..length].get(start..start + HEADER);
            if reply.is_some_and(|reply| reply[0] == reply_type && reply[4..] == id) {
                return io::Result::Ok(());
            }
        }
    };
    Ok(matches!(tokio::time::timeout(timeout, exchange).await, Ok(Ok(()))))
}
