//! Upstream's kube-proxy and CoreDNS in the agent's place.

use std::net::SocketAddr;
use std::path::Path;

use skiff_testbed::Cluster;

const DNS_PORT: u16 = 1053;

fn kubeconfig(cluster: &Cluster) -> String {
    cluster.server().host.dir().join("kubeconfig").display().to_string()
}

fn program(path: &Path) -> String {
    path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display())).display().to_string()
}

/// Starts kube-proxy in nftables mode; gives its process id.
pub(super) fn start_kube_proxy(cluster: &Cluster, path: &Path) -> u32 {
    let line = [
        &program(path),
        &format!("--kubeconfig={}", kubeconfig(cluster)),
        "--proxy-mode=nftables",
        "--cluster-cidr=10.42.0.0/16",
        // The size of the conntrack table belongs to the whole machine.
        "--conntrack-max-per-core=0",
    ];
    cluster.worker().host.daemon("kube-proxy", &line)
}

/// Starts CoreDNS with its kubernetes and cache plugins; gives its process id and address.
pub(super) fn start_coredns(cluster: &Cluster, path: &Path) -> (u32, SocketAddr) {
    let host = &cluster.worker().host;
    let kubernetes = format!("kubernetes cluster.local {{\nkubeconfig {}\n}}", kubeconfig(cluster));
    host.write("/run/Corefile", format!(".:{DNS_PORT} {{\n{kubernetes}\ncache 30\n}}\n"));
    let pid = host.daemon("coredns", &[&program(path), "-conf", "/run/Corefile"]);
    (pid, SocketAddr::new(host.ips()[0], DNS_PORT))
}
