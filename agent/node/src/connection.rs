//! A node's connections to the servers: the client-side load balancer, and a tunnel to each server. K3s:
//! `pkg/agent/loadbalancer`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use skiff_agent::ServerAddress;
use skiff_agent::balancer::{Balancer, BalancerOptions};
use skiff_agent::health::WithHealth;
use skiff_agent::join::Identity;
use skiff_agent::tunnels::{Tunnels, TunnelsOptions};
use skiff_tunnel::Forwarder;
use tokio::net::TcpListener;

use crate::TunnelPolicy;

/// Interval between polls of the server list.
pub const FOLLOW_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for dialing a node port on behalf of a server.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the balancer on a loopback port; 0 picks a free one.
///
/// # Errors
/// The port cannot be bound.
pub async fn balancer(port: u16, options: BalancerOptions) -> Result<Balancer, String> {
    let failed = |e: std::io::Error| format!("failed to listen on 127.0.0.1:{port}: {e}");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
    Balancer::start(listener, options).map_err(failed)
}

/// The address to join through: the load balancer, so that any known server will do.
///
/// # Errors
/// The address does not parse.
pub fn join_address(balancer: &Balancer) -> Result<ServerAddress, String> {
    balancer.local_addr().to_string().parse().map_err(|e| format!("invalid load balancer address: {e}"))
}

/// Keeps a tunnel to each server of the balancer's list.
pub fn tunnels(
    identity: &Arc<Identity>,
    balancer: &Balancer,
    addresses: Vec<IpAddr>,
    policy: TunnelPolicy,
) -> Tunnels {
    Tunnels::start(
        TunnelsOptions { addresses, ..TunnelsOptions::default() },
        balancer.servers(),
        identity.tls(),
        Arc::new(WithHealth(Forwarder::new(policy, DIAL_TIMEOUT))),
        Some(balancer.handle()),
    )
}
