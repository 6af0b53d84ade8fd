//! What servers may connect to through a node's tunnel, by `--egress-selector-mode`:
//!
//! * `disabled`: the kubelet.
//! * `agent` and `pod`: also the node's pods, and the ports that its hostNetwork pods declare.
//! * `cluster`: also the pods of other nodes, and every port of the node's addresses.
//!
//! K3s: `pkg/agent/tunnel`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Weak};

use ipnet::IpNet;
use parking_lot::RwLock;
use skiff_agent::NodeSettings;
use skiff_agent::tunnels::{NodePolicy, Ports, Rule};
use skiff_kube::core::Pod;
use skiff_kube::pod;
use skiff_kubelet_server::Host;
use skiff_tunnel::{Policy, Refusal, RefusalCode, Target};

use crate::options::cluster_cidrs;

/// The policy of a node's tunnels. Clones share state.
#[derive(Clone)]
pub struct TunnelPolicy(Arc<Shared>);

struct Shared {
    addresses: Vec<IpAddr>,
    /// Where the kubelet is reached on this host.
    kubelet: SocketAddr,
    pod_networks: NodePolicy,
    mode: RwLock<Mode>,
    host: RwLock<Option<Weak<dyn Host>>>,
}

/// How far the tunnel leads.
enum Mode {
    Kubelet,
    Node,
    /// With the cluster CIDRs.
    Cluster(Vec<IpNet>),
}

impl TunnelPolicy {
    /// The policy of a node with these addresses and a kubelet at `kubelet`, with no pods yet.
    pub fn new(addresses: Vec<IpAddr>, mut kubelet: SocketAddr) -> TunnelPolicy {
        if kubelet.ip().is_unspecified() {
            kubelet.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let pod_networks = NodePolicy::new(Vec::new());
        let (mode, host) = (RwLock::new(Mode::Node), RwLock::new(None));
        TunnelPolicy(Arc::new(Shared { addresses, kubelet, pod_networks, mode, host }))
    }

    /// Applies the cluster's egress selector mode.
    pub fn configure(&self, settings: &NodeSettings) {
        *self.0.mode.write() = match settings.network.egress_selector_mode.as_str() {
            "disabled" => Mode::Kubelet,
            "cluster" => Mode::Cluster(cluster_cidrs(settings)),
            _ => Mode::Node,
        };
    }

    /// Allows every port of these networks, replacing the previous ones.
    pub(crate) fn set_pod_networks(&self, networks: &[IpNet]) {
        let rule = |network: &IpNet| Rule::network(network.network(), network.prefix_len(), Ports::All);
        self.0.pod_networks.set(networks.iter().filter_map(rule).collect());
    }

    /// Sets the source of the node's pods, held weakly.
    pub(crate) fn set_host(&self, host: &Arc<dyn Host>) {
        *self.0.host.write() = Some(Arc::downgrade(host));
    }

    /// Where an address outside the node's podCIDRs is reached. Servers name the node by loopback or by its address.
    fn route(&self, address: SocketAddr, pods: impl FnOnce() -> Vec<Arc<Pod>>) -> Option<SocketAddr> {
        let (ip, port) = (address.ip().to_canonical(), address.port());
        let own = match ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST {
            true => self.0.addresses.first(),
            false => self.0.addresses.iter().find(|own| **own == ip),
        };
        if own.is_some() && port == self.0.kubelet.port() {
            return Some(self.0.kubelet);
        }
        let is_allowed = match (&*self.0.mode.read(), own) {
            (Mode::Kubelet, _) => false,
            (Mode::Node, Some(_)) => pods().iter().any(|pod| declares(pod, port)),
            (Mode::Cluster(_), Some(_)) => true,
            (Mode::Cluster(cidrs), None) if cidrs.iter().any(|cidr| cidr.contains(&ip)) => true,
            // A CNI plugin with an IPAM of its own ignores the podCIDRs.
            (_, None) => !is_local(ip) && pods().iter().any(|pod| has_ip(pod, ip)),
        };
        // Never on loopback: a loopback-only listener is not meant for other hosts.
        is_allowed.then_some(SocketAddr::new(own.copied().unwrap_or(ip), port))
    }

    fn pods(&self) -> Vec<Arc<Pod>> {
        let host = self.0.host.read().as_ref().and_then(Weak::upgrade);
        host.map(|host| host.pods()).unwrap_or_default()
    }
}

/// Whether it is a live hostNetwork pod with this TCP port.
fn declares(pod: &Pod, port: u16) -> bool {
    pod::spec(pod).host_network == Some(true)
        && !pod::is_terminal(pod)
        && pod::containers(pod).flat_map(|container| container.ports.iter().flatten()).any(|declared| {
            declared.container_port == i32::from(port)
                && declared.protocol.as_deref().is_none_or(|protocol| protocol == "TCP")
        })
}

/// Whether it is a live pod with a network of its own and this address.
fn has_ip(pod: &Pod, ip: IpAddr) -> bool {
    let mut ips = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
    pod::spec(pod).host_network != Some(true)
        && !pod::is_terminal(pod)
        && ips.any(|own| own.ip.parse() == Ok(ip))
}

/// Whether it is of this host or its link, whatever a pod's status says.
fn is_local(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    is_link_local || ip.is_loopback() || ip.is_unspecified()
}

impl Policy for TunnelPolicy {
    fn resolve(&self, target: &Target) -> Result<SocketAddr, Refusal> {
        let address = target.address().parse().ok().filter(|_| target.protocol() == Target::TCP);
        match address.and_then(|address| self.route(address, || self.pods())) {
            Some(address) => Ok(address),
            None if matches!(*self.0.mode.read(), Mode::Kubelet) => {
                Err(Refusal::new(RefusalCode::Forbidden, "--egress-selector-mode is disabled"))
            }
            None => self.0.pod_networks.resolve(target),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn policy(kubelet: &str) -> TunnelPolicy {
        TunnelPolicy::new(vec!["10.0.0.5".parse().unwrap()], kubelet.parse().unwrap())
    }

    fn resolved(policy: &TunnelPolicy, address: &str) -> Option<String> {
        policy.resolve(&Target::tcp(address).unwrap()).ok().map(|address| address.to_string())
    }

    #[test]
    fn the_kubelet_is_reached_where_it_listens() {
        for (listens, reached) in [("0.0.0.0:10260", "127.0.0.1:10260"), ("10.0.0.9:10260", "10.0.0.9:10260")]
        {
            let policy = policy(listens);
            for address in ["127.0.0.1:10260", "[::1]:10260", "10.0.0.5:10260"] {
                assert_eq!(resolved(&policy, address).as_deref(), Some(reached), "{address}");
            }
            for address in ["127.0.0.1:10250", "127.0.0.1:10010", "10.0.0.6:10260", "localhost:10260"] {
                assert_eq!(resolved(&policy, address), None, "{address}");
            }
        }
    }

    #[test]
    fn pods_are_reached_once_the_node_has_a_network() {
        let policy = policy("0.0.0.0:10250");
        assert_eq!(resolved(&policy, "10.42.1.7:80"), None);
        policy.set_pod_networks(&["10.42.1.0/24".parse().unwrap()]);
        assert_eq!(resolved(&policy, "10.42.1.7:80").as_deref(), Some("10.42.1.7:80"));
        assert_eq!(resolved(&policy, "10.42.2.7:80"), None);
    }

    #[test]
    fn the_mode_decides_how_far_the_tunnel_leads() {
        let addresses = ["127.0.0.1:10250", "10.42.1.7:80", "10.42.2.7:80", "10.0.0.5:9100", "10.0.0.6:9100"];
        for (mode, allowed) in [("disabled", 1), ("agent", 2), ("pod", 2), ("cluster", 4)] {
            let settings = json!({
                "cluster-dns": "", "cluster-domain": "", "cluster-cidr": "10.42.0.0/16", "flannel-backend": "",
                "egress-selector-mode": mode,
            });
            let policy = policy("0.0.0.0:10250");
            policy.configure(&serde_json::from_value(settings).unwrap());
            policy.set_pod_networks(&["10.42.1.0/24".parse().unwrap()]);
            let reached: Vec<String> =
                addresses.iter().filter_map(|address| resolved(&policy, address)).collect();
            assert_eq!(reached, addresses[..allowed], "{mode}");
        }
    }

    #[test]
    fn a_pod_outside_the_pod_cidrs_is_reached_by_its_address() {
        let pod = |phase: &str, ip: &str| {
            let pod = json!({"metadata": {}, "spec": {"containers": []}, "status": {"phase": phase, "podIPs": [{"ip": ip}]}});
            Arc::new(<Pod as skiff_kube::Object>::decode(pod.to_string().as_bytes()).unwrap())
        };
        let pods = vec![pod("Running", "192.0.2.7"), pod("Failed", "192.0.2.8"), pod("Running", "127.0.0.2")];
        let route = |address: &str| policy("0.0.0.0:10250").route(address.parse().unwrap(), || pods.clone());
        assert_eq!(route("192.0.2.7:80"), "192.0.2.7:80".parse().ok());
        for address in ["192.0.2.8:80", "192.0.2.9:80", "127.0.0.2:80"] {
            assert_eq!(route(address), None, "{address}");
        }
    }

    #[test]
    fn of_the_host_only_the_declared_ports_of_live_host_network_pods_are_reached() {
        let pod = |host_network: bool, phase: &str, port: u16, protocol: &str| {
            let container = json!({"name": "c", "ports": [{"containerPort": port, "protocol": protocol}]});
            let spec = json!({"hostNetwork": host_network, "containers": [container]});
            let pod = json!({"metadata": {}, "spec": spec, "status": {"phase": phase}});
            Arc::new(<Pod as skiff_kube::Object>::decode(pod.to_string().as_bytes()).unwrap())
        };
        let pods = vec![
            pod(true, "Running", 80, "TCP"),
            pod(false, "Running", 81, "TCP"),
            pod(true, "Succeeded", 82, "TCP"),
            pod(true, "Running", 83, "UDP"),
        ];
        let policy = policy("0.0.0.0:10250");
        let on_node = |address: &str| policy.route(address.parse().unwrap(), || pods.clone());
        for address in ["10.0.0.5:80", "127.0.0.1:80"] {
            assert_eq!(on_node(address), "10.0.0.5:80".parse().ok(), "{address}");
        }
        for address in ["10.0.0.5:81", "10.0.0.5:82", "10.0.0.5:83", "10.0.0.5:22", "10.0.0.6:80"] {
            assert_eq!(on_node(address), None, "{address}");
        }
    }
}
