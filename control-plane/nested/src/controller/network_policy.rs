//! Isolates a cluster's pods from the host's other pods and from its nodes. Upstream: `pkg/controller/policy/
//! networkpolicy.go`, which isolates namespaces, and only under a policy.
//!
//! It limits egress: ingress through a NodePort comes from an address in the pod CIDR, and could not be told from
//! another tenant's.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use skiff_kube::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer,
    NetworkPolicyPort, NetworkPolicySpec,
};
use skiff_kube::core::Node;
use skiff_kube::meta::LabelSelector;
use skiff_kube::{IntOrString, Object, ObjectKey};

use super::{Host, plan};
use crate::Error;
use crate::api::Cluster;
use crate::names::{self, CLUSTER_LABEL, Component, strings};
use crate::reconciler::{apply, delete_own, resource};

/// Link-local addresses, with the clouds' metadata services.
const METADATA: [&str; 3] = ["169.254.0.0/16", "fe80::/10", "fd00:ec2::254/128"];
/// What is closed where the host's pod CIDRs are unknown.
const PRIVATE: [&str; 5] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"];

/// The addresses of a Node and of its pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeNetworks {
    pods: Vec<IpNet>,
    own: Vec<IpNet>,
}

impl NodeNetworks {
    pub(super) fn of(node: &Node) -> NodeNetworks {
        let cidrs = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        NodeNetworks {
            pods: cidrs.filter_map(|cidr| cidr.parse().ok()).collect(),
            own: addresses
                .filter_map(|found| found.address.parse::<IpAddr>().ok())
                .map(IpNet::from)
                .collect(),
        }
    }
}

/// What a cluster's pods may not reach. The nodes of virtual mode may reach the host's, as for a registry there:
/// they are privileged.
fn closed(pod_cidrs: &[IpNet], nodes: &BTreeMap<String, NodeNetworks>, is_virtual: bool) -> Vec<IpNet> {
    let parsed = |cidrs: &[&str]| cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect::<Vec<IpNet>>();
    let mut closed = pod_cidrs.to_vec();
    closed.extend(nodes.values().flat_map(|node| &node.pods));
    if closed.is_empty() {
        closed = parsed(&PRIVATE);
    }
    closed.extend(parsed(&METADATA));
    closed.extend(nodes.values().filter(|_| !is_virtual).flat_map(|node| &node.own));
    IpNet::aggregate(&closed)
}

fn selector(labels: BTreeMap<String, String>) -> Option<LabelSelector> {
    Some(LabelSelector { match_labels: Some(labels), match_expressions: None })
}

pub(super) async fn reconcile(
    host: &Host,
    cluster: &Cluster,
    is_isolated: bool,
    is_virtual: bool,
) -> Result<(), Error> {
    let own = NetworkPolicyPeer {
        pod_selector: selector(strings([(CLUSTER_LABEL, cluster.name())])),
        ..Default::default()
    };
    let closed = closed(&host.options.pod_cidrs, &host.nodes.lock(), is_virtual);
    let outside = [("0.0.0.0/0", true), ("::/0", false)].map(|(cidr, is_ipv4)| {
        let except = closed.iter().filter(|cidr| cidr.addr().is_ipv4() == is_ipv4).map(ToString::to_string);
        let ip_block = Some(IPBlock { cidr: cidr.to_owned(), except: Some(except.collect()) });
        NetworkPolicyPeer { ip_block, ..Default::default() }
    });
    let isolation = NetworkPolicySpec {
        pod_selector: own.pod_selector.clone(),
        policy_types: Some(vec!["Egress".to_owned()]),
        egress: Some(vec![NetworkPolicyEgressRule {
            ports: None,
            to: Some([own.clone()].into_iter().chain(outside).collect()),
        }]),
        ingress: None,
    };
    // Wherever the host's DNS is. The pods of shared mode ask the virtual kubelet, and never see the host's names.
    let dns = ["UDP", "TCP"].map(|protocol| NetworkPolicyPort {
        port: Some(IntOrString::Int(53)),
        protocol: Some(protocol.to_owned()),
        end_port: None,
    });
    let with_dns = |component: Component| NetworkPolicySpec {
        pod_selector: selector(component.labels(cluster.name())),
        egress: Some(vec![NetworkPolicyEgressRule { ports: Some(dns.to_vec()), to: None }]),
        ..isolation.clone()
    };
    // It needs the host's API server, whose address differs between hosts. It answers its own cluster alone.
    let kubelet = NetworkPolicySpec {
        pod_selector: selector(Component::Kubelet.labels(cluster.name())),
        policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
        egress: Some(vec![NetworkPolicyEgressRule::default()]),
        ingress: Some(vec![NetworkPolicyIngressRule { from: Some(vec![own]), ports: None }]),
    };
    let workers = if is_virtual { with_dns(Component::Agent) } else { kubelet };
    for (part, spec) in
        [("servers", with_dns(Component::Server)), ("workers", workers), ("isolation", isolation)]
    {
        if is_isolated {
            let metadata = plan::metadata(cluster, Component::Server, part);
            apply(&host.client, &NetworkPolicy { metadata, spec: Some(spec) }).await?;
        } else {
            let key = ObjectKey::new(cluster.namespace(), &names::of(cluster.name(), part));
            delete_own(&host.client, &resource::<NetworkPolicy>(), &key, cluster.name()).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    fn is_closed(pod_cidrs: &[&str], is_virtual: bool, address: &str) -> bool {
        let node = json!({
            "spec": {"podCIDRs": pod_cidrs},
            "status": {"addresses": [{"type": "ExternalIP", "address": "203.0.113.7"}, {"type": "Hostname", "address": "n1"}]},
        });
        let nodes = [("n1".to_owned(), NodeNetworks::of(&object(node)))].into();
        closed(&[], &nodes, is_virtual).iter().any(|cidr| cidr.contains(&address.parse::<IpAddr>().unwrap()))
    }

    #[test]
    fn pods_nodes_and_link_local_addresses_are_closed() {
        let known = ["10.42.0.0/24"];
        for (address, expected) in [
            ("10.42.0.9", true),
            ("203.0.113.7", true),
            ("169.254.1.1", true),
            ("203.0.113.8", false),
            ("10.1.0.1", false),
        ] {
            assert_eq!(is_closed(&known, false, address), expected, "{address}");
        }
        assert!(!is_closed(&known, true, "203.0.113.7"));
    }

    #[test]
    fn without_pod_cidrs_every_private_address_is_closed() {
        assert!(is_closed(&[], false, "10.1.0.1") && is_closed(&[], false, "fd42::1"));
    }
}
