//! Runs the node's part of the service load balancer.

use std::convert::Infallible;

use skiff_agent::layout::EMBEDDED_MARK;
use skiff_servicelb::ServiceLb;

use super::Context;

/// sshd keeps it as any process does, by listening on it.
const SSH_PORT: u16 = 22;
/// etcd's and the API server's, which are free on an agent.
const SERVER_PORTS: [u16; 3] = [2379, 2380, 6443];

pub(super) async fn run(context: &Context) -> Infallible {
    let is_server = tokio::fs::try_exists(context.options.dir.join(EMBEDDED_MARK)).await.unwrap_or(true);
    let mut reserved_ports = context.reserved_ports.clone();
    reserved_ports.retain(|port| *port != SSH_PORT && (is_server || !SERVER_PORTS.contains(port)));
    let servicelb = ServiceLb {
        node_name: &context.node_name,
        node: context.node.clone(),
        client: context.kubelet_client.clone(),
        recorder: context.recorder.for_component("servicelb"),
        reserved_ports: &reserved_ports,
        untranslated: &context.local_dns,
        served: &context.load_balancers,
    };
    // Only the service proxy forwards the ports.
    match context.cluster.servicelb && context.cluster.service_proxy {
        true => servicelb.run(context.services(), context.nodes()).await,
        false => servicelb.run_disabled().await,
    }
}
