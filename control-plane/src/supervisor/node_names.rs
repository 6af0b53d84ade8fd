//! Which names and addresses a node may have in its certificates. The CA of a kubelet's serving certificate is the
//! API server's too, so a node that got one for a server's name could pose as that server. K3s signs what is asked for.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::{HttpError, Role, Supervisor, members};

/// A node that requests a certificate.
pub(super) struct Requester<'a> {
    pub(super) name: &'a str,
    /// The request's source address: the only one that it has proven to own.
    pub(super) remote: Option<IpAddr>,
}

/// The names and addresses that a node may not claim.
pub(super) struct Reserved {
    cluster_domain: String,
    service_cidrs: Vec<IpNet>,
    pod_cidrs: Vec<IpNet>,
    /// This server's names and addresses.
    own: Vec<String>,
    /// Those of the API: `--tls-san` and the like.
    public: Vec<String>,
    servers: Vec<Server>,
    /// The addresses of connected nodes, with their names.
    nodes: Vec<(String, IpAddr)>,
}

struct Server {
    /// `None` if its record outlives it, or the name could never be reused.
    name: Option<String>,
    address: Option<IpAddr>,
}

fn has_address(names: &[String], address: IpAddr) -> bool {
    names.iter().any(|name| name.parse() == Ok(address))
}

impl Reserved {
    pub(super) async fn of(supervisor: &Supervisor) -> Result<Reserved, HttpError> {
        let setting = |flag| supervisor.settings.get(flag).unwrap_or_default();
        let cidrs = |flag| setting(flag).split(',').filter_map(|cidr| cidr.trim().parse().ok()).collect();
        let servers = members::registered(supervisor).await?.into_iter().map(|(name, member)| Server {
            name: (supervisor.cluster.is_some() && member.role != Role::ControlPlane).then_some(name),
            address: member.address.parse::<SocketAddr>().ok().map(|address| address.ip()),
        });
        let nodes = supervisor.tunnels.status().into_iter().flat_map(|status| {
            let name = status.node.name;
            status.node.addresses.into_iter().map(move |address| (name.clone(), address))
        });
        let names = supervisor.pki.names();
        Ok(Reserved {
            cluster_domain: setting("cluster-domain").to_owned(),
            service_cidrs: cidrs("service-cidr"),
            pod_cidrs: cidrs("cluster-cidr"),
            own: names.own,
            public: names.public,
            servers: servers.collect(),
            nodes: nodes.collect(),
        })
    }

    /// An agent on a `--disable-agent` server's host may use that host's names and addresses.
    fn is_on_this_host(&self, node: &Requester<'_>) -> bool {
        node.remote.is_some_and(|remote| remote.is_loopback() || has_address(&self.own, remote))
    }

    /// Refuses the names of Services; to a node that `is_new`, those of servers too. One that has joined keeps its name
    /// when that is added to `--tls-san` later.
    pub(super) fn check_name(&self, node: &Requester<'_>, is_new: bool) -> Result<(), HttpError> {
        let name = node.name;
        let is_listed = |names: &[String]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
        let is_service = ["kubernetes", "kubernetes.default"].contains(&name)
            || name.ends_with(".svc")
            || name.ends_with(&format!(".svc.{}", self.cluster_domain));
        let server = self.servers.iter().find(|server| server.name.as_deref() == Some(name));
        // A name that reads as an address is certified as one.
        let is_taken = match name.parse::<IpAddr>() {
            Ok(address) => self.is_service(address) || (is_new && !self.is_own(node, address)),
            Err(_) if is_service => true,
            // Every kubelet is certified as localhost.
            Err(_) if !is_new || name == "localhost" => false,
            Err(_) if is_listed(&self.own) => !self.is_on_this_host(node),
            Err(_) => match server {
                Some(server) => server.address.is_none() || server.address != node.remote,
                None => is_listed(&self.public),
            },
        };
        match is_taken {
            true => Err(HttpError::forbidden(format!(
                "{name} is the name or address of a server, a Service or another node: choose another --node-name, \
                 or remove it from the servers' --tls-san"
            ))),
            false => Ok(()),
        }
    }

    fn is_service(&self, address: IpAddr) -> bool {
        self.service_cidrs.iter().any(|cidr| cidr.contains(&address))
    }

    /// Whether this node may claim the address.
    pub(super) fn is_own(&self, node: &Requester<'_>, address: IpAddr) -> bool {
        let address = address.to_canonical();
        if self.is_service(address) {
            return false;
        }
        if address.is_loopback() || node.remote == Some(address) {
            return true;
        }
        if has_address(&self.own, address) {
            return self.is_on_this_host(node);
        }
        !(has_address(&self.public, address)
            || self.pod_cidrs.iter().any(|cidr| cidr.contains(&address))
            || self.servers.iter().any(|server| server.address == Some(address))
            || self.nodes.iter().any(|(name, known)| *known == address && name != node.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reserved() -> Reserved {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Reserved {
            cluster_domain: "cluster.local".to_owned(),
            service_cidrs: vec!["10.43.0.0/16".parse().unwrap()],
            pod_cidrs: vec!["10.42.0.0/16".parse().unwrap()],
            own: texts(&["127.0.0.1", "localhost", "s1", "192.0.2.1"]),
            public: texts(&["API.example.com", "192.0.2.100"]),
            servers: vec![Server { name: Some("s2".to_owned()), address: "192.0.2.2".parse().ok() }],
            nodes: vec![("a1".to_owned(), "192.0.2.11".parse().unwrap())],
        }
    }

    #[test]
    fn a_node_gets_no_name_of_a_server_or_a_service() {
        let may = |name, remote: &str, is_new| {
            reserved().check_name(&Requester { name, remote: remote.parse().ok() }, is_new).is_ok()
        };
        for name in ["kubernetes", "kubernetes.default", "hook.ns.svc", "a.b.svc.cluster.local", "10.43.0.1"]
        {
            assert!(!may(name, "127.0.0.1", true) && !may(name, "127.0.0.1", false), "{name}");
        }
        for name in ["s1", "s2", "api.example.com", "192.0.2.1", "192.0.2.11"] {
            assert!(!may(name, "192.0.2.12", true) && may(name, "192.0.2.12", false), "{name}");
        }
        for (name, remote) in
            [("s1", "127.0.0.1"), ("s1", "192.0.2.1"), ("s2", "192.0.2.2"), ("localhost", "")]
        {
            assert!(may(name, remote, true), "{name} from {remote}");
        }
        assert!(may("a2.cluster.local", "", true) && may("192.0.2.12", "", true));
    }

    #[test]
    fn a_node_gets_another_s_address_only_where_it_asks_from_there() {
        let is_own = |name, remote: &str, address: &str| {
            reserved().is_own(&Requester { name, remote: remote.parse().ok() }, address.parse().unwrap())
        };
        for address in ["192.0.2.1", "192.0.2.2", "192.0.2.100", "192.0.2.11", "10.42.0.5"] {
            assert!(!is_own("a2", "192.0.2.12", address) && is_own("a2", address, address), "{address}");
        }
        assert!(!is_own("a2", "10.43.0.1", "10.43.0.1") && !is_own("a2", "", "::ffff:192.0.2.1"));
        assert!(is_own("a1", "", "192.0.2.11") && is_own("a2", "", "198.51.100.7"));
    }
}
