//! Runs the node's part of the service load balancer.

use std::convert::Infallible;

use skiff_servicelb::ServiceLb;

use super::Context;

pub(super) async fn run(context: &Context) -> Infallible {
    let servicelb = ServiceLb {
        node_name: &context.node_name,
        node: context.node.clone(),
        client: context.kubelet_client.clone(),
        recorder: context.recorder.for_component("servicelb"),
        reserved_ports: &context.reserved_ports,
        untranslated: &context.local_dns,
        served: &context.load_balancers,
    };
    // Only the service proxy forwards the ports.
    match context.cluster.servicelb && context.cluster.service_proxy {
        true => servicelb.run(context.services(), context.nodes()).await,
        false => servicelb.run_disabled().await,
    }
}
