//! Finds the address for a cluster's kubeconfig. Upstream: `cli/cmds/kubeconfig.go`.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use skiff_kube::core::{Node, Service};
use skiff_kube::{Object, Selector};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Error, Host};
use crate::api::{Cluster, ClusterSpec};
use crate::endpoint::Endpoint;
use crate::names;

/// How long an address gets to accept a connection: the nodes may not have the rules of a new port yet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The most addresses of nodes that are tried.
const MAX_NODE_ADDRESSES: usize = 4;

/// What may lead to a node port, best first. Loopback does only where something forwards it.
pub async fn node_addresses(host: &Host) -> Vec<String> {
    // The user may have no right to list them.
    let nodes =
        host.api::<Node>("").list(&Selector::default()).await.map(|list| list.items).unwrap_or_default();
    let all = || {
        nodes.iter().flat_map(|node| node.status.iter().flat_map(|status| status.addresses.iter().flatten()))
    };
    let of_type = |kind| all().filter(move |found| found.type_ == kind).take(MAX_NODE_ADDRESSES / 2);
    let mut addresses: Vec<String> =
        of_type("ExternalIP").chain(of_type("InternalIP")).map(|found| found.address.clone()).collect();
    let is_loopback =
        host.address == "localhost" || host.address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    addresses.insert(if is_loopback { addresses.len() } else { 0 }, host.address.clone());
    addresses
}

/// Where a cluster may be reached, best first. `chosen` and `port` override the host and port.
pub async fn endpoints(
    host: &Host,
    cluster: &Cluster,
    spec: &ClusterSpec,
    chosen: Option<&str>,
    port: Option<u16>,
) -> Result<Vec<Endpoint>, Error> {
    let service = host.api::<Service>(cluster.namespace()).get(&names::of(cluster.name(), "service")).await?;
    let nodes = node_addresses(host).await;
    let mut endpoints: Vec<_> =
        nodes.iter().filter_map(|node| Endpoint::external(spec, &service, chosen, node)).collect();
    endpoints.iter_mut().for_each(|endpoint| endpoint.port = port.unwrap_or(endpoint.port));
    endpoints.dedup();
    Ok(endpoints)
}

/// The first that accepts a connection.
pub async fn reachable(endpoints: &[Endpoint]) -> Option<&Endpoint> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    while Instant::now() < deadline {
        let attempt = Instant::now() + CONNECT_TIMEOUT / 3;
        let connect = |endpoint: &Endpoint| {
            timeout_at(attempt, TcpStream::connect((endpoint.host.clone(), endpoint.port)))
        };
        let answers = join_all(endpoints.iter().map(connect)).await;
        if let Some(at) = answers.iter().position(|answer| matches!(answer, Ok(Ok(_)))) {
            return endpoints.get(at);
        }
        sleep(RETRY_INTERVAL).await;
    }
    None
}
