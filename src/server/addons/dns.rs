//! The server's part of the cluster DNS.

use skiff_addons::dns;
use tokio::task::JoinSet;

use super::{Context, Started};
use crate::cli::value;

pub(super) fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) -> Started {
    let (cluster, network) = (&context.config.cluster.cluster, &context.config.cluster.network);
    let enabled = context.is_enabled("coredns");
    let addresses = if enabled { valid_items(&cluster.cluster_dns) } else { Vec::new() };
    let kube_dns = dns::ClusterIps::new(&addresses, &valid_items(&network.service_cidr));
    if !enabled || network.cluster_dns_provider != "coredns" {
        return Ok(vec![kube_dns.builtin()]);
    }
    let node_hosts = dns::run_node_hosts(context.api.clone(), context.stop.receiver());
    tasks.spawn(node_hosts.map_err(|error| error.to_string())?);
    Ok(vec![kube_dns.coredns(&cluster.cluster_domain, context.registry())])
}

/// The items of a list flag that parse; the nodes report the others.
fn valid_items<T: std::str::FromStr>(list: &str) -> Vec<T> {
    value::list(list).iter().filter_map(|item| item.parse().ok()).collect()
}
