//! Networks that are given out in ranges of one size, each to one node.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// How long the common part of the addresses on a node is: of IPv4 and of IPv6.
const LENGTHS: (u32, u32) = (24, 64);

/// The networks of pods, of which every node gets a range each: one for IPv4, for IPv6, or both.
#[derive(Debug, Clone)]
pub struct PodNetworks(Vec<Pool>);

/// One of them.
#[derive(Debug, Clone)]
struct Pool {
    network: Network,
    /// By the number of the first range and who has it: that of the last one.
    taken: BTreeMap<(u128, String), u128>,
    /// What was given back rests until all others had their turn.
    next: u128,
}

#[derive(Debug, Clone, Copy)]
struct Network {
    is_v4: bool,
    first: u128,
    length: u32,
}

impl Network {
    fn parse(text: &str) -> Result<Network, String> {
        let wrong = || format!("{text:?} is no network, as 10.42.0.0/16");
        let (address, length) = text.trim().split_once('/').ok_or_else(wrong)?;
        let length: u32 = length.parse().map_err(|_| wrong())?;
        let (number, is_v4) = match address.parse().map_err(|_| wrong())? {
            IpAddr::V4(address) => (u128::from(u32::from(address)), true),
            IpAddr::V6(address) => (u128::from(address), false),
        };
        let network = Network { is_v4, first: number, length };
        if length > network.bits() {
            return Err(wrong());
        }
        Ok(Network { first: number & !network.rest(), ..network })
    }

    fn bits(self) -> u32 {
        if self.is_v4 { 32 } else { 128 }
    }

    /// The addresses that differ within it, as a mask.
    fn rest(self) -> u128 {
        match self.bits() - self.length {
            128 => u128::MAX,
            bits => (1 << bits) - 1,
        }
    }
}

impl Pool {
    /// How many bits of an address differ within a range.
    fn inner(&self) -> u32 {
        self.network.bits() - if self.network.is_v4 { LENGTHS.0 } else { LENGTHS.1 }
    }

    /// The number of the last range.
    fn last(&self) -> u128 {
        self.network.rest() >> self.inner()
    }

    fn free_from(&self, start: u128) -> Option<u128> {
        let mut free = start;
        for ((first, _), last) in &self.taken {
            if *first > free {
                break;
            }
            free = free.max(last.saturating_add(1));
        }
        (free <= self.last()).then_some(free)
    }

    /// Gives a range to a node: the one that was meant for it already, if there is one.
    fn take(&mut self, node: &str) -> Option<String> {
        let known = self.taken.keys().find(|(_, owner)| owner == node).map(|(number, _)| *number);
        let number = known.or_else(|| self.free_from(self.next)).or_else(|| self.free_from(0))?;
        self.taken.insert((number, node.to_owned()), number);
        self.next = number + 1;
        let address = self.network.first + (number << self.inner());
        Some(match self.network.is_v4 {
            // The number was made of one.
            true => format!("{}/{}", Ipv4Addr::from(u32::try_from(address).unwrap_or(u32::MAX)), LENGTHS.0),
            false => format!("{}/{}", Ipv6Addr::from(address), LENGTHS.1),
        })
    }

    /// Notes that somebody has all that this pool and a network have in common.
    fn occupy(&mut self, network: Network, owner: &str) {
        let (own, other) = (self.network, network);
        let first = own.first.max(other.first);
        let last = (own.first | own.rest()).min(other.first | other.rest());
        if own.is_v4 == other.is_v4 && first <= last {
            let number = |address: u128| (address - own.first) >> self.inner();
            let (first, last) = (number(first), number(last));
            self.taken.insert((first, owner.to_owned()), last);
        }
    }
}

impl PodNetworks {
    /// Networks as `10.42.0.0/16`.
    ///
    /// # Errors
    /// A sentence: one is none, has no room for a node, or is one too many.
    pub fn new(networks: &[String]) -> Result<PodNetworks, String> {
        let mut pools: Vec<Pool> = Vec::new();
        for text in networks {
            let network = Network::parse(text)?;
            let length = if network.is_v4 { LENGTHS.0 } else { LENGTHS.1 };
            if network.length > length {
                return Err(format!(
                    "{text:?} has no room for a node, which gets a network of the length {length}"
                ));
            }
            if pools.iter().any(|pool| pool.network.is_v4 == network.is_v4) {
                return Err(format!("{text:?} is one too many: there is one for IPv4 and one for IPv6"));
            }
            pools.push(Pool { network, taken: BTreeMap::new(), next: 0 });
        }
        if pools.is_empty() {
            return Err("there must be a network".to_owned());
        }
        Ok(PodNetworks(pools))
    }

    /// The same where no node gets what others are for, as the networks of services.
    ///
    /// # Errors
    /// A sentence: one is no network.
    pub fn without(mut self, others: &[String]) -> Result<PodNetworks, String> {
        for other in others {
            let other = Network::parse(other)?;
            self.0.iter_mut().for_each(|pool| pool.occupy(other, ""));
        }
        Ok(self)
    }

    /// Ranges for a node, one of each network; `None` where there is none left of one.
    pub(super) fn take(&mut self, node: &str) -> Option<Vec<String>> {
        let ranges: Option<Vec<String>> = self.0.iter_mut().map(|pool| pool.take(node)).collect();
        if ranges.is_none() {
            self.release(node);
        }
        ranges
    }

    /// Notes what a node has, and nothing else of what it had.
    pub(super) fn occupy(&mut self, node: &str, ranges: &[&str]) {
        self.release(node);
        // Whatever else a node says of itself is in nobody's way.
        for range in ranges.iter().filter_map(|range| Network::parse(range).ok()) {
            self.0.iter_mut().for_each(|pool| pool.occupy(range, node));
        }
    }

    /// Takes back what a node has.
    pub(super) fn release(&mut self, node: &str) {
        self.keep(|owner| owner != node);
    }

    /// Takes back what others than these nodes have.
    pub(super) fn keep(&mut self, is_there: impl Fn(&str) -> bool) {
        for pool in &mut self.0 {
            pool.taken.retain(|(_, owner), _| owner.is_empty() || is_there(owner));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn networks(texts: &[&str]) -> Result<PodNetworks, String> {
        PodNetworks::new(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn each_range_is_given_out_once() {
        let mut networks = networks(&["10.42.0.0/22", "fd00:42::/56"]).unwrap();
        let mut take = |node: &str| networks.take(node).map(|ranges| ranges.join(" "));
        assert_eq!(take("a").unwrap(), "10.42.0.0/24 fd00:42::/64");
        assert_eq!(take("b").unwrap(), "10.42.1.0/24 fd00:42:0:1::/64");
        assert_eq!(take("a").unwrap(), "10.42.0.0/24 fd00:42::/64", "what was meant for it");
        networks.occupy("c", &["10.42.2.0/24"]);
        assert!(networks.take("d").unwrap()[0].starts_with("10.42.3.0/"));
        assert_eq!(networks.take("e"), None);
        networks.release("b");
        assert_eq!(networks.take("e").unwrap()[0], "10.42.1.0/24");
    }

    #[test]
    fn what_was_given_back_rests() {
        let mut networks = networks(&["10.42.0.0/16"]).unwrap();
        networks.take("a");
        networks.release("a");
        assert_eq!(networks.take("b").unwrap(), ["10.42.1.0/24"]);
    }

    #[test]
    fn what_others_have_is_left_out() {
        let others = ["10.42.0.0/23", "10.43.0.0/16", "::/0"].map(str::to_owned);
        let mut networks = networks(&["10.42.0.0/22"]).unwrap().without(&others).unwrap();
        networks.occupy("odd", &["10.42.2.128/25", "192.168.0.0/24", "nonsense"]);
        assert_eq!(networks.take("a").unwrap(), ["10.42.3.0/24"]);
        networks.keep(|_| false);
        assert_eq!(networks.take("b").unwrap(), ["10.42.2.0/24"]);
        assert!(networks.take("c").is_some() && networks.take("d").is_none(), "services keep theirs");
    }

    #[test]
    fn networks_are_checked() {
        let wrong = [
            (&["10.42.0.0/25"][..], "no room for a node"),
            (&["fd00::/65"], "no room for a node"),
            (&["10.42.0.0"], "is no network"),
            (&["10.42.0.0/33"], "is no network"),
            (&["x/16"], "is no network"),
            (&["10.42.0.0/16", "10.44.0.0/16"], "one too many"),
            (&[], "must be"),
        ];
        for (texts, expected) in wrong {
            let error = networks(texts).unwrap_err();
            assert!(error.contains(expected), "{texts:?}: {error}");
        }
        assert!(networks(&["0.0.0.0/0", "::/0"]).unwrap().take("a").is_some());
    }

    proptest! {
        /// Nodes come and go: no two have the same range, and all ranges are used.
        #[test]
        fn nobody_shares(steps in prop::collection::vec((0u8..24, any::<bool>()), 1..200)) {
            let mut networks = networks(&["10.42.0.0/20"]).unwrap();
            let mut have: BTreeMap<u8, String> = BTreeMap::new();
            for (node, comes) in steps {
                if comes {
                    let range = networks.take(&node.to_string());
                    prop_assert_eq!(range.is_some(), have.len() < 16 || have.contains_key(&node));
                    have.extend(range.map(|range| (node, range[0].clone())));
                } else {
                    networks.release(&node.to_string());
                    have.remove(&node);
                }
                prop_assert_eq!(have.values().collect::<BTreeSet<_>>().len(), have.len());
            }
        }
    }
}
