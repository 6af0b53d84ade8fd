//! Which targets servers may dial via the agent.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use parking_lot::RwLock;
use skiff_tunnel::{Policy, Refusal, RefusalCode, Target};

/// Allows only the TCP connections that match its rules. Clones share the rules, so they can be
/// replaced while tunnels are up.
#[derive(Clone, Debug)]
pub struct NodePolicy {
    rules: Arc<RwLock<Vec<Rule>>>,
}

/// Addresses, and the ports allowed on them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rule {
    network: IpNet,
    ports: Ports,
}

/// The allowed ports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ports {
    /// Every one.
    All,
    /// These.
    Only(BTreeSet<u16>),
}

impl Rule {
    /// One address.
    #[must_use]
    pub fn address(address: IpAddr, ports: Ports) -> Self {
        Rule { network: address.to_canonical().into(), ports }
    }

    /// A CIDR. `None` if the prefix is longer than the address.
    #[must_use]
    pub fn network(network: IpAddr, prefix: u8, ports: Ports) -> Option<Self> {
        IpNet::new(network, prefix).ok().map(|network| Rule { network, ports })
    }

    fn allows(&self, address: SocketAddr) -> bool {
        let ports = match &self.ports {
            Ports::All => true,
            Ports::Only(ports) => ports.contains(&address.port()),
        };
        ports && self.network.contains(&address.ip().to_canonical())
    }
}

impl NodePolicy {
    /// A policy of these rules.
    #[must_use]
    pub fn new(rules: Vec<Rule>) -> Self {
        NodePolicy { rules: Arc::new(RwLock::new(rules)) }
    }

    /// A node's policy: these ports, on loopback and on its addresses.
    #[must_use]
    pub fn of_node(addresses: &[IpAddr], ports: impl IntoIterator<Item = u16>) -> Self {
        let ports = Ports::Only(ports.into_iter().collect());
        let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        let own = loopback.iter().chain(addresses);
        Self::new(own.map(|address| Rule::address(*address, ports.clone())).collect())
    }

    /// Replaces the rules for new connections.
    pub fn set(&self, rules: Vec<Rule>) {
        *self.rules.write() = rules;
    }
}

impl Policy for NodePolicy {
    fn resolve(&self, target: &Target) -> Result<SocketAddr, Refusal> {
        if target.protocol() != Target::TCP {
            return Err(Refusal::new(RefusalCode::Unsupported, "only tcp is supported"));
        }
        // No hostnames: whoever controls DNS would choose the target.
        let address: SocketAddr = target
            .address()
            .parse()
            .map_err(|_| Refusal::new(RefusalCode::Unsupported, "an address and a port are needed"))?;
        if !self.rules.read().iter().any(|rule| rule.allows(address)) {
            return Err(Refusal::new(
                RefusalCode::Forbidden,
                "the node does not allow connections to this address",
            ));
        }
        Ok(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(policy: &NodePolicy, address: &str) -> Option<RefusalCode> {
        policy.resolve(&Target::tcp(address).unwrap()).err().map(|refusal| refusal.code())
    }

    #[test]
    fn a_node_allows_its_own_addresses_and_the_ports_named() {
        let policy = NodePolicy::of_node(&["10.0.0.5".parse().unwrap(), "fd00::5".parse().unwrap()], [10250]);
        for address in
            ["127.0.0.1:10250", "[::1]:10250", "10.0.0.5:10250", "[fd00::5]:10250", "[::ffff:10.0.0.5]:10250"]
        {
            assert_eq!(verdict(&policy, address), None, "{address}");
        }
        for address in [
            "127.0.0.1:22",
            "127.0.0.2:10250",
            "10.0.0.6:10250",
            "[fd00::6]:10250",
            "0.0.0.0:10250",
            "[::]:10250",
        ] {
            assert_eq!(verdict(&policy, address), Some(RefusalCode::Forbidden), "{address}");
        }
        for address in ["localhost:10250", "127.0.0.1", "127.1:10250", "x"] {
            assert_eq!(verdict(&policy, address), Some(RefusalCode::Unsupported), "{address}");
        }
        let udp = policy.resolve(&Target::new("udp", "127.0.0.1:10250").unwrap());
        assert_eq!(udp.unwrap_err().code(), RefusalCode::Unsupported);
    }

    #[test]
    fn networks_are_compared_by_their_bits_and_rules_may_change() {
        let policy = NodePolicy::new(Vec::new());
        assert_eq!(verdict(&policy, "10.42.1.9:80"), Some(RefusalCode::Forbidden));
        let pods = Rule::network("10.42.1.0".parse().unwrap(), 24, Ports::All).unwrap();
        let all = Rule::network("fd00::".parse().unwrap(), 0, Ports::All).unwrap();
        policy.clone().set(vec![pods, all]);
        assert_eq!(verdict(&policy, "10.42.1.9:80"), None);
        assert_eq!(verdict(&policy, "10.42.2.9:80"), Some(RefusalCode::Forbidden));
        assert_eq!(verdict(&policy, "[2001:db8::1]:80"), None);
        assert_eq!(Rule::network("10.0.0.0".parse().unwrap(), 33, Ports::All), None);
    }
}
