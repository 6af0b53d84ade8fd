//! The ports that the host listens on, from `/proc/net`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::IpAddr;

const TCP: u8 = 6;
const UDP: u8 = 17;
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

/// A listening TCP socket, or an unconnected UDP socket. VXLAN and WireGuard devices have one too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    /// The IP protocol number.
    pub protocol: u8,
    /// The port.
    pub port: u16,
    /// Unspecified for all addresses.
    pub address: IpAddr,
}

/// Those of the calling thread's network namespace. Blocks.
pub fn listeners() -> io::Result<BTreeSet<Listener>> {
    let mut found = BTreeSet::new();
    for (protocol, table) in [(TCP, "tcp"), (TCP, "tcp6"), (UDP, "udp"), (UDP, "udp6")] {
        let file = match File::open(format!("/proc/thread-self/net/{table}")) {
            // The kernel has no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && table.ends_with('6') => continue,
            file => file?,
        };
        for line in BufReader::new(file).lines().skip(1) {
            let line = line?;
            let (address, port, state) = parse_row(&line)
                .ok_or_else(|| io::Error::other(format!("unexpected row {line:?} in /proc/net/{table}")))?;
            match (protocol, state) {
                (TCP, TCP_LISTEN) | (UDP, UDP_UNCONNECTED) => {
                    found.insert(Listener { protocol, port, address })
                }
                // The kernel lists all listeners before the connections, of which there may be very many.
                (TCP, _) => break,
                _ => continue,
            };
        }
    }
    Ok(found)
}

/// The local address, the local port and the state. An address is printed as 32-bit words in the host's byte order.
fn parse_row(line: &str) -> Option<(IpAddr, u16, &str)> {
    let mut fields = line.split_ascii_whitespace();
    let ((address, port), state) = (fields.nth(1)?.split_once(':')?, fields.nth(1)?);
    let mut bytes = Vec::with_capacity(16);
    for start in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(&*bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&*bytes).ok()?).to_canonical(),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?, state))
}
