//! The server's part of the cluster DNS: the Service `kube-dns`, and CoreDNS where that is the provider.
//!
//! Both providers are one Addon, so a switch prunes what the other had. The Service keeps its selector under the
//! built-in DNS, by which the endpoint controller lists the nodes' metrics ports in place of CoreDNS's pods.
//!
//! Upstream: `manifests/coredns.yaml` of K3s.

mod node_hosts;

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::json;

pub use self::node_hosts::run_node_hosts;
use crate::{Packaged, images};

const FILE: &str = "coredns.yaml";
const SERVICE: &str = include_str!("../../manifests/kube-dns.yaml");
const COREDNS: &str = include_str!("../../manifests/coredns.yaml");
/// A label that keeps service proxies from translating an address at which each node answers.
const BUILTIN_LABEL: &str = "    service.kubernetes.io/service-proxy-name: skiff-dns";
const ANNOTATIONS: &str = r#"  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9153"}"#;

/// The addresses of the Service `kube-dns`.
#[derive(Debug)]
pub struct ClusterIps(Vec<IpAddr>);

impl ClusterIps {
    /// The first address of each family in `--cluster-dns` that a Service can have; warns of the others.
    pub fn new(cluster_dns: &[IpAddr], service_cidrs: &[IpNet]) -> ClusterIps {
        let mut chosen: Vec<IpAddr> = Vec::new();
        for address in cluster_dns {
            if !service_cidrs.iter().any(|cidr| is_allocatable(*address, cidr)) {
                tracing::warn!(%address, "the Service kube-dns cannot have this --cluster-dns address: it is not a free address of --service-cidr");
            } else if chosen.iter().any(|other| other.is_ipv4() == address.is_ipv4()) {
                tracing::warn!(%address, "the Service kube-dns cannot have this --cluster-dns address: it has one of that family");
            } else {
                chosen.push(*address);
            }
        }
        ClusterIps(chosen)
    }

    /// The fields of the Service's spec.
    fn fields(&self) -> String {
        let policy = if self.0.len() > 1 { "RequireDualStack" } else { "SingleStack" };
        let fixed = self
            .0
            .first()
            .map(|first| format!("  clusterIP: \"{first}\"\n  clusterIPs: {}\n", json!(self.0)));
        format!("{}  ipFamilyPolicy: {policy}", fixed.unwrap_or_default())
    }

    /// The manifest for the DNS server in every node. It is empty if the Service can have no address.
    pub fn builtin(&self) -> Packaged {
        let template = if self.0.is_empty() { "" } else { SERVICE };
        let metadata = format!("{BUILTIN_LABEL}\n{ANNOTATIONS}");
        Packaged::new(FILE, template, &[("METADATA", metadata.as_str()), ("ADDRESSES", &self.fields())])
    }

    /// The manifest for CoreDNS. Without an address the Service is allocated any, for a node-local cache to ask.
    pub fn coredns(&self, cluster_domain: &str, system_default_registry: &str) -> Packaged {
        let image = json!(images::in_registry(images::COREDNS, system_default_registry)).to_string();
        let variables = [
            ("METADATA", ANNOTATIONS),
            ("ADDRESSES", &self.fields()),
            ("CLUSTER_DOMAIN", cluster_domain),
            ("IMAGE", &image),
        ];
        Packaged::new(FILE, &[SERVICE, COREDNS].concat(), &variables)
    }
}

/// Not the network's own address, the next (the Service `kubernetes`) or IPv4's broadcast address.
fn is_allocatable(address: IpAddr, cidr: &IpNet) -> bool {
    let (network, last) = (cidr.network(), cidr.broadcast());
    let kubernetes = cidr.hosts().find(|host| *host != network);
    cidr.contains(&address)
        && address != network
        && Some(address) != kubernetes
        && (address.is_ipv6() || address != last)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::manifest;

    fn cluster_ips(cluster_dns: &str) -> ClusterIps {
        let addresses: Vec<IpAddr> = cluster_dns.split(',').map(|address| address.parse().unwrap()).collect();
        ClusterIps::new(&addresses, &["10.43.0.0/16", "fd43::/112"].map(|cidr| cidr.parse().unwrap()))
    }

    async fn objects(packaged: Packaged) -> Vec<Value> {
        assert!(!packaged.text().contains("%{"), "{}", packaged.text());
        manifest::parse(packaged.text().to_owned())
            .await
            .unwrap()
            .into_iter()
            .map(|object| object.0)
            .collect()
    }

    #[tokio::test]
    async fn the_service_has_the_first_usable_address_of_each_family() {
        let given = "169.254.20.10,fd43::1,fd43::a,10.43.0.0,10.43.0.1,10.43.255.255,10.43.0.10,10.43.0.11";
        let [service] = &objects(cluster_ips(given).builtin()).await[..] else { panic!("not one object") };
        assert_eq!(service["spec"]["clusterIPs"], json!(["fd43::a", "10.43.0.10"]));
        assert_eq!(service["spec"]["ipFamilyPolicy"], "RequireDualStack");
        assert_eq!(service["metadata"]["labels"]["service.kubernetes.io/service-proxy-name"], "skiff-dns");
        assert_eq!(objects(cluster_ips("169.254.20.10").builtin()).await, [Value::Null; 0]);
    }

    #[tokio::test]
    async fn coredns_has_the_domain_and_the_registry() {
        let objects =
            objects(cluster_ips("169.254.20.10").coredns("example.local", "registry.example:5000/")).await;
        let of = |kind: &str| objects.iter().find(|object| object["kind"] == kind).unwrap();
        assert_eq!(of("Service")["spec"].get("clusterIP"), None);
        assert_eq!(of("Service")["metadata"]["labels"].as_object().unwrap().len(), 3);
        assert!(of("ConfigMap")["data"]["Corefile"].as_str().unwrap().contains("kubernetes example.local "));
        let image = &of("Deployment")["spec"]["template"]["spec"]["containers"][0]["image"];
        assert_eq!(*image, format!("registry.example:5000/{}", images::COREDNS));
    }
}
