//! What a route adds to its table: elements, chains and affinity sets.

use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sha2::{Digest, Sha256};
use skiff_nftables::Family;

use crate::dialect::Dialect;
use crate::layout::{Chain, Scope, Set};
use crate::route::{Affinity, Frontend, Kind, Protocol, Route};

/// Where the indexes of a frontend's short circuit begin, beyond any number of endpoints.
const SHORT_CIRCUIT_OFFSET: usize = 1_000_000;

/// A part of a table. Routes may share it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Item {
    /// The name of a set of the clients that stick to one endpoint. The kernel fills it.
    AffinitySet(Box<str>),
    Chain(Arc<Chain>),
    /// `KEY`, or `KEY : VALUE`.
    Element(Set, Box<str>),
}

/// 96 bits of a text's SHA-256, in hex.
pub(crate) fn digest(text: &str) -> String {
    Sha256::digest(text).iter().take(12).fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

/// A chain that is named after its rules.
fn own_chain(prefix: &str, rules: Vec<String>) -> Chain {
    Chain { name: format!("{prefix}-{}", digest(&rules.join("\n"))), hook: None, rules }
}

/// The chain that drops clients outside of these ranges.
pub(crate) fn firewall_chain(ip: Family, ranges: &[IpNet]) -> Chain {
    let admitted = ranges.iter().map(|range| format!("{ip} saddr {range} return"));
    own_chain("source-ranges", admitted.chain(["drop".to_owned()]).collect())
}

/// The chain that looks up one of `count` endpoints, whose indexes begin at `offset`.
pub(crate) fn random_chain(
    ip: Family,
    scope: Scope,
    protocol: Protocol,
    count: usize,
    offset: usize,
) -> Chain {
    let key = scope.key(ip, format_args!("{protocol} dport . numgen random mod {count} offset {offset}"));
    // The lookup fails only for a packet that is on its way during a commit; the client sends it again.
    let rules =
        vec![format!("dnat {ip} to {key} map @{}", Set::Endpoints(scope, protocol)), "drop".to_owned()];
    let role = if offset == 0 { "random" } else { "short-circuit" };
    Chain { name: format!("{scope}-{protocol}-{role}-{count}"), hook: None, rules }
}

/// The chain with a rule for each endpoint, all equally likely.
fn endpoints_chain(protocol: Protocol, endpoints: &[SocketAddr]) -> Chain {
    let rule = |(index, endpoint): (usize, &SocketAddr)| {
        let remaining = endpoints.len() - index;
        format!("numgen random mod {remaining} 0 meta l4proto {} dnat to {endpoint}", protocol.number())
    };
    own_chain("endpoints", endpoints.iter().enumerate().map(rule).collect())
}

/// The items of a route.
pub(crate) fn of_route(ip: Family, dialect: Dialect, frontend: Frontend, route: &Route) -> Vec<Item> {
    let scope = Scope::of(frontend);
    let address = frontend.address.map(|address| format!("{address} . ")).unwrap_or_default();
    let key = format!("{address}{} . {}", frontend.protocol.number(), frontend.port);
    let mut items = Items { ip, dialect, scope, frontend, route, address, list: Vec::new() };
    let backends = &route.backends;

    match (route.kind, frontend.address) {
        (Kind::ClusterIp, Some(address)) => items.element(Set::ClusterIps, address.to_string()),
        (Kind::NodePort, _) => items.element(Set::NodePorts, key.clone()),
        _ => {}
    }
    for address in &route.except {
        items.element(Set::HostSockets, format!("{address} . {key}"));
    }
    if let Some(chain) = &route.source_ranges {
        let chain = items.chain(chain.clone());
        items.element(Set::Firewalls(scope), format!("{key} : jump {chain}"));
    }
    if backends.cluster.is_empty() {
        // Old kernels cannot reject in the prerouting hook, so that is left to the filter chains.
        items.element(Set::Services(scope), format!("{key} : accept"));
        items.element(Set::Rejects(scope), key);
        return items.list;
    }
    let verdict = items.balance(if route.local { &backends.local } else { &backends.cluster }, 0);
    items.element(Set::Services(scope), format!("{key} : {verdict}"));
    if route.kind != Kind::ClusterIp && route.local {
        let verdict = items.balance(&backends.cluster, SHORT_CIRCUIT_OFFSET);
        items.element(Set::ShortCircuits(scope), format!("{key} : {verdict}"));
        items.element(Set::Locals(scope), key);
    } else if route.kind != Kind::ClusterIp {
        items.element(Set::Masquerades(scope), key);
    }
    for address in &backends.hairpins {
        items.element(Set::Hairpins, format!("{address} . {address}"));
    }
    items.list
}

struct Items<'a> {
    ip: Family,
    dialect: Dialect,
    scope: Scope,
    frontend: Frontend,
    route: &'a Route,
    /// The start of the frontend's keys.
    address: String,
    list: Vec<Item>,
}

impl Items<'_> {
    fn element(&mut self, set: Set, text: String) {
        self.list.push(Item::Element(set, text.into()));
    }

    fn chain(&mut self, chain: Arc<Chain>) -> String {
        let name = chain.name.clone();
        self.list.push(Item::Chain(chain));
        name
    }

    /// The verdict that spreads connections over endpoints, whose indexes begin at `offset`.
    fn balance(&mut self, endpoints: &[SocketAddr], offset: usize) -> String {
        if endpoints.is_empty() {
            return "drop".to_owned();
        }
        let Items { ip, scope, frontend: Frontend { protocol, port, .. }, route, .. } = *self;
        let chain = match self.dialect {
            Dialect::Chains => endpoints_chain(protocol, endpoints),
            Dialect::Maps => {
                for (index, to) in (offset..).zip(endpoints) {
                    let text = format!("{}{port} . {index} : {} . {}", self.address, to.ip(), to.port());
                    self.element(Set::Endpoints(scope, protocol), text);
                }
                random_chain(ip, scope, protocol, endpoints.len(), offset)
            }
        };
        let mut chain = self.chain(Arc::new(chain));
        if let Some(affinity) = &route.backends.affinity {
            chain = self.affinity(affinity, endpoints, &chain);
        }
        format!("goto {chain}")
    }

    /// A chain that sends a client to its last endpoint, and remembers a new client's. All frontends of a port
    /// share the sets, and a set lives as long as its endpoint. `random` gets the clients that no set has room for.
    fn affinity(&mut self, affinity: &Affinity, endpoints: &[SocketAddr], random: &str) -> String {
        let (ip, protocol, timeout) = (self.ip, self.frontend.protocol.number(), affinity.timeout_seconds);
        let (mut known, mut new) = (Vec::new(), Vec::new());
        for (index, endpoint) in endpoints.iter().enumerate() {
            let set = format!("affinity-{}", digest(&format!("{} {endpoint}", affinity.id)));
            let stick = format!(
                "meta l4proto {protocol} update @{set} {{ {ip} saddr timeout {timeout}s }} dnat to {endpoint}"
            );
            known.push(format!("{ip} saddr @{set} {stick}"));
            new.push(format!("numgen random mod {} 0 {stick}", endpoints.len() - index));
            self.list.push(Item::AffinitySet(set.into()));
        }
        let rules = known.into_iter().chain(new).chain([format!("goto {random}")]).collect();
        self.chain(Arc::new(own_chain("sticky", rules)))
    }
}
