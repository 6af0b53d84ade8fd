//! The interface and address by which a node reaches the others. Flannel: `ipmatch.LookupExtIface`.

use std::net::IpAddr;

use skiff_nftables::Family;

use crate::cni::BRIDGE;
use crate::netlink::link::{Address, Link};
use crate::netlink::route::Route;
use crate::{Config, Error};

/// Ethernet's MTU, for a node whose interface is not known.
const DEFAULT_MTU: u32 = 1500;
/// The largest MTU of a veth.
const MAX_MTU: u32 = 65535;

/// The host's network, as far as the overlay reads it.
pub(super) struct Host {
    pub(super) links: Vec<Link>,
    pub(super) addresses: Vec<Address>,
    pub(super) routes: Vec<Route>,
}

pub(super) struct Underlay<'a> {
    /// `None` where no interface is known.
    pub(super) link: Option<&'a Link>,
    /// `None` where the node has no address of the family.
    pub(super) ip: Option<IpAddr>,
}

impl Underlay<'_> {
    pub(super) fn mtu(&self) -> u32 {
        self.link.map_or(DEFAULT_MTU, |link| link.mtu.min(MAX_MTU))
    }
}

impl Host {
    pub(super) fn link(&self, name: &str) -> Option<&Link> {
        self.links.iter().find(|link| link.name == name)
    }

    fn link_at(&self, index: u32) -> Option<&Link> {
        let is_overlay = |link: &Link| link.name == BRIDGE || link.name.starts_with("flannel");
        self.links.iter().find(|link| link.index == index && !is_overlay(link))
    }

    fn link_with(&self, ip: IpAddr) -> Option<&Link> {
        self.addresses
            .iter()
            .filter(|address| address.net.addr() == ip)
            .find_map(|found| self.link_at(found.link))
    }

    /// `--flannel-iface`, else the interface of the node's address, else that of the default route.
    pub(super) fn underlay(
        &self,
        config: &Config,
        family: Family,
        chosen: Option<IpAddr>,
    ) -> Result<Underlay<'_>, Error> {
        let named = config
            .interface
            .as_ref()
            .map(|name| self.link(name).ok_or_else(|| Error::UnknownInterface(name.clone())));
        let named = named.transpose()?;
        let is_named = |link: &Link| named.is_none_or(|named| named.index == link.index);
        let known = chosen.iter().chain(&config.node_ips).filter(|ip| Family::of(**ip) == family);
        let exact =
            known.copied().find_map(|ip| Some((self.link_with(ip).filter(|link| is_named(link))?, ip)));

        let mut defaults: Vec<&Route> =
            self.routes.iter().filter(|route| route.destination.prefix_len() == 0).collect();
        defaults.sort_by_key(|route| (Family::of(route.destination.addr()) != family, route.metric));
        let by_address = config.node_ips.iter().filter_map(|ip| self.link_with(*ip));
        let by_route = defaults.into_iter().filter_map(|route| self.link_at(route.link?));
        let links: Vec<&Link> = match named {
            Some(named) => vec![named],
            None => by_address.chain(by_route).filter(|link| !link.loopback).collect(),
        };
        let first_address = |link: &Link| {
            let on_link =
                |address: &&Address| address.link == link.index && Family::of(address.net.addr()) == family;
            self.addresses
                .iter()
                .filter(on_link)
                .min_by_key(|address| !address.preferred)
                .map(|found| found.net.addr())
        };
        let found = exact.or_else(|| links.iter().find_map(|link| Some((*link, first_address(link)?))));
        // An address on lo is routed over another interface, whose MTU counts.
        let link = found.map(|(link, _)| link).into_iter().chain(links).find(|link| !link.loopback);
        Ok(Underlay { link, ip: found.map(|(_, ip)| ip) })
    }

    /// Whether an address is on the same link as the node, without a router between.
    pub(super) fn is_on_link(&self, link: &Link, ip: IpAddr) -> bool {
        let covering = self.routes.iter().filter(|route| route.destination.contains(&ip));
        let best = covering.min_by_key(|route| (u8::MAX - route.destination.prefix_len(), route.metric));
        best.is_some_and(|route| route.gateway.is_none() && route.link == Some(link.index))
    }
}
