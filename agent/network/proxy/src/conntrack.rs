//! Deletes conntrack entries that keep a client from a Service. A UDP flow has no end, so a client that goes on
//! sending would otherwise stay with a dead endpoint, or with none, for good.
//!
//! Upstream: `pkg/proxy/conntrack`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use netlink_packet_netfilter::NetfilterMessageInner;
use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute, ConntrackMessage, IPTuple, ProtoTuple, Status, Tuple,
};
use rtnetlink::packet_core::Nla;
use skiff_nftables::Family;
use skiff_nftables::netlink::{NLM_F_DUMP, Socket};

use crate::netlink;
use crate::route::{Backends, Frontend, Protocol};

/// The attributes that tell an entry from others with its tuple: `CTA_ID` and `CTA_ZONE`.
const IDENTITY: [u16; 2] = [12, 18];
/// Entries that one pass over the table deletes.
const MAX_BATCH: usize = 16_384;

/// One clean-up of a family.
pub(crate) struct Cleanup {
    pub(crate) family: Family,
    /// The frontends in force.
    pub(crate) frontends: BTreeMap<Frontend, Arc<Backends>>,
    /// UDP frontends that were in force, and may be gone.
    pub(crate) former: BTreeSet<Frontend>,
    pub(crate) service_cidrs: Vec<IpNet>,
    pub(crate) exempt: Vec<IpAddr>,
}

/// A conntrack entry.
struct Flow {
    protocol: Protocol,
    /// What the client sent to.
    destination: SocketAddr,
    /// Who answers.
    responder: SocketAddr,
    status: Status,
}

impl Cleanup {
    /// Gives the number of deleted entries. Blocks.
    pub(crate) fn run(&self) -> io::Result<usize> {
        let local = netlink::local_addresses()?;
        let socket = Socket::netfilter()?;
        let mut deleted = 0;
        loop {
            let mut stale = Vec::new();
            let dump = netlink::netfilter(self.family, ConntrackMessage::Get(Vec::new()));
            socket.each(NLM_F_DUMP, dump, |answer| {
                if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)) = answer.inner
                    && stale.len() < MAX_BATCH
                    && Flow::read(&attributes).is_some_and(|flow| self.is_stale(&flow, &local))
                {
                    // A request without a tuple would empty the table; a `Flow` has one.
                    stale.push(attributes.into_iter().filter(identifies).collect());
                }
            })?;
            let (before, more) = (deleted, stale.len() == MAX_BATCH);
            for entry in stale {
                match socket.each(0, netlink::netfilter(self.family, ConntrackMessage::Delete(entry)), drop) {
                    Ok(()) => deleted += 1,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            if !more || deleted == before {
                return Ok(deleted);
            }
        }
    }

    fn is_stale(&self, flow: &Flow, local: &BTreeSet<IpAddr>) -> bool {
        let (ip, translated) = (flow.destination.ip(), flow.status.contains(Status::DstNat));
        if self.exempt.contains(&ip) || ip.is_loopback() && !translated {
            return false;
        }
        let at = |address| Frontend { address, protocol: flow.protocol, port: flow.destination.port() };
        let candidates = [Some(at(Some(ip))), (local.contains(&ip) || ip.is_loopback()).then(|| at(None))];
        let mut candidates = candidates.iter().flatten();
        let backends = candidates.clone().find_map(|frontend| self.frontends.get(frontend));
        match (flow.protocol, backends) {
            (Protocol::Udp, Some(backends)) => backends.serving.binary_search(&flow.responder).is_err(),
            (Protocol::Udp, None) => {
                let cluster_ip = self.service_cidrs.iter().any(|cidr| cidr.contains(&ip));
                translated && (cluster_ip || candidates.any(|frontend| self.former.contains(frontend)))
            }
            // A handshake that began without the rules would be repeated untranslated until it times out.
            (_, Some(_)) => !translated && !flow.status.contains(Status::SeenReply),
            (_, None) => false,
        }
    }
}

fn identifies(attribute: &ConntrackAttribute) -> bool {
    match attribute {
        ConntrackAttribute::CtaTupleOrig(_) => true,
        ConntrackAttribute::Other(other) => IDENTITY.contains(&other.kind()),
        _ => false,
    }
}

impl Flow {
    fn read(attributes: &[ConntrackAttribute]) -> Option<Flow> {
        let (mut original, mut reply, mut status) = (None, None, None);
        for attribute in attributes {
            match attribute {
                ConntrackAttribute::CtaTupleOrig(tuple) => original = read_tuple(tuple),
                ConntrackAttribute::CtaTupleReply(tuple) => reply = read_tuple(tuple),
                ConntrackAttribute::CtaStatus(bits) => status = Some(*bits),
                _ => {}
            }
        }
        let ((protocol, _, destination), (_, responder, _)) = (original?, reply?);
        Some(Flow { protocol, destination, responder, status: status? })
    }
}

/// The protocol, source and destination.
fn read_tuple(tuple: &[Tuple]) -> Option<(Protocol, SocketAddr, SocketAddr)> {
    let (mut protocol, mut ips, mut ports) = (None, [None; 2], [None; 2]);
    for part in tuple {
        match part {
            Tuple::Ip(fields) => fields.iter().for_each(|field| match field {
                IPTuple::SourceAddress(ip) => ips[0] = Some(*ip),
                IPTuple::DestinationAddress(ip) => ips[1] = Some(*ip),
                _ => {}
            }),
            Tuple::Proto(fields) => fields.iter().for_each(|field| match field {
                ProtoTuple::Protocol(number) => protocol = Protocol::of_number((*number).into()),
                ProtoTuple::SourcePort(port) => ports[0] = Some(*port),
                ProtoTuple::DestinationPort(port) => ports[1] = Some(*port),
                _ => {}
            }),
            _ => {}
        }
    }
    Some((protocol?, SocketAddr::new(ips[0]?, ports[0]?), SocketAddr::new(ips[1]?, ports[1]?)))
}
