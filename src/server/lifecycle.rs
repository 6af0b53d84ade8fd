//! The lifecycle of `skiff server`: start, restart after a rejoin or an address change, and shutdown. K3s:
//! `pkg/cli/server`.

use std::sync::Arc;
use std::time::Duration;

use skiff_control_plane::etcd::{closing, member, member_health, rejoin};
use skiff_control_plane::fallback_address::{self, RequiredAddress};
use skiff_control_plane::identity::{self, Guard};
use skiff_control_plane::join::{ServerUrl, learners};
use skiff_control_plane::pki::{Pki, clock};
use skiff_control_plane::records::Records;
use skiff_control_plane::supervisor::Role;
use skiff_control_plane::{k3s_datastore, kubeconfig, node_address, replacement, reset, startup};
use skiff_kube::Task;
use skiff_kubelet::PodShutdown;
use skiff_raft::node::End;
use skiff_sql::endpoint::Endpoint;
use tokio::task::JoinSet;

use super::autonomy::EarlyNode;
use super::components;
use super::config::Config;
use super::identity::ServerIdentity;
use super::open::open;
use crate::process;
use skiff_net::serve::{Stop, bind};

/// How long in-flight requests may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a run of the server ended, other than by a signal.
pub(super) enum Ended {
    /// Its cluster was replaced by the cluster of this server.
    Replaced(ServerUrl),
    /// The same, by a later epoch. With the server that may be joined, and the message if none is.
    Superseded(Option<ServerUrl>, String),
    /// Its datastore has other contents now, which a new start must check.
    DatastoreChanged,
    /// The host has no default route, and the fallback address will not do.
    Offline(RequiredAddress),
    /// The host has another address in place of the detected one.
    AddressChanged,
    /// Its etcd member was removed.
    Removed {
        was_serving: bool,
    },
    Failed(String),
}

impl From<String> for Ended {
    fn from(problem: String) -> Self {
        Ended::Failed(problem)
    }
}

impl From<replacement::Error> for Ended {
    fn from(error: replacement::Error) -> Self {
        match error {
            replacement::Error::Replaced(successor) => Ended::Replaced(successor),
            replacement::Error::Failed(problem) => Ended::Failed(problem),
        }
    }
}

impl From<identity::Error> for Ended {
    fn from(error: identity::Error) -> Self {
        match &error {
            identity::Error::Superseded { successor, .. } => {
                Ended::Superseded(successor.joinable(), error.to_string())
            }
            identity::Error::Changed(_) => {
                tracing::warn!("{error}; restarting");
                Ended::DatastoreChanged
            }
            _ => Ended::Failed(error.to_string()),
        }
    }
}

/// Runs a server until a signal or a fatal error.
pub(super) async fn run(mut config: Config) -> Result<(), String> {
    if let Some(Endpoint::Sqlite(sqlite)) = &config.datastore {
        k3s_datastore::refuse_sqlite(&sqlite.path).await?;
    }
    if let Some(request) = &config.reset {
        return super::reset::run(&config, request).await;
    }
    if config.role != Role::Store {
        // Fail before creating or joining a cluster, which would otherwise have a dead member.
        config.apiserver.load()?;
    }
    let monitor = node_address::AddressMonitor::new(config.server.clone(), config.flannel_iface.clone());
    let mut monitor = config.node_ips.is_empty().then_some(monitor);
    loop {
        let ended = match run_once(&config, monitor.as_mut()).await {
            Err(Ended::Superseded(Some(successor), _))
                if config.server.is_some() && config.datastore.is_none() =>
            {
                Err(Ended::Replaced(successor))
            }
            ended => ended,
        };
        if matches!(
            ended,
            Err(Ended::Replaced(_)
                | Ended::Offline(_)
                | Ended::AddressChanged
                | Ended::DatastoreChanged
                | Ended::Removed { was_serving: false })
        ) {
            let mut signals = signals()?;
            let dir = if config.datastore.is_some() { config.layout.db() } else { config.layout.etcd() };
            tokio::select! {
                () = closing::wait(&dir) => {}
                _ = signals.next() => return Ok(()),
            }
        }
        match ended {
            Err(Ended::Replaced(successor)) => {
                leave(&config, &successor).await?;
                config.server = Some(successor);
            }
            Err(Ended::Offline(required)) => {
                let mut signals = signals()?;
                let address = tokio::select! {
                    address = fallback_address::wait_for(required, config.server.as_ref()) => address,
                    _ = signals.next() => return Ok(()),
                };
                config.node_ips = node_address::for_cluster(address, &config.network.cluster_cidrs);
            }
            Err(Ended::AddressChanged) => config.node_ips.clear(),
            // The next run rejoins.
            Err(Ended::Removed { was_serving: false }) if rejoin::is_removed(&config.layout) => {}
            Err(Ended::Removed { .. }) => return stay_out().await,
            Err(Ended::DatastoreChanged) => {}
            Err(Ended::Failed(problem) | Ended::Superseded(_, problem)) => return Err(problem),
            Ok(()) => return Ok(()),
        }
    }
}

/// Leaves a replaced cluster, so that the next run joins `successor`.
async fn leave(config: &Config, successor: &ServerUrl) -> Result<(), String> {
    if config.role == Role::ControlPlane {
        tracing::warn!(server = %successor, "the cluster was reset or restored; rejoining");
        let path = config.layout.endpoints();
        return std::fs::remove_file(&path).map_err(|e| format!("failed to delete {}: {e}", path.display()));
    }
    let token = match config.join_token()?.filter(|_| config.server.is_some()) {
        Some(token) => Some(rejoin::working_token(&config.layout, successor, token).await),
        None => None,
    };
    replacement::leave(&config.layout, token, successor).await
}

async fn run_once(config: &Config, monitor: Option<&mut node_address::AddressMonitor>) -> Result<(), Ended> {
    let mut signals = signals()?;
    let _lock = process::lock_dir("server directory", config.layout.server())?;
    reset::before_start(&config.layout)?;
    let listener = bind(&config.listen, false)?;
    let identity = ServerIdentity::of(config)?;
    if let Some(options) = &config.agent {
        let ServerIdentity { node, addresses, .. } = &identity;
        skiff_node::serve_saved_dns(options, node, addresses, &config.cluster).await;
    }
    if identity.is_fallback && config.server.is_some() && !config.layout.has_member() {
        return Err(Ended::Offline(RequiredAddress::TowardsServer));
    }
    let pki = Pki::new(config.layout.tls(), identity.certificate_names(config));
    let pki = Arc::new(pki.with_lifetime(config.certificate_lifetime));
    tracing::info!(
        node = identity.node,
        address = %identity.address,
        folder = %config.layout.server().display(),
        skiff_version = skiff_kubelet::VERSION,
        "starting a server"
    );
    let guard = Arc::new(Guard::load(identity.guard_options(config))?);
    let _clock = Task::spawn(startup::renew_after_clock_jumps(pki.clone()));
    let mut early_node = EarlyNode::start(config, &identity);
    let opening = async {
        if !pki.has_cas() {
            clock::wait_until_set().await;
        }
        open(config, &identity, &pki, &guard).await
    };
    let opened = tokio::select! {
        opened = opening => opened.map(Some),
        name = signals.next() => {
            tracing::info!(signal = name, "stopped before the datastore was opened");
            Ok(None)
        }
    };
    let Ok(Some(mut data)) = opened else {
        early_node.stop().await;
        return opened.map(drop);
    };
    let (stop_ports, stop) = Stop::new();
    let (mut ports, mut own_node) = (JoinSet::new(), JoinSet::new());
    let mut background = JoinSet::new();
    let address_checked = match data.node().filter(|_| identity.is_fallback) {
        Some(node) => fallback_address::check_members(&node, identity.etcd_address).await,
        None => Ok(()),
    };
    if let Some(node) = data.node().filter(|_| address_checked.is_ok()) {
        background.spawn(startup::update_peer_url(node.clone(), member::peer_url(identity.etcd_address)));
        let url = member::peer_url(identity.etcd_address);
        background.spawn(startup::find_members(node.clone(), url, config.server.clone()));
        background.spawn(member_health::run(node.clone(), config.dead_member_timeout));
        background.spawn(learners::run(node, config.learner_timeout));
    }
    let records = Records::new(data.store());
    let kubeconfig = config.kubeconfig_options();
    let (mut was_serving, mut tunnels) = (false, None);
    let ended = {
        let work = async {
            address_checked.map_err(Ended::Offline)?;
            let (supervisor, api, heartbeats) =
                components::start(config, &identity, &pki, (&data, &guard), listener, &stop, &mut ports)
                    .await?;
            tunnels = Some(supervisor.tunnels.clone());
            early_node.stop().await;
            if let Some(node) = super::node::run(config, &identity, supervisor, api, heartbeats, stop.clone())
            {
                own_node.spawn(node);
            }
            was_serving = true;
            tokio::select! {
                never = kubeconfig::keep_updated_with(&kubeconfig, config.kubeconfig_copy, &pki),
                    if config.role != Role::Store => match never {},
                () = fallback_address::wait_until_superseded(identity.address, config.server.as_ref()),
                    if identity.is_fallback => Err(Ended::Offline(RequiredAddress::Any)),
                error = guard.monitor(&records) => Err(error.into()),
            }
        };
        let address_changed = async {
            match monitor {
                Some(monitor) => monitor.changed(&identity.addresses, identity.is_fallback).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            ended = work => ended,
            () = address_changed => Err(Ended::AddressChanged),
            ended = data.ended() => ended.map_err(Ended::Failed),
            name = signals.next() => {
                tracing::info!(signal = name, "received signal; shutting down");
                process::notify("STOPPING=1");
                Ok(())
            }
        }
    };
    let is_removed = data.node().is_some_and(|node| matches!(*node.ended().borrow(), Some(End::Removed)));
    let ended = match ended {
        Err(Ended::Failed(_)) if is_removed => Err(Ended::Removed { was_serving }),
        ended => ended,
    };
    let ending = async {
        stop_ports.send_replace(true);
        early_node.stop().await;
        // The node stops its pods if the server was removed, or the host is going down.
        let stops_pods = config.agent.is_some() && (is_removed || PodShutdown::host_is_stopping().await);
        let timeout = DRAIN_TIMEOUT + if stops_pods { PodShutdown::HOST_TIMEOUT } else { Duration::ZERO };
        drain(ports, own_node, timeout).await;
        if let Some(tunnels) = tunnels {
            tunnels.close();
        }
        background.shutdown().await;
        if was_serving {
            guard.save_revision(&records).await;
        }
        data.stop().await;
    };
    tokio::select! {
        () = ending => {}
        name = signals.next() => {
            tracing::warn!(signal = name, "received a second signal; stopping immediately");
            // The user wants it to stop, not to rejoin.
            if !matches!(ended, Err(Ended::Failed(_))) {
                return Ok(());
            }
        }
    }
    ended
}

/// Waits for the tasks to end, and aborts those that are late. A dead client holds its connection open, so the ports
/// do not get the time that the node may need for its pods.
async fn drain(mut ports: JoinSet<()>, mut node: JoinSet<()>, node_timeout: Duration) {
    let deadline = tokio::time::Instant::now() + DRAIN_TIMEOUT;
    if tokio::time::timeout(node_timeout, process::join_all(&mut node)).await.is_err() {
        tracing::warn!("timed out stopping the node");
        node.shutdown().await;
    }
    if tokio::time::timeout_at(deadline, process::join_all(&mut ports)).await.is_err() {
        tracing::warn!("timed out draining requests; closing the remaining connections");
        ports.shutdown().await;
    }
}

fn signals() -> Result<process::Signals, String> {
    process::Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))
}

/// Ends a server that was removed while it served. Where an exit would start it again, and so undo the removal, it
/// idles until it is stopped.
async fn stay_out() -> Result<(), String> {
    const MESSAGE: &str =
        "this server was removed from the cluster; restart it to join again as a new member";
    let is_set = |name: &str| std::env::var_os(name).is_some();
    // The last two are inherited by the shells of a desktop and of a pod as well.
    let is_service = is_set("NOTIFY_SOCKET")
        || is_set("RC_SVCNAME")
        || std::os::unix::process::parent_id() <= 1
            && (is_set("INVOCATION_ID") || is_set("KUBERNETES_SERVICE_HOST"));
    if !is_service {
        return Err(MESSAGE.to_owned());
    }
    let mut signals = signals()?;
    tracing::error!("{MESSAGE}");
    process::notify(&format!("STATUS={MESSAGE}"));
    signals.next().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_for_pods_longer_than_for_connections() {
        let task = |seconds| JoinSet::from_iter([tokio::time::sleep(Duration::from_secs(seconds))]);
        for (connection, pods, expected) in [(2, 1, 2), (999, 1, 5), (999, 30, 30), (1, 999, 65)] {
            let started = tokio::time::Instant::now();
            drain(task(connection), task(pods), Duration::from_secs(65)).await;
            assert_eq!(started.elapsed().as_secs(), expected);
        }
    }
}
