//! The lifecycle of `skiff agent`: join, run and shutdown. K3s: `pkg/cli/agent`.

use std::sync::Arc;

use skiff_agent::autonomy::SERVER_TIMEOUT;
use skiff_agent::balancer::{Affinity, Balancer, BalancerOptions};
use skiff_agent::join::{Identity, JoinOptions, Node, node_id};
use skiff_agent::layout::{EMBEDDED_MARK, PASSWORD_FILE, SERVERS_FILE};
use skiff_agent::{NodeSettings, follow_servers, learn_settings};
use skiff_control_plane::fallback_address;
use skiff_control_plane::node_address::{self, AddressMonitor};
use skiff_node::connection::{self, FOLLOW_INTERVAL};
use skiff_node::{Joined, ManagedRuntime, TunnelPolicy, cluster_cidrs};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::config::Config;
use crate::process;

/// Runs an agent until a signal or a fatal error.
pub(super) async fn run(config: Config) -> Result<(), String> {
    let mut signals =
        process::Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let dir = &config.options.dir;
    let _lock = process::lock_dir("agent directory", dir).map_err(|problem| {
        match dir.join(EMBEDDED_MARK).exists() {
            true => format!(
                "{problem}: a server on this host already runs a node, unless started with --disable-agent"
            ),
            false => problem,
        }
    })?;
    // Usually it does not exist.
    let _ = std::fs::remove_file(dir.join(EMBEDDED_MARK));
    let (mut node, mut is_fallback) = detect_node(&config)?;
    tracing::info!(
        node = node.name,
        server = %config.server,
        folder = %dir.display(),
        skiff_version = skiff_kubelet::VERSION,
        "starting an agent"
    );
    let options =
        BalancerOptions { file: Some(dir.join(SERVERS_FILE)), ..BalancerOptions::new(config.server.clone()) };
    let balancer = connection::balancer(config.balancer_port, options).await;
    let balancer = balancer.map_err(|problem| format!("--lb-server-port: {problem}"))?;
    balancer.set_affinity(Affinity::Spread(node.name.clone()));
    let mut monitor = AddressMonitor::new(Some(config.url.clone()), config.flannel_iface.clone());
    loop {
        match run_node(&config, node, is_fallback, &balancer, &mut monitor, &mut signals).await? {
            Ended::Signal => return Ok(()),
            Ended::AddressChanged => (node, is_fallback) = detect_node(&config)?,
        }
    }
}

/// Why a run of the node ended.
enum Ended {
    Signal,
    AddressChanged,
}

/// Joins, and runs the node at one address.
async fn run_node(
    config: &Config,
    node: Node,
    is_fallback: bool,
    balancer: &Balancer,
    monitor: &mut AddressMonitor,
    signals: &mut process::Signals,
) -> Result<Ended, String> {
    let (identity, is_resumed) = tokio::select! {
        identity = join(config, node.clone(), balancer) => identity?,
        name = signals.next() => {
            tracing::info!(signal = name, "stopped before the node had joined");
            return Ok(Ended::Signal);
        }
    };
    let mut background = JoinSet::new();
    background.spawn({
        let identity = identity.clone();
        async move {
            if is_resumed {
                identity.finish_join().await;
            }
            tokio::join!(identity.clone().keep_renewed_and_watch_cas(), identity.reclaim_name());
        }
    });
    background.spawn(follow_servers(identity.clone(), balancer.handle(), FOLLOW_INTERVAL));
    let (learned, settings) = watch::channel(None);
    background.spawn({
        let identity = identity.clone();
        async move { learn_settings(&identity, &learned).await }
    });
    process::notify("READY=1");
    let node = tokio::select! {
        node = with_cluster_families(config, node, settings.clone()) => node,
        name = signals.next() => {
            tracing::info!(signal = name, "stopped before the cluster's settings were known");
            return Ok(Ended::Signal);
        }
    };
    let runtime = ManagedRuntime::default();
    let joined =
        Joined::new(config.options.clone(), node.clone(), identity.clone(), balancer, runtime.clone());
    let tunnels = connection::tunnels(&identity, balancer, node.addresses.clone(), joined.policy());
    tracing::info!(node = node.name, balancer = %balancer.local_addr(), "the node has joined");
    background.spawn(configure_tunnels(joined.policy(), settings.clone()));
    background.spawn(async move { match joined.run(settings).await {} });
    let ended = tokio::select! {
        name = signals.next() => {
            tracing::info!(signal = name, "received signal; shutting down");
            process::notify("STOPPING=1");
            Ended::Signal
        }
        () = monitor.changed(&node.addresses, is_fallback), if config.node_ips.is_empty() => Ended::AddressChanged,
    };
    let ending = async {
        background.shutdown().await;
        tokio::join!(tunnels.stop(), runtime.stop());
    };
    tokio::select! {
        () = ending => Ok(ended),
        name = signals.next() => {
            tracing::warn!(signal = name, "received a second signal; stopping immediately");
            Ok(Ended::Signal)
        }
    }
}

/// This node's name and addresses, and whether the address is a fallback for lack of a route.
fn detect_node(config: &Config) -> Result<(Node, bool), String> {
    let node_dir = &config.options.node_dir;
    let name = match config.with_node_id {
        true => {
            let id = node_id(&node_dir.join("id")).map_err(|e| e.to_string())?;
            node_address::node_name(&format!("{}-{id}", config.node))?
        }
        false => config.node.clone(),
    };
    let (addresses, is_fallback) = match addresses(config) {
        Err(cause) if config.options.is_autonomous => {
            let address = fallback_address::choose();
            tracing::warn!("{cause}; the node uses {address} until the network is up");
            (vec![address], true)
        }
        addresses => (addresses?, false),
    };
    Ok((Node { name, addresses, password_file: node_dir.join(PASSWORD_FILE) }, is_fallback))
}

fn addresses(config: &Config) -> Result<Vec<std::net::IpAddr>, String> {
    Ok(match (&config.node_ips[..], &config.flannel_iface) {
        ([], None) => vec![node_address::own_address(Some(&config.url))?],
        ([], Some(interface)) => {
            let mut addresses =
                node_address::of_interface(interface).map_err(|why| format!("--flannel-iface: {why}"))?;
            // Of the family that it joins by, where it has both.
            addresses.sort_by_key(|address| address.is_ipv6() != config.url.host().contains(':'));
            addresses.truncate(1);
            addresses
        }
        (given, _) => given.to_vec(),
    })
}

/// Gives a node whose address was detected one for each of the cluster's IP families. Its certificates stay those of
/// the address that it joined with: new ones take a token, which may have expired.
async fn with_cluster_families(
    config: &Config,
    mut node: Node,
    mut settings: watch::Receiver<Option<NodeSettings>>,
) -> Node {
    if let ([], &[detected]) = (&config.node_ips[..], &node.addresses[..])
        && node_address::of_other_family(detected).is_some()
        && let Ok(Some(settings)) = settings.wait_for(Option::is_some).await.as_deref()
    {
        node.addresses = node_address::for_cluster(detected, &cluster_cidrs(settings));
    }
    node
}

/// Follows the settings: the saved ones may come before the servers'.
async fn configure_tunnels(policy: TunnelPolicy, mut settings: watch::Receiver<Option<NodeSettings>>) {
    loop {
        if let Some(settings) = &*settings.borrow_and_update() {
            policy.configure(settings);
        }
        if settings.changed().await.is_err() {
            return;
        }
    }
}

/// Also returns whether it is only a saved identity, which has yet to join.
async fn join(config: &Config, node: Node, balancer: &Balancer) -> Result<(Arc<Identity>, bool), String> {
    let server = connection::join_address(balancer)?;
    let options = JoinOptions::new(server, config.token.clone(), node, config.options.dir.clone());
    let resumed = async {
        tokio::time::sleep(SERVER_TIMEOUT).await;
        Identity::resume(options.clone())
    };
    tokio::select! {
        joined = Identity::join(options.clone()) => Ok((joined.map_err(|error| error.to_string())?, false)),
        Ok(Some(identity)) = resumed, if config.options.is_autonomous => Ok((identity, true)),
    }
}
