//! The ports that the node itself listens on, which no Service may take. Upstream captures them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use skiff_nftables::sockets::Listener;

use crate::route::{Frontend, Protocol};

/// Where Linux begins its ephemeral ports by default.
const FIRST_EPHEMERAL: u16 = 32_768;

#[derive(Default)]
pub(crate) struct Sockets {
    last_scan: Option<BTreeSet<Listener>>,
    lasting: BTreeSet<Listener>,
}

impl Sockets {
    /// Takes a scan. Gives the ports that have changed.
    pub(crate) fn update(&mut self, scan: BTreeSet<Listener>) -> BTreeSet<u16> {
        // A UDP client looks like a server, and may draw a served port for a moment.
        let lasts = |socket: &&Listener| {
            socket.protocol != Protocol::Udp.number()
                || socket.port < FIRST_EPHEMERAL
                || self.last_scan.as_ref().is_none_or(|last| last.contains(socket))
        };
        let lasting: BTreeSet<Listener> = scan.iter().filter(lasts).copied().collect();
        let changed = lasting.symmetric_difference(&self.lasting).map(|socket| socket.port).collect();
        *self = Sockets { last_scan: Some(scan), lasting };
        changed
    }

    /// The addresses that are bound at a frontend's port.
    pub(crate) fn bound(&self, frontend: Frontend) -> impl Iterator<Item = IpAddr> {
        let (protocol, port) = (frontend.protocol.number(), frontend.port);
        let from = self.lasting.range(Listener { protocol, port, address: Ipv4Addr::UNSPECIFIED.into() }..);
        from.take_while(move |at| (at.protocol, at.port) == (protocol, port)).map(|socket| socket.address)
    }
}
