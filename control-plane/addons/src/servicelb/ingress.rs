//! Which addresses a Service's status lists.

use std::collections::BTreeSet;
use std::net::IpAddr;

use skiff_kube::Cached;
use skiff_kube::core::{LoadBalancerIngress, Node};
use skiff_servicelb::annotation;

use crate::node::PartialNode;

/// What a node offers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Offer {
    /// The entries of the Services that it serves; none unless it is Ready.
    pub(super) services: BTreeSet<String>,
    external: Vec<IpAddr>,
    internal: Vec<IpAddr>,
}

impl Offer {
    pub(super) fn of(node: &Cached<Node>) -> Offer {
        let node = PartialNode::of(node);
        let served = node.annotation(annotation::KEY).filter(|_| node.is_ready());
        Offer {
            services: annotation::parse(served.unwrap_or_default()),
            external: node.addresses("ExternalIP"),
            internal: node.addresses("InternalIP"),
        }
    }
}

/// The nodes' external addresses if any has one, else their internal ones; in the order of the Service's families.
pub(super) fn ingress(offers: &[&Offer], families: &[String]) -> Vec<LoadBalancerIngress> {
    let mut addresses: BTreeSet<IpAddr> = offers.iter().flat_map(|offer| &offer.external).copied().collect();
    if addresses.is_empty() {
        addresses.extend(offers.iter().flat_map(|offer| &offer.internal));
    }
    let of_family = |is_v6: bool| addresses.iter().filter(move |address| address.is_ipv6() == is_v6);
    // Under VIP, proxies short-circuit what is sent to the address. Another node's own needs none of that, but a
    // router may not reflect its public one.
    let internal: BTreeSet<&IpAddr> = offers.iter().flat_map(|offer| &offer.internal).collect();
    let entry = |address: &IpAddr| LoadBalancerIngress {
        ip: Some(address.to_string()),
        ip_mode: Some(if internal.contains(address) { "Proxy" } else { "VIP" }.to_owned()),
        ..LoadBalancerIngress::default()
    };
    families.iter().flat_map(|family| of_family(family == "IPv6")).map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_addresses_come_before_internal_ones_in_the_order_of_families() {
        let parse = |list: &str| list.split_whitespace().map(|address| address.parse().unwrap()).collect();
        let offer = |internal, external| Offer {
            internal: parse(internal),
            external: parse(external),
            ..Offer::default()
        };
        let (a, b) = (offer("10.0.0.10 fd00::a", ""), offer("10.0.0.9 fd00::9", ""));
        let (c, d) = (offer("10.0.0.3", "192.0.2.1"), offer("10.0.0.4", "192.0.2.1"));
        let listed = |offers: &[&Offer], families: &str| {
            let families: Vec<String> = families.split(' ').map(str::to_owned).collect();
            ingress(offers, &families).into_iter().filter_map(|entry| entry.ip).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(listed(&[&a, &b], "IPv4"), "10.0.0.9 10.0.0.10");
        assert_eq!(listed(&[&a, &b], "IPv6 IPv4"), "fd00::9 fd00::a 10.0.0.9 10.0.0.10");
        assert_eq!(listed(&[&a, &c, &d], "IPv4 IPv6"), "192.0.2.1");
        assert_eq!(listed(&[], "IPv4"), "");
        let mode = |offer: &Offer| ingress(&[offer], &["IPv4".to_owned()]).remove(0).ip_mode.unwrap();
        assert_eq!([&a, &c, &offer("192.0.2.1", "192.0.2.1")].map(mode), ["Proxy", "VIP", "Proxy"]);
    }
}
