//! The ports that processes of the host have bound at the node's addresses.
//!
//! A trial bind would not do: it also fails for a listener on loopback, such as systemd-resolved's on port 53.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use skiff_nftables::sockets::{Listener, listeners};

use crate::port::{Conflict, Port, Protocol};

type Bound = BTreeMap<Port, IpAddr>;

/// The built-in DNS has it at the addresses of every node, so as a conflict it would leave a Service, such as that of
/// another CoreDNS, no node for its other ports. The service proxy leaves those addresses to the socket.
const DNS_METRICS: Port = Port { protocol: Protocol::Tcp, number: 9153 };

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
    /// Reads the kernel's tables. The service proxy leaves a socket on any other of the host's addresses alone.
    pub(crate) async fn scan(
        &mut self,
        wanted: BTreeSet<Port>,
        served: &BTreeSet<Port>,
        addresses: Vec<IpAddr>,
    ) {
        self.wanted.clone_from(&wanted);
        let bound =
            tokio::task::spawn_blocking(move || Ok(conflicts(listeners()?, &wanted, &addresses))).await;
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

fn conflicts(listeners: BTreeSet<Listener>, wanted: &BTreeSet<Port>, addresses: &[IpAddr]) -> Bound {
    let mut bound = Bound::new();
    for Listener { protocol, port: number, address } in listeners {
        let protocol = Protocol::ALL.into_iter().find(|known| *known as u8 == protocol);
        if let Some(port) = protocol.map(|protocol| Port { protocol, number })
            && wanted.contains(&port)
            && (address.is_unspecified() || addresses.contains(&address) && port != DNS_METRICS)
        {
            bound.entry(port).or_insert(address);
        }
    }
    bound
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(protocol: Protocol, number: u16) -> Port {
        Port { protocol, number }
    }

    #[test]
    fn only_sockets_on_all_addresses_or_on_the_nodes_conflict() {
        let addresses =
            ["0.0.0.0", "::", "10.77.0.1", "192.168.122.1", "127.0.0.53"].map(|ip| ip.parse().unwrap());
        let listeners = (1..).zip(addresses).map(|(port, address)| Listener { protocol: 17, port, address });
        let wanted =
            (1..=5).flat_map(|number| Protocol::ALL.map(|protocol| port(protocol, number))).collect();
        let bound = conflicts(listeners.collect(), &wanted, &addresses[2..3]);
        assert_eq!(Vec::from_iter(bound.keys().map(Port::to_string)), ["1/UDP", "2/UDP", "3/UDP"]);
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
