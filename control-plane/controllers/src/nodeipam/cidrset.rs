//! Divides the cluster CIDRs into node CIDRs of one size. Upstream: `pkg/controller/nodeipam/ipam/cidrset`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// Upstream's default for `--node-cidr-mask-size-ipv4`.
const NODE_MASK_SIZE_IPV4: u8 = 24;
/// Upstream's default for `--node-cidr-mask-size-ipv6`.
const NODE_MASK_SIZE_IPV6: u8 = 64;
/// The owner of CIDRs that no node may get.
const RESERVED: &str = "";

#[derive(Debug, thiserror::Error)]
enum CidrError {
    #[error("invalid CIDR {0:?}: expected one such as 10.42.0.0/16")]
    Invalid(String),
    #[error("{0:?} has no room for a node: each node gets a /{1}")]
    TooSmall(String, u8),
    #[error("a node CIDR of {0:?} cannot be a /{1}: the mask size must be between 1 and {2}")]
    MaskSize(String, u8, u8),
    #[error("cannot add {0:?}: at most one CIDR per IP family is allowed")]
    DuplicateFamily(String),
    #[error("at least one CIDR is required")]
    Empty,
}

fn parse(text: &str) -> Result<IpNet, CidrError> {
    text.trim().parse().map(|cidr: IpNet| cidr.trunc()).map_err(|_| CidrError::Invalid(text.to_owned()))
}

fn is_ipv4(cidr: IpNet) -> bool {
    cidr.addr().is_ipv4()
}

fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// One cluster CIDR. Its node CIDRs are indexed from 0.
#[derive(Debug, Clone)]
struct CidrSet {
    cluster: IpNet,
    node_mask_size: u8,
    /// Ranges of indexes in use: the last index, by the first index and the owner.
    used: BTreeMap<(u128, String), u128>,
    /// The first indexes in `used`, by their owner.
    owners: BTreeMap<String, Vec<u128>>,
    /// No range in `used` ends further from its first index than this.
    widest: u128,
    /// Where the next search starts, so that a released CIDR is reused last.
    next_candidate: u128,
}

impl CidrSet {
    /// The number of host bits in a node CIDR.
    fn host_bits(&self) -> u8 {
        self.cluster.max_prefix_len() - self.node_mask_size
    }

    /// The index of the node CIDR that contains an address of the cluster CIDR.
    fn index_of(&self, address: IpAddr) -> u128 {
        (to_bits(address) - to_bits(self.cluster.network())) >> self.host_bits()
    }

    fn cidr_at(&self, index: u128) -> Option<IpNet> {
        let bits = to_bits(self.cluster.network()) + (index << self.host_bits());
        let address = match self.cluster {
            IpNet::V4(_) => Ipv4Addr::from_bits(bits.try_into().ok()?).into(),
            IpNet::V6(_) => Ipv6Addr::from_bits(bits).into(),
        };
        IpNet::new(address, self.node_mask_size).ok()
    }

    fn first_free(&self, start: u128) -> Option<u128> {
        let mut free = start;
        for ((first, _), last) in self.used.range((start.saturating_sub(self.widest), String::new())..) {
            if *first > free {
                break;
            }
            free = free.max(last.saturating_add(1));
        }
        (free <= self.index_of(self.cluster.broadcast())).then_some(free)
    }

    /// Allocates a CIDR to a node, or returns the one that it was allocated before.
    fn allocate(&mut self, node: &str) -> Option<IpNet> {
        let known = self.owners.get(node).and_then(|indexes| indexes.iter().min().copied());
        let index = known.or_else(|| self.first_free(self.next_candidate)).or_else(|| self.first_free(0))?;
        self.insert(index, index, node);
        self.next_candidate = index + 1;
        self.cidr_at(index)
    }

    /// Marks as used all node CIDRs that overlap a CIDR.
    fn occupy(&mut self, cidr: IpNet, owner: &str) {
        let first = self.cluster.network().max(cidr.network());
        let last = self.cluster.broadcast().min(cidr.broadcast());
        if is_ipv4(self.cluster) == is_ipv4(cidr) && first <= last {
            self.insert(self.index_of(first), self.index_of(last), owner);
        }
    }

    fn insert(&mut self, first: u128, last: u128, owner: &str) {
        self.widest = self.widest.max(last - first);
        if self.used.insert((first, owner.to_owned()), last).is_none() {
            self.owners.entry(owner.to_owned()).or_default().push(first);
        }
    }

    fn release(&mut self, owner: &str) {
        if owner != RESERVED {
            for first in self.owners.remove(owner).unwrap_or_default() {
                self.used.remove(&(first, owner.to_owned()));
            }
        }
    }
}

/// The cluster CIDRs, for IPv4, IPv6 or both. Every node gets a pod CIDR from each.
#[derive(Debug, Clone)]
pub struct ClusterCidrs(Vec<CidrSet>);

impl ClusterCidrs {
    /// From CIDRs such as `10.42.0.0/16`.
    ///
    /// # Errors
    /// A message, if there is no CIDR, or one is invalid, too small for a node, or the second of its IP family.
    pub fn new(cidrs: &[String]) -> Result<ClusterCidrs, String> {
        ClusterCidrs::with_mask_sizes(cidrs, None, None)
    }

    /// The same, with other prefix lengths of node CIDRs than upstream's defaults.
    ///
    /// # Errors
    /// As [`ClusterCidrs::new`], or a length leaves no address for a pod.
    pub fn with_mask_sizes(
        cidrs: &[String],
        ipv4: Option<u8>,
        ipv6: Option<u8>,
    ) -> Result<ClusterCidrs, String> {
        let (ipv4, ipv6) = (ipv4.unwrap_or(NODE_MASK_SIZE_IPV4), ipv6.unwrap_or(NODE_MASK_SIZE_IPV6));
        ClusterCidrs::parse(cidrs, ipv4, ipv6).map_err(|error| error.to_string())
    }

    fn parse(cidrs: &[String], ipv4: u8, ipv6: u8) -> Result<ClusterCidrs, CidrError> {
        let mut sets: Vec<CidrSet> = Vec::new();
        for text in cidrs {
            let cluster = parse(text)?;
            let node_mask_size = if is_ipv4(cluster) { ipv4 } else { ipv6 };
            // Room for the network, the gateway, a pod and the broadcast address.
            let longest = cluster.max_prefix_len() - 2;
            if !(1..=longest).contains(&node_mask_size) {
                return Err(CidrError::MaskSize(text.clone(), node_mask_size, longest));
            }
            if cluster.prefix_len() > node_mask_size {
                return Err(CidrError::TooSmall(text.clone(), node_mask_size));
            }
            if sets.iter().any(|set| is_ipv4(set.cluster) == is_ipv4(cluster)) {
                return Err(CidrError::DuplicateFamily(text.clone()));
            }
            sets.push(CidrSet {
                cluster,
                node_mask_size,
                used: BTreeMap::new(),
                owners: BTreeMap::new(),
                widest: 0,
                next_candidate: 0,
            });
        }
        if sets.is_empty() { Err(CidrError::Empty) } else { Ok(ClusterCidrs(sets)) }
    }

    /// Excludes other CIDRs, such as the service CIDRs, from allocation.
    ///
    /// # Errors
    /// A message, if one is invalid.
    pub fn without(mut self, reserved: &[String]) -> Result<ClusterCidrs, String> {
        for text in reserved {
            let cidr = parse(text).map_err(|error| error.to_string())?;
            self.0.iter_mut().for_each(|set| set.occupy(cidr, RESERVED));
        }
        Ok(self)
    }

    /// Allocates a node one CIDR from each cluster CIDR; `None` if one of them is exhausted.
    pub(super) fn allocate(&mut self, node: &str) -> Option<Vec<String>> {
        let cidrs: Option<_> = self.0.iter_mut().map(|set| Some(set.allocate(node)?.to_string())).collect();
        if cidrs.is_none() {
            self.release(node);
        }
        cidrs
    }

    /// A cluster CIDR of a family that a node's CIDRs lack.
    pub(super) fn missing_from(&self, cidrs: &[String]) -> Option<IpNet> {
        let has = |cluster| {
            cidrs.iter().filter_map(|cidr| parse(cidr).ok()).any(|cidr| is_ipv4(cidr) == is_ipv4(cluster))
        };
        self.0.iter().map(|set| set.cluster).find(|cluster| !has(*cluster))
    }

    /// Records a node's CIDRs in place of its earlier ones. Those that are invalid or outside the cluster CIDRs
    /// conflict with nothing, and are ignored.
    pub(super) fn occupy(&mut self, node: &str, cidrs: &[String]) {
        self.release(node);
        for cidr in cidrs.iter().filter_map(|cidr| parse(cidr).ok()) {
            self.0.iter_mut().for_each(|set| set.occupy(cidr, node));
        }
    }

    /// Releases a node's CIDRs.
    pub(super) fn release(&mut self, node: &str) {
        self.0.iter_mut().for_each(|set| set.release(node));
    }

    /// Releases the CIDRs of all nodes but these.
    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        for set in &mut self.0 {
            let gone: Vec<String> = set.owners.keys().filter(|owner| !keep(owner)).cloned().collect();
            gone.iter().for_each(|owner| set.release(owner));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn cidrs(texts: &[&str]) -> Result<ClusterCidrs, String> {
        ClusterCidrs::new(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn each_cidr_is_allocated_once() {
        let mut cidrs = cidrs(&["10.42.0.0/22", "fd00:42::/56"]).unwrap();
        let mut allocate = |node: &str| cidrs.allocate(node).map(|ranges| ranges.join(" "));
        assert_eq!(allocate("a").unwrap(), "10.42.0.0/24 fd00:42::/64");
        assert_eq!(allocate("b").unwrap(), "10.42.1.0/24 fd00:42:0:1::/64");
        assert_eq!(allocate("a").unwrap(), "10.42.0.0/24 fd00:42::/64", "allocation is idempotent");
        cidrs.occupy("c", &["10.42.2.0/24".to_owned()]);
        assert!(cidrs.allocate("d").unwrap()[0].starts_with("10.42.3.0/"));
        assert_eq!(cidrs.allocate("e"), None);
        cidrs.release("b");
        assert_eq!(cidrs.allocate("e").unwrap()[0], "10.42.1.0/24");
    }

    #[test]
    fn a_released_cidr_is_reused_last() {
        let mut cidrs = cidrs(&["10.42.0.0/16"]).unwrap();
        cidrs.allocate("a");
        cidrs.release("a");
        assert_eq!(cidrs.allocate("b").unwrap(), ["10.42.1.0/24"]);
    }

    #[test]
    fn a_range_that_starts_before_the_next_candidate_is_skipped() {
        let mut cidrs = cidrs(&["10.42.0.0/16"]).unwrap();
        cidrs.allocate("a");
        cidrs.occupy("wide", &["10.42.0.0/22".to_owned()]);
        assert_eq!(cidrs.allocate("b").unwrap(), ["10.42.4.0/24"]);
    }

    #[test]
    fn service_cidrs_and_occupied_cidrs_are_skipped() {
        let others = ["10.42.0.0/23", "10.43.0.0/16", "::/0"].map(str::to_owned);
        let mut cidrs = cidrs(&["10.42.0.0/22"]).unwrap().without(&others).unwrap();
        cidrs.occupy("odd", &["10.42.2.128/25", "192.168.0.0/24", "nonsense"].map(str::to_owned));
        assert_eq!(cidrs.allocate("a").unwrap(), ["10.42.3.0/24"]);
        cidrs.retain(|_| false);
        assert_eq!(cidrs.allocate("b").unwrap(), ["10.42.2.0/24"]);
        assert!(
            cidrs.allocate("c").is_some() && cidrs.allocate("d").is_none(),
            "service CIDRs stay reserved"
        );
    }

    #[test]
    fn invalid_cluster_cidrs_are_rejected() {
        let invalid = [
            (&["10.42.0.0/25"][..], "no room for a node"),
            (&["fd00::/65"], "no room for a node"),
            (&["10.42.0.0"], "invalid CIDR"),
            (&["10.42.0.0/33"], "invalid CIDR"),
            (&["x/16"], "invalid CIDR"),
            (&["10.42.0.0/16", "10.44.0.0/16"], "at most one CIDR per IP family"),
            (&[], "at least one CIDR"),
        ];
        for (texts, expected) in invalid {
            let error = cidrs(texts).unwrap_err();
            assert!(error.contains(expected), "{texts:?}: {error}");
        }
        assert!(cidrs(&["0.0.0.0/0", "::/0"]).unwrap().allocate("a").is_some());
    }

    proptest! {
        /// As nodes are added and deleted, allocation fails only when all CIDRs are in use.
        #[test]
        fn no_two_nodes_share_a_cidr(steps in prop::collection::vec((0u8..24, any::<bool>()), 1..200)) {
            let mut cidrs = cidrs(&["10.42.0.0/20"]).unwrap();
            let mut assigned: BTreeMap<u8, String> = BTreeMap::new();
            for (node, added) in steps {
                if added {
                    let range = cidrs.allocate(&node.to_string());
                    prop_assert_eq!(range.is_some(), assigned.len() < 16 || assigned.contains_key(&node));
                    assigned.extend(range.map(|range| (node, range[0].clone())));
                } else {
                    cidrs.release(&node.to_string());
                    assigned.remove(&node);
                }
                prop_assert_eq!(assigned.values().collect::<BTreeSet<_>>().len(), assigned.len());
            }
        }
    }
}
