//! A NetworkPolicy, parsed. What is invalid in it allows nothing, and the policy still isolates.
//!
//! Upstream: the semantics of `k8s.io/api/networking/v1`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use skiff_apimachinery::validation::parse_cidr_sloppy;
use skiff_kube::api::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use skiff_kube::labels::Selector;
use skiff_kube::meta::LabelSelector;
use skiff_kube::{IntOrString, Object};
use skiff_nftables::Family;

use crate::pod::{NamedPort, PodInfo};
use crate::ranges::{Ranges, bounds, number};

/// The rules of one policy.
const MAX_RULES: usize = 1000;
/// Its peers, exceptions and ports.
const MAX_ENTRIES: usize = 20_000;

/// Why a rule, or a whole policy, allows nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("{0:?} is not a valid CIDR")]
    Cidr(String),
    #[error("the exception {0:?} is not of its ipBlock's IP family")]
    Except(String),
    #[error("{0:?} is not one of TCP, UDP and SCTP")]
    Protocol(String),
    #[error("{0} to {1} is not a valid port range")]
    Ports(i32, i32),
    #[error("endPort needs a numeric port")]
    EndPort,
    #[error("a peer must have either an ipBlock or selectors")]
    Peer,
    #[error(transparent)]
    Selector(#[from] skiff_kube::Error),
    #[error("{0:?} is not a valid policy type")]
    PolicyType(String),
    #[error("it has more than {MAX_RULES} rules")]
    TooManyRules,
    #[error("it has more than {MAX_ENTRIES} peers, exceptions and ports")]
    TooManyEntries,
}

/// It displays as its IP protocol number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp = 6,
    Udp = 17,
    Sctp = 132,
}

impl Protocol {
    pub(crate) fn parse(name: Option<&str>) -> Result<Protocol, Invalid> {
        match name.unwrap_or("TCP") {
            "TCP" => Ok(Protocol::Tcp),
            "UDP" => Ok(Protocol::Udp),
            "SCTP" => Ok(Protocol::Sctp),
            other => Err(Invalid::Protocol(other.to_owned())),
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", *self as u8)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    Egress,
    Ingress,
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Direction::Egress { "egress" } else { "ingress" })
    }
}

#[derive(Debug)]
pub(crate) enum Namespaces {
    Named(String),
    Selected(Selector),
}

/// A peer with selectors.
pub(crate) struct PodPeer {
    pub(crate) namespaces: Namespaces,
    pub(crate) pods: Selector,
    /// The most that trying it on one pod takes of the budget.
    pub(crate) steps: usize,
}

/// The names of sets are hashes of this, and stay the same across upgrades.
impl fmt::Debug for PodPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PodPeer").field("namespaces", &self.namespaces).field("pods", &self.pods).finish()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) pods: Vec<PodPeer>,
    /// The ipBlocks, less their exceptions.
    pub(crate) blocks: BTreeMap<Family, Ranges>,
}

#[derive(Debug, Default)]
pub(crate) struct Ports {
    pub(crate) numbered: BTreeMap<Protocol, Ranges>,
    pub(crate) named: BTreeSet<(Protocol, String)>,
}

/// `None` matches everything.
#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) peers: Option<Peers>,
    pub(crate) ports: Option<Ports>,
}

#[derive(Debug, Default)]
pub(crate) struct Policy {
    namespace: String,
    selector: Selector,
    /// An entry for each direction in which it isolates.
    pub(crate) rules: BTreeMap<Direction, Vec<Rule>>,
    /// The first thing that is wrong with it, as a sentence.
    pub(crate) problem: Option<String>,
}

impl Policy {
    pub(crate) fn new(object: &NetworkPolicy) -> Policy {
        let mut policy = Policy { namespace: object.namespace().to_owned(), ..Policy::default() };
        if let Err(invalid) = policy.read(object) {
            policy.problem = Some(format!("The policy isolates its pods and allows nothing: {invalid}"));
        }
        policy
    }

    pub(crate) fn selects(&self, pod: &PodInfo) -> bool {
        pod.namespace() == self.namespace && self.selector.matches_set(pod.metadata.labels.as_ref())
    }

    fn read(&mut self, object: &NetworkPolicy) -> Result<(), Invalid> {
        let empty = Default::default();
        let spec = object.spec.as_ref().unwrap_or(&empty);
        let ingress: Vec<_> = spec.ingress.iter().flatten().map(|rule| (&rule.from, &rule.ports)).collect();
        let egress: Vec<_> = spec.egress.iter().flatten().map(|rule| (&rule.to, &rule.ports)).collect();
        let types = spec.policy_types.as_deref().unwrap_or_default();
        let unknown = types.iter().find(|name| !["Ingress", "Egress"].contains(&name.as_str()));
        let has = |wanted: &str| unknown.is_some() || types.iter().any(|name| name == wanted);
        let mut written = Vec::new();
        if has("Ingress") || types.is_empty() {
            written.push((Direction::Ingress, ingress));
        }
        if has("Egress") || (types.is_empty() && !egress.is_empty()) {
            written.push((Direction::Egress, egress));
        }
        self.rules = written.iter().map(|(direction, _)| (*direction, Vec::new())).collect();
        // An invalid one leaves the default, which selects the whole namespace.
        self.selector = selector(spec.pod_selector.as_ref())?;
        if let Some(name) = unknown {
            return Err(Invalid::PolicyType(name.clone()));
        }
        let all = || written.iter().flat_map(|(_, rules)| rules);
        if all().count() > MAX_RULES {
            return Err(Invalid::TooManyRules);
        }
        let peers = || all().flat_map(|(peers, _)| peers.iter().flatten());
        let exceptions = peers().filter_map(|peer| peer.ip_block.as_ref()?.except.as_ref()).flatten();
        let ports = all().flat_map(|(_, ports)| ports.iter().flatten());
        if peers().count() + exceptions.count() + ports.count() > MAX_ENTRIES {
            return Err(Invalid::TooManyEntries);
        }
        for (direction, rules) in &written {
            for (index, (peers, ports)) in rules.iter().enumerate() {
                match Rule::new(&self.namespace, peers.as_deref(), ports.as_deref()) {
                    Ok(rule) => self.rules.entry(*direction).or_default().push(rule),
                    Err(invalid) => {
                        self.problem
                            .get_or_insert(format!("spec.{direction}[{index}] allows nothing: {invalid}"));
                    }
                }
            }
        }
        Ok(())
    }
}

fn selector(written: Option<&LabelSelector>) -> Result<Selector, Invalid> {
    Ok(written.map(Selector::new).transpose()?.unwrap_or_default())
}

fn requirements(selector: &LabelSelector) -> usize {
    selector.match_labels.as_ref().map_or(0, BTreeMap::len)
        + selector.match_expressions.as_ref().map_or(0, Vec::len)
}

impl Rule {
    fn new(
        namespace: &str,
        peers: Option<&[NetworkPolicyPeer]>,
        ports: Option<&[NetworkPolicyPort]>,
    ) -> Result<Rule, Invalid> {
        Ok(Rule {
            peers: peers.filter(|all| !all.is_empty()).map(|all| Peers::new(namespace, all)).transpose()?,
            ports: ports.filter(|all| !all.is_empty()).map(Ports::new).transpose()?,
        })
    }
}

impl Peers {
    fn new(namespace: &str, written: &[NetworkPolicyPeer]) -> Result<Peers, Invalid> {
        let (mut pods, mut blocks) = (Vec::new(), BTreeMap::<Family, Vec<_>>::new());
        for peer in written {
            match (&peer.ip_block, &peer.namespace_selector, &peer.pod_selector) {
                (Some(block), None, None) => {
                    let (family, ranges) = ip_block(block)?;
                    blocks.entry(family).or_default().extend(ranges);
                }
                (Some(_), ..) | (None, None, None) => return Err(Invalid::Peer),
                (None, namespaces, selected) => pods.push(PodPeer {
                    namespaces: match namespaces {
                        Some(namespaces) => Namespaces::Selected(Selector::new(namespaces)?),
                        None => Namespaces::Named(namespace.to_owned()),
                    },
                    pods: selector(selected.as_ref())?,
                    steps: namespaces.iter().chain(selected).map(requirements).sum::<usize>().max(1),
                }),
            }
        }
        let blocks = blocks.into_iter().map(|(family, ranges)| (family, Ranges::from_iter(ranges)));
        Ok(Peers { pods, blocks: blocks.collect() })
    }

    pub(crate) fn has_block_with(&self, address: IpAddr) -> bool {
        self.blocks.get(&Family::of(address)).is_some_and(|ranges| ranges.contains(number(address)))
    }
}

fn ip_block(block: &IPBlock) -> Result<(Family, Vec<(u128, u128)>), Invalid> {
    let parse = |text: &String| parse_cidr_sloppy(text).ok_or_else(|| Invalid::Cidr(text.clone()));
    let cidr = parse(&block.cidr)?;
    let family = Family::of(cidr.addr());
    let exception = |text| match parse(text)? {
        except if Family::of(except.addr()) == family => Ok(bounds(except)),
        _ => Err(Invalid::Except(text.clone())),
    };
    let exceptions: Ranges = block.except.iter().flatten().map(exception).collect::<Result<_, _>>()?;
    Ok((family, exceptions.gaps_in(bounds(cidr))))
}

impl Ports {
    fn new(written: &[NetworkPolicyPort]) -> Result<Ports, Invalid> {
        let (mut numbered, mut named) = (BTreeMap::<Protocol, Vec<_>>::new(), BTreeSet::new());
        for port in written {
            let protocol = Protocol::parse(port.protocol.as_deref())?;
            let (first, last) = match (&port.port, port.end_port) {
                (None, None) => (0, u16::MAX),
                (Some(IntOrString::Int(first)), last) => {
                    let last = last.unwrap_or(*first);
                    match (u16::try_from(*first), u16::try_from(last)) {
                        (Ok(low @ 1..), Ok(high)) if low <= high => (low, high),
                        _ => return Err(Invalid::Ports(*first, last)),
                    }
                }
                (Some(IntOrString::String(name)), None) => {
                    named.insert((protocol, name.clone()));
                    continue;
                }
                (_, Some(_)) => return Err(Invalid::EndPort),
            };
            numbered.entry(protocol).or_default().push((u128::from(first), u128::from(last)));
        }
        let numbered = numbered.into_iter().map(|(protocol, ranges)| (protocol, Ranges::from_iter(ranges)));
        Ok(Ports { numbered: numbered.collect(), named })
    }

    pub(crate) fn allows(&self, port: &NamedPort) -> bool {
        self.named.contains(&(port.protocol, port.name.clone()))
            || self.numbered.get(&port.protocol).is_some_and(|ranges| ranges.contains(port.number.into()))
    }
}
