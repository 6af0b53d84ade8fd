//! Turns the rules of policies into chains and sets.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Weak};

use sha2::{Digest, Sha256};
use skiff_nftables::Family;

use crate::budget::{Budget, ENTRY_STEPS};
use crate::pod::PodInfo;
use crate::ruleset::{Ruleset, Set};
use crate::size::Size;
use crate::spec::{Direction, Peers, Ports, Rule};
use crate::topology::{Endpoint, Topology};

/// A name for something that users wrote.
pub(crate) fn id(value: impl Debug) -> String {
    Sha256::digest(format!("{value:?}"))[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The fields with the address of the local pod, and with that of its peer.
pub(crate) fn fields(direction: Direction) -> (&'static str, &'static str) {
    if direction == Direction::Egress { ("saddr", "daddr") } else { ("daddr", "saddr") }
}

pub(crate) struct Builder<'a> {
    topology: &'a Topology,
    budget: &'a Budget,
    /// The sets that have been made and are not empty, by their name without the family.
    sets: HashMap<String, Vec<(Family, Weak<Set>)>>,
    /// What the current policy has so far.
    part: Ruleset,
    size: Size,
}

impl<'a> Builder<'a> {
    pub(crate) fn new(topology: &'a Topology, budget: &'a Budget) -> Builder<'a> {
        Builder { topology, budget, sets: HashMap::new(), part: Ruleset::default(), size: Size::default() }
    }

    /// Makes a policy's chain for each direction. It is cut short once it exceeds the budget or a node's limits.
    pub(crate) fn policy<'r>(
        &mut self,
        namespace: &str,
        chains: impl Iterator<Item = (String, Direction, &'r [Rule])>,
    ) -> (Ruleset, Size) {
        (self.part, self.size) = Default::default();
        for (name, direction, rules) in chains {
            let mut chain = Vec::new();
            for rule in rules {
                if self.size.fits() && self.budget.spend(1) {
                    let added = self.rule(namespace, direction, rule);
                    self.budget.spend(added.len() * ENTRY_STEPS);
                    self.size += Size::of_rules(&added);
                    chain.extend(added);
                }
            }
            self.part.add_chain(name, chain);
        }
        (std::mem::take(&mut self.part), self.size)
    }

    fn rule(&mut self, namespace: &str, direction: Direction, rule: &Rule) -> Vec<String> {
        let (topology, budget, peer) = (self.topology, self.budget, fields(direction).1);
        let verdict = match &rule.ports {
            Some(ports) => format!("jump {}", self.ports(namespace, direction, rule.peers.as_ref(), ports)),
            None => "accept".to_owned(),
        };
        let mut rules = Vec::new();
        // In no set, since the node's other ports answer at its addresses too.
        if direction == Direction::Egress {
            let PodInfo { addresses, ports, .. } = &*topology.dns;
            for &address in
                addresses.iter().filter(|own| topology.is_peer(rule.peers.as_ref(), &topology.dns, **own))
            {
                for port in
                    ports.iter().filter(|port| rule.ports.as_ref().is_none_or(|ports| ports.allows(port)))
                {
                    let (family, protocol, number) = (Family::of(address), port.protocol, port.number);
                    rules.push(format!(
                        "{family} daddr {address} meta l4proto {protocol} th dport {number} accept"
                    ));
                }
            }
        }
        let Some(peers) = &rule.peers else {
            rules.push(verdict);
            return rules;
        };
        if !peers.pods.is_empty() {
            let name = format!("peers-{}", id(&peers.pods));
            let families = self.add_sets(&name, "", || {
                let selected = peers.pods.iter().flat_map(|peer| topology.selected(peer, budget));
                // Not by `collect`, which holds all duplicates at once.
                let mut addresses = BTreeSet::new();
                addresses.extend(selected.map(|endpoint| endpoint.address));
                addresses.into_iter().map(|address| (address, String::new())).collect()
            });
            rules.extend(families.iter().map(|family| format!("{family} {peer} @{name}-{family} {verdict}")));
        }
        for (family, ranges) in &peers.blocks {
            let blocks = ranges.to_nft(|number| match family {
                Family::V4 => Ipv4Addr::from_bits(number as u32).to_string(),
                Family::V6 => Ipv6Addr::from_bits(number).to_string(),
            });
            rules.extend(blocks.iter().map(|block| format!("{family} {peer} {block} {verdict}")));
        }
        rules
    }

    /// Adds the chain that accepts some ports, and gives its name.
    fn ports(
        &mut self,
        namespace: &str,
        direction: Direction,
        peers: Option<&Peers>,
        ports: &Ports,
    ) -> String {
        let (topology, budget) = (self.topology, self.budget);
        let numbered = ports.numbered.iter().flat_map(|(protocol, ranges)| {
            let ranges = ranges.to_nft(|port| port.to_string()).into_iter();
            ranges.map(move |range| format!("meta l4proto {protocol} th dport {range} accept"))
        });
        let mut rules: Vec<String> = numbered.collect();
        if !ports.named.is_empty() {
            // Names resolve on the receiving pod.
            let name = match direction {
                Direction::Ingress => format!("named-{}", id((&ports.named, namespace))),
                Direction::Egress => format!("named-{}", id((&ports.named, peers))),
            };
            let families = self.add_sets(&name, " . inet_proto . inet_service", || {
                let receivers: Vec<&Endpoint> = match direction {
                    Direction::Ingress => topology.local(namespace).collect(),
                    Direction::Egress => {
                        let steps =
                            peers.iter().flat_map(|peers| &peers.pods).map(|peer| peer.steps).sum::<usize>()
                                + 1;
                        topology
                            .all()
                            .take_while(|_| budget.spend(steps))
                            .filter(|to| topology.is_peer(peers, &to.pod, to.address))
                            .collect()
                    }
                };
                let mut elements = Vec::new();
                for Endpoint { address, pod, .. } in receivers {
                    if !budget.spend(ports.named.len()) {
                        break;
                    }
                    let named =
                        ports.named.iter().flat_map(|(protocol, name)| pod.ports_named(*protocol, name));
                    let named = named.take_while(|_| budget.spend(ENTRY_STEPS));
                    elements.extend(
                        named.map(|port| (*address, format!(" . {} . {}", port.protocol, port.number))),
                    );
                }
                elements
            });
            rules.extend(
                families.iter().map(|family| {
                    format!("{family} daddr . meta l4proto . th dport @{name}-{family} accept")
                }),
            );
        }
        let name = format!("ports-{}", id(&rules));
        if !self.part.chains.contains_key(&name) {
            self.size += Size::of_rules(&rules);
            self.part.add_chain(name.clone(), rules);
        }
        name
    }

    /// Adds a set for each family that has elements, and gives those families. An element is an address and
    /// what follows it; `rest` is the type of that.
    fn add_sets(
        &mut self,
        name: &str,
        rest: &str,
        elements: impl FnOnce() -> Vec<(IpAddr, String)>,
    ) -> Vec<Family> {
        let known = self
            .sets
            .get(name)
            .and_then(|sets| sets.iter().map(|(family, set)| Some((*family, set.upgrade()?))).collect());
        let sets: Vec<(Family, Arc<Set>)> = known.unwrap_or_else(|| {
            let elements = elements();
            if !self.budget.spend(elements.len() * ENTRY_STEPS) {
                return Vec::new();
            }
            let sets = Family::ALL.map(|family| {
                let own = elements.iter().filter(|(address, _)| Family::of(*address) == family);
                let elements = own.map(|(address, rest)| format!("{address}{rest}")).collect();
                (family, Arc::new(Set { kind: format!("{}{rest}", family.address_type()), elements }))
            });
            sets.into_iter().filter(|(_, set)| !set.elements.is_empty()).collect()
        });
        // Another policy must not find an incomplete one.
        if self.budget.left().is_none() {
            return Vec::new();
        }
        self.sets.insert(
            name.to_owned(),
            sets.iter().map(|(family, set)| (*family, Arc::downgrade(set))).collect(),
        );
        for (family, set) in &sets {
            if self.part.sets.insert(format!("{name}-{family}"), set.clone()).is_none() {
                self.size += Size::of_set(set);
            }
        }
        sets.into_iter().map(|(family, _)| family).collect()
    }
}
