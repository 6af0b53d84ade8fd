//! The sets, maps and chains that a table always has.
//!
//! Upstream gives each Service a chain with an anonymous map, which nft loads in quadratic time. Here a Service
//! is elements only: a `services` map leads from a frontend to the chain for its *number* of endpoints, and that
//! chain looks up the frontend and a random index in an `endpoints` map. Only session affinity and source ranges
//! need chains of their own, and all Services where nft is too old for such maps (see `dialect`).

use std::cmp::Ordering;
use std::fmt::{self, Display};

use skiff_nftables::Family;

use crate::config::{self, Config};
use crate::route::{Frontend, Protocol};
use crate::service::SSH_PORT;

/// The table's name.
pub(crate) const TABLE: &str = "skiff-proxy";
/// The chain that makes `route_localnet` safe. While it exists, the proxy has set that sysctl.
pub(crate) const LOCALHOST_GUARD: &str = "localhost-guard";
/// The packet mark that asks for masquerading; upstream's.
const MARK: &str = "0x4000";

/// Whether a frontend has an address of its own, or is a port of all local addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Address,
    Node,
}

impl Scope {
    pub(crate) const ALL: [Scope; 2] = [Scope::Address, Scope::Node];

    pub(crate) fn of(frontend: Frontend) -> Scope {
        if frontend.address.is_some() { Scope::Address } else { Scope::Node }
    }

    /// The expression of a key that is `rest`, after the address if there is one.
    pub(crate) fn key(self, ip: Family, rest: impl Display) -> String {
        match self {
            Scope::Address => format!("{ip} daddr . {rest}"),
            Scope::Node => rest.to_string(),
        }
    }

    fn frontend(self, ip: Family) -> String {
        self.key(ip, "meta l4proto . th dport")
    }
}

impl Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Scope::Address { "address" } else { "node" })
    }
}

/// A set or a map. It displays as its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Set {
    /// The cluster IPs in use.
    ClusterIps,
    /// Each local endpoint's address, as source and destination.
    Hairpins,
    /// The frontends of the node scope that `nodeport-addresses` applies to.
    NodePorts,
    /// The addresses and ports that a frontend of the node scope leaves to a process of the host.
    HostSockets,
    /// The verdict for each frontend.
    Services(Scope),
    /// The frontends under externalTrafficPolicy Local.
    Locals(Scope),
    /// Their verdict for pods and the node itself, which reach all endpoints.
    ShortCircuits(Scope),
    /// The chain with a frontend's source ranges.
    Firewalls(Scope),
    /// The frontends under externalTrafficPolicy Cluster.
    Masquerades(Scope),
    /// The frontends without endpoints.
    Rejects(Scope),
    /// The endpoint for a frontend and an index. nft 1.0 cannot read back one map for all protocols.
    Endpoints(Scope, Protocol),
}

impl Set {
    pub(crate) fn all() -> impl Iterator<Item = Set> {
        let scoped = Scope::ALL.into_iter().flat_map(|scope| {
            let sets = [
                Set::Services,
                Set::Locals,
                Set::ShortCircuits,
                Set::Firewalls,
                Set::Masquerades,
                Set::Rejects,
            ];
            let endpoints = Protocol::ALL.map(|protocol| Set::Endpoints(scope, protocol));
            sets.map(|set| set(scope)).into_iter().chain(endpoints)
        });
        [Set::ClusterIps, Set::Hairpins, Set::NodePorts, Set::HostSockets].into_iter().chain(scoped)
    }

    /// `set` or `map`, and its type.
    pub(crate) fn declaration(self, ip: Family) -> (&'static str, String) {
        let address = ip.address_type();
        let frontend = |scope| match scope {
            Scope::Address => format!("type {address} . inet_proto . inet_service"),
            Scope::Node => "type inet_proto . inet_service".to_owned(),
        };
        match self {
            Set::ClusterIps => ("set", format!("type {address}")),
            Set::Hairpins => ("set", format!("type {address} . {address}")),
            Set::NodePorts => ("set", frontend(Scope::Node)),
            Set::HostSockets => ("set", frontend(Scope::Address)),
            Set::Locals(scope) | Set::Masquerades(scope) | Set::Rejects(scope) => ("set", frontend(scope)),
            Set::Services(scope) | Set::ShortCircuits(scope) | Set::Firewalls(scope) => {
                ("map", format!("{} : verdict", frontend(scope)))
            }
            Set::Endpoints(scope, protocol) => {
                let key = scope.key(ip, format_args!("{protocol} dport . numgen random mod 1"));
                ("map", format!("typeof {key} : {ip} daddr . {protocol} dport"))
            }
        }
    }
}

impl Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Set::ClusterIps => f.write_str("cluster-ips"),
            Set::Hairpins => f.write_str("hairpins"),
            Set::NodePorts => f.write_str("node-ports"),
            Set::HostSockets => f.write_str("host-sockets"),
            Set::Services(scope) => write!(f, "{scope}-services"),
            Set::Locals(scope) => write!(f, "{scope}-locals"),
            Set::ShortCircuits(scope) => write!(f, "{scope}-short-circuits"),
            Set::Firewalls(scope) => write!(f, "{scope}-firewalls"),
            Set::Masquerades(scope) => write!(f, "{scope}-masquerades"),
            Set::Rejects(scope) => write!(f, "{scope}-rejects"),
            Set::Endpoints(scope, protocol) => write!(f, "{scope}-{protocol}-endpoints"),
        }
    }
}

/// A chain. It is never changed: one with other rules has another name, so names alone are compared.
#[derive(Debug, Eq)]
pub(crate) struct Chain {
    pub(crate) name: String,
    /// The type, hook and priority of a base chain.
    pub(crate) hook: Option<&'static str>,
    pub(crate) rules: Vec<String>,
}

impl Ord for Chain {
    fn cmp(&self, other: &Chain) -> Ordering {
        self.name.cmp(&other.name)
    }
}

impl PartialOrd for Chain {
    fn partial_cmp(&self, other: &Chain) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Chain {
    fn eq(&self, other: &Chain) -> bool {
        self.name == other.name
    }
}

/// The chains that depend on the settings alone.
pub(crate) fn fixed_chains(config: &Config, ip: Family) -> Vec<Chain> {
    let chain = |name: &str, hook, rules| Chain { name: name.to_owned(), hook, rules };
    let base = |name, hook, rule: &str| chain(name, Some(hook), vec![rule.to_owned()]);
    let layout = Layout { config, ip };
    let untranslated = "ct state new ct status & dnat == 0";
    let check = format!("{untranslated} jump cluster-ips-check");
    let mut chains = vec![
        // Ahead of portmap, so that a later hostPort takes no port from a Service.
        base("dnat-prerouting", "type nat hook prerouting priority -101", "jump services"),
        base("dnat-output", "type nat hook output priority -101", "jump services"),
        chain("nat-postrouting", Some("type nat hook postrouting priority 100"), layout.masquerading()),
        chain("services", None, layout.services()),
        chain("node-services", None, layout.node_services()),
        base(
            "filter-input",
            "type filter hook input priority 0",
            &format!("{untranslated} jump input-check"),
        ),
        chain(
            "filter-forward",
            Some("type filter hook forward priority 0"),
            layout.invalid_packets().into_iter().chain([check.clone()]).collect(),
        ),
        base("filter-output", "type filter hook output priority 0", &check),
        chain("input-check", None, layout.input_check()),
        chain("cluster-ips-check", None, layout.cluster_ips_check()),
        // ICMP errors are rate limited, resets are not.
        chain("refuse", None, vec!["meta l4proto 6 reject with tcp reset".to_owned(), "reject".to_owned()]),
    ];
    if config.localhost_nodeports(ip) {
        // Ahead of conntrack, so that it sees no translated address.
        let rule = "iif != \"lo\" ip daddr 127.0.0.0/8 drop";
        let mut guard = base(LOCALHOST_GUARD, "type filter hook prerouting priority -300", rule);
        guard.rules.push("iif != \"lo\" ip saddr 127.0.0.0/8 drop".to_owned());
        chains.push(guard);
    }
    chains
}

struct Layout<'a> {
    config: &'a Config,
    ip: Family,
}

/// An anonymous set; `None` for an empty one, which nft does not have.
fn list<T: Display>(items: impl IntoIterator<Item = T>) -> Option<String> {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    (!items.is_empty()).then(|| format!("{{ {} }}", items.join(", ")))
}

fn mark() -> String {
    format!("meta mark set meta mark | {MARK}")
}

impl Layout<'_> {
    /// A segment outside conntrack's window is not translated back, and its receiver would reset the connection.
    fn invalid_packets(&self) -> Option<String> {
        let pods =
            list(self.config.pod_cidrs(self.ip)).filter(|_| !self.config.options.conntrack.tcp_be_liberal)?;
        Some(format!("ct state invalid meta l4proto 6 {} saddr {pods} drop", self.ip))
    }

    /// Leaves the chain for what no Service may touch; for a reserved port, by `verdict`.
    fn exemptions(&self, verdict: &str) -> Vec<String> {
        let ip = self.ip;
        let exempt = list(self.config.exempt.iter().filter(|address| Family::of(**address) == ip));
        let reserved = list(self.config.reserved_ports.iter().filter(|port| **port != SSH_PORT));
        let exempt = exempt.map(|addresses| format!("{ip} daddr {addresses} return"));
        // Planning leaves these out too, but an address can become local at any time.
        let reserved = reserved.map(|ports| format!("tcp dport {ports} fib daddr type local {verdict}"));
        exempt.into_iter().chain(reserved).collect()
    }

    fn services(&self) -> Vec<String> {
        let (ip, mut rules) = (self.ip, self.exemptions("goto node-services"));
        let cluster_ip = format!("{ip} daddr @{}", Set::ClusterIps);
        if self.config.options.masquerade_all {
            rules.push(format!("{cluster_ip} {}", mark()));
        } else if let Some(pods) = list(self.config.pod_cidrs(ip)) {
            rules.push(format!("{cluster_ip} {ip} saddr != {pods} {}", mark()));
        }
        rules.extend(self.dispatch(Scope::Address));
        rules.push("fib daddr type local goto node-services".to_owned());
        rules
    }

    fn node_services(&self) -> Vec<String> {
        self.node_port_addresses().into_iter().chain(self.dispatch(Scope::Node)).collect()
    }

    /// Leaves the chain where a local address does not have the port.
    fn node_port_addresses(&self) -> Vec<String> {
        let (ip, key) = (self.ip, Scope::Node.frontend(self.ip));
        let loopback = if ip == Family::V4 { "ip daddr 127.0.0.0/8" } else { "ip6 daddr ::1" };
        let loopback = match self.config.localhost_nodeports(ip) {
            // A load balancer leaves the others to local resolvers, such as 127.0.0.53.
            true => format!("{loopback} ip daddr != 127.0.0.1 {key} != @{} return", Set::NodePorts),
            false => format!("{loopback} return"),
        };
        let restricted = list(self.config.nodeport_cidrs(ip))
            .map(|cidrs| format!("{key} @{} {ip} daddr != {cidrs} return", Set::NodePorts));
        let bound = format!("{} @{} return", Scope::Address.frontend(ip), Set::HostSockets);
        [loopback, bound].into_iter().chain(restricted).collect()
    }

    fn dispatch(&self, scope: Scope) -> Vec<String> {
        let (ip, key) = (self.ip, scope.frontend(self.ip));
        let short_circuit = format!("{key} vmap @{}", Set::ShortCircuits(scope));
        let mut rules = vec![
            format!("{key} vmap @{}", Set::Firewalls(scope)),
            format!("{key} @{} {}", Set::Masquerades(scope), mark()),
        ];
        rules
            .extend(list(self.config.pod_cidrs(ip)).map(|pods| format!("{ip} saddr {pods} {short_circuit}")));
        let from_node = format!("{key} @{} fib saddr type local", Set::Locals(scope));
        rules.push(format!("{from_node} {} {short_circuit}", mark()));
        rules.push(format!("{key} vmap @{}", Set::Services(scope)));
        rules
    }

    fn masquerading(&self) -> Vec<String> {
        let ip = self.ip;
        vec![
            // An encapsulated packet inherits the mark, and must not be translated again.
            format!("meta mark & {MARK} != 0 meta mark set meta mark ^ {MARK} masquerade fully-random"),
            format!("ct status dnat {ip} saddr . {ip} daddr @{} masquerade fully-random", Set::Hairpins),
        ]
    }

    fn refusal(&self, scope: Scope) -> String {
        format!("{} @{} goto refuse", scope.frontend(self.ip), Set::Rejects(scope))
    }

    fn input_check(&self) -> Vec<String> {
        let mut rules = self.exemptions("return");
        rules.push(self.refusal(Scope::Address));
        rules.extend(self.node_port_addresses());
        rules.push(self.refusal(Scope::Node));
        rules
    }

    fn cluster_ips_check(&self) -> Vec<String> {
        let (ip, mut rules) = (self.ip, self.exemptions("return"));
        rules.push(self.refusal(Scope::Address));
        rules.push(format!("{ip} daddr @{} goto refuse", Set::ClusterIps));
        let unallocated = list(config::of_family(&self.config.service_cidrs, ip));
        rules.extend(unallocated.map(|cidrs| format!("{ip} daddr {cidrs} drop")));
        rules
    }
}
