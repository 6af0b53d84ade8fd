//! The VXLAN device, with a neighbour and an FDB entry for each peer. Flannel: `pkg/backend/vxlan`.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkInfo};
use skiff_nftables::Family;
use tracing::{debug, info};

use super::conf::Conf;
use super::lease::{Data, Peer};
use crate::netlink::link::{Link, Mac};
use crate::netlink::neighbour::{Entry, Table};
use crate::netlink::{Netlink, generic};

/// With it, NAT of the outer packet and some drivers, such as vmxnet3, give wrong checksums.
pub(super) const CHECKSUM_OFFLOAD: &str = "tx-checksum-ip-generic";

/// What a device is made with.
pub(super) struct Vtep<'a> {
    pub(super) name: &'a str,
    pub(super) local: IpAddr,
    pub(super) lower: Option<u32>,
    pub(super) mac: Option<Mac>,
}

/// Keeps a device that has the right parameters, and else makes one with the former MAC.
pub(super) fn ensure(
    netlink: &Netlink,
    conf: &Conf,
    vtep: &Vtep,
    existing: Option<&Link>,
) -> io::Result<Link> {
    let mut parameters = vec![
        InfoVxlan::Id(conf.vni),
        InfoVxlan::Port(conf.port(Family::of(vtep.local))),
        InfoVxlan::Learning(false),
        match vtep.local {
            IpAddr::V4(ip) => InfoVxlan::Local(ip),
            IpAddr::V6(ip) => InfoVxlan::Local6(ip),
        },
    ];
    parameters.extend(vtep.lower.map(InfoVxlan::Link));
    if let Some(link) = existing {
        if parameters.iter().all(|parameter| link.vxlan.contains(parameter)) {
            return Ok(link.clone());
        }
        netlink.delete_link(link.index)?;
    }
    // Given at creation, so that udev does not replace it.
    let mac = vtep.mac.or(existing.and_then(|link| link.mac)).unwrap_or_else(Mac::random);
    let info = vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(parameters))];
    let link = netlink
        .add_link(vtep.name, vec![LinkAttribute::Address(mac.0.into()), LinkAttribute::LinkInfo(info)])?;
    info!(device = vtep.name, %mac, local = %vtep.local, "created the VXLAN device");
    // Only here, so that an administrator may turn it on again.
    if let Err(error) = generic::disable_feature(link.index, CHECKSUM_OFFLOAD) {
        debug!(%error, device = vtep.name, "cannot turn checksum offload off");
    }
    Ok(link)
}

/// Makes the device's entries those of these peers.
pub(super) fn set_peers(netlink: &Netlink, link: u32, peers: &[&Peer]) -> io::Result<()> {
    let mut result = Ok(());
    for table in [Table::Neighbours, Table::Fdb] {
        let entry = |peer: &&Peer| {
            let Data::Vxlan(mac) = peer.lease.data else { return None };
            Some((if table == Table::Fdb { peer.lease.public_ip } else { peer.lease.cidr.network() }, mac))
        };
        let wanted: BTreeSet<Entry> = peers.iter().filter_map(entry).collect();
        let present = netlink.entries(table, link)?;
        // One that fails holds up no other.
        for stale in present.difference(&wanted) {
            result = result.and(netlink.delete_entry(table, link, *stale));
        }
        for missing in wanted.difference(&present) {
            result = result.and(netlink.replace_entry(table, link, *missing));
        }
    }
    result
}
