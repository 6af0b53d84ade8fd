//! The ports that processes of the host have bound, from `/proc/net`.
//!
//! A trial bind would not do: it also fails for a listener on loopback, such as systemd-resolved's on port 53.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::IpAddr;

use crate::port::{Conflict, Port, Protocol};

const TABLES: [(Protocol, &str); 4] = [
    (Protocol::Tcp, "/proc/net/tcp"),
    (Protocol::Tcp, "/proc/net/tcp6"),
    (Protocol::Udp, "/proc/net/udp"),
    (Protocol::Udp, "/proc/net/udp6"),
];
const TCP_LISTEN: &str = "0A";
const UDP_UNCONNECTED: &str = "07";

type Bound = BTreeMap<Port, IpAddr>;

/// Follows which of the wanted ports are bound.
#[derive(Default)]
pub(crate) struct Sockets {
    /// The ports of the last scan.
    pub(crate) wanted: BTreeSet<Port>,
    /// Those that a Service cannot have.
    pub(crate) taken: BTreeMap<Port, Conflict>,
    bound: Bound,
}

impl Sockets {
    /// Reads the kernel's tables. Sockets on loopback and on `ignored` are in no load balancer's way.
    pub(crate) async fn scan(&mut self, wanted: BTreeSet<Port>, served: &BTreeSet<Port>, ignored: &[IpAddr]) {
        self.wanted.clone_from(&wanted);
        let ignored = ignored.to_vec();
        let bound = tokio::task::spawn_blocking(move || read_all(&wanted, &ignored)).await;
        self.update(bound.unwrap_or_else(|error| Err(io::Error::other(error))), served);
    }

    fn update(&mut self, bound: io::Result<Bound>, served: &BTreeSet<Port>) {
        match bound {
            Ok(bound) => {
                // A UDP client looks like a server, and may draw a served port for a moment.
                let counts = |port: &Port| {
                    port.protocol != Protocol::Udp || !served.contains(port) || self.bound.contains_key(port)
                };
                let lasting = bound.iter().filter(|(port, _)| counts(port));
                self.taken = lasting.map(|(port, address)| (*port, Conflict::Bound(*address))).collect();
                self.bound = bound;
            }
            Err(error) => {
                let unknown = |port: &Port| (*port, Conflict::Unknown(error.to_string()));
                self.taken = self.wanted.difference(served).map(unknown).collect();
            }
        }
    }
}

fn read_all(wanted: &BTreeSet<Port>, ignored: &[IpAddr]) -> io::Result<Bound> {
    let mut bound = Bound::new();
    for (protocol, path) in TABLES {
        if wanted.iter().all(|port| port.protocol != protocol) {
            continue;
        }
        let found = match File::open(path) {
            // The kernel has no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path.ends_with('6') => continue,
            file => file.and_then(|file| read(BufReader::new(file), protocol, wanted, ignored)),
        };
        for (port, address) in found.map_err(|error| io::Error::other(format!("{path}: {error}")))? {
            bound.entry(port).or_insert(address);
        }
    }
    Ok(bound)
}

fn read(
    table: impl BufRead,
    protocol: Protocol,
    wanted: &BTreeSet<Port>,
    ignored: &[IpAddr],
) -> io::Result<Bound> {
    let mut bound = Bound::new();
    for line in table.lines().skip(1) {
        let line = line?;
        let (address, number, state) =
            parse_row(&line).ok_or_else(|| io::Error::other(format!("unexpected row {line:?}")))?;
        match (protocol, state) {
            (Protocol::Tcp, TCP_LISTEN) | (Protocol::Udp, UDP_UNCONNECTED) => {}
            // The kernel lists all listeners before the connections, of which there may be very many.
            (Protocol::Tcp, _) => break,
            _ => continue,
        }
        let port = Port { protocol, number };
        if wanted.contains(&port) && !address.is_loopback() && !ignored.contains(&address) {
            bound.entry(port).or_insert(address);
        }
    }
    Ok(bound)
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

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    fn port(protocol: Protocol, number: u16) -> Port {
        Port { protocol, number }
    }

    #[test]
    fn the_kernels_tables_show_wildcard_sockets_but_not_loopback_or_ignored_ones() {
        let (tcp, udp) = (TcpListener::bind("0.0.0.0:0").unwrap(), UdpSocket::bind("0.0.0.0:0").unwrap());
        let loopback = TcpListener::bind("127.0.0.53:0").unwrap();
        let open = [(Protocol::Tcp, tcp.local_addr()), (Protocol::Udp, udp.local_addr())]
            .map(|(protocol, address)| port(protocol, address.unwrap().port()));
        let local = port(Protocol::Tcp, loopback.local_addr().unwrap().port());
        let wanted = open.into_iter().chain([local]).collect();
        let any = IpAddr::from([0; 4]);
        assert_eq!(read_all(&wanted, &[]).unwrap(), open.map(|port| (port, any)).into());
        assert_eq!(read_all(&wanted, &[any]).unwrap(), Bound::new());
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn rows_of_both_families_are_read() {
        let table = "header\n\
            0: 0000000000000000FFFF00000100007F:0001 00000000000000000000000000000000:0000 07 0\n\
            1: 000000FD000000000000000005000000:0002 00000000000000000000000000000000:0000 07 0\n\
            2: 01004D0A:0003 02004D0A:0035 01 0\n\
            3: 01004D0A:0004 00000000:0000 07 0\n";
        let wanted = (1..=4).map(|number| port(Protocol::Udp, number)).collect();
        let bound = read(table.as_bytes(), Protocol::Udp, &wanted, &[]).unwrap();
        let shown: Vec<_> = bound.iter().map(|(port, address)| format!("{port} {address}")).collect();
        assert_eq!(shown, ["2/UDP fd00::5", "4/UDP 10.77.0.1"]);
        assert!(read("header\n0: 7F:1 0:0 07\n".as_bytes(), Protocol::Udp, &wanted, &[]).is_err());
    }

    #[test]
    fn a_served_port_outlasts_a_passing_udp_client_and_an_unreadable_table() {
        let (udp, tcp, new) = (port(Protocol::Udp, 51820), port(Protocol::Tcp, 80), port(Protocol::Udp, 53));
        let mut sockets = Sockets { wanted: [udp, tcp, new].into(), ..Sockets::default() };
        let all = || Ok([udp, tcp, new].map(|port| (port, IpAddr::from([0; 4]))).into());
        let mut taken = |bound| {
            sockets.update(bound, &[udp, tcp].into());
            sockets.taken.keys().copied().collect::<Vec<_>>()
        };
        assert_eq!(taken(all()), [tcp, new]);
        assert_eq!(taken(all()), [tcp, new, udp]);
        assert_eq!(taken(Err(io::Error::other("denied"))), [new]);
    }
}
