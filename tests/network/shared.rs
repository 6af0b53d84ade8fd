//! The clusters that tests share: one server and two agents, dual stack, one cluster for each backend. Tests
//! never stop their nodes or damage their rules, and each takes node ports and host ports of its own.

use std::net::IpAddr;

use serde_json::Value;
use skiff_test_support::needs::Fixture;
use skiff_testbed::{Cluster, Echo, Families, Namespace, Netns, Node, Options, Pod, items, text};

/// Never dropped: the hosts end with the test program.
static VXLAN: Fixture<Cluster> = Fixture::new(|| start(three_hosts(&[])));
static HOST_GW: Fixture<Cluster> = Fixture::new(|| start(three_hosts(&["--flannel-backend=host-gw"])));

/// The port at which an [`EchoPod`] answers.
pub(crate) const PORT: u16 = 8080;

/// One server and two agents, dual stack.
pub(crate) fn three_hosts<'a>(server_args: &'a [&'a str]) -> Options<'a> {
    Options { agents: 2, families: Families::Dual, server_args, ..Options::default() }
}

/// A cluster of the binary under test.
pub(crate) fn start(options: Options<'_>) -> Cluster {
    Cluster::start(crate::SKIFF.as_ref(), options)
}

/// The shared cluster with the default backend.
pub(crate) fn vxlan() -> &'static Cluster {
    running(&VXLAN)
}

/// The shared clusters of both backends.
pub(crate) fn both_backends() -> [&'static Cluster; 2] {
    [vxlan(), running(&HOST_GW)]
}

/// Where Skiff has crashed, the remaining tests fail at once.
fn running(cluster: &Cluster) -> &Cluster {
    for node in cluster.nodes() {
        node.pid();
    }
    cluster
}

/// A running pod with the label `pod=NAME`, in whose network the test answers as `NAME` on [`PORT`].
pub(crate) struct EchoPod {
    pub(crate) pod: Pod,
    pub(crate) netns: Netns,
    _echo: Echo,
}

impl EchoPod {
    /// Starts one on each of these nodes, all at once.
    pub(crate) fn start<const N: usize>(ns: &Namespace<'_>, pods: [(&str, &Node); N]) -> [EchoPod; N] {
        for (name, node) in pods {
            ns.create_pod(name, &format!("nodeName: {}", node.name()));
        }
        pods.map(|(name, _)| EchoPod::of(ns.wait_ready(name)))
    }

    /// Answers in a pod that runs.
    pub(crate) fn of(pod: Pod) -> EchoPod {
        let netns = pod.netns();
        EchoPod { _echo: netns.serve(pod.name(), PORT), netns, pod }
    }
}

/// A Service's cluster IPs.
pub(crate) fn cluster_ips(service: &Value) -> Vec<IpAddr> {
    items(&service["spec"]["clusterIPs"]).iter().map(|ip| text(ip).parse().unwrap()).collect()
}
