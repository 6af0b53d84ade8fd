//! What a server does by itself while it runs: certificates are renewed, the servers' secrets
//! and authorities followed, ended tokens deleted.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skiff_apiserver::ApiServer;
use skiff_control_plane::bootstrap::ca_rotation::NodeKind;
use skiff_control_plane::pki::{Ca, ExpiryMonitor, Pki};
use skiff_control_plane::snapshots::{SnapshotManager, TimeZone};
use skiff_control_plane::supervisor::{Role, Supervisor, write_files};
use skiff_control_plane::token::bootstrap;
use skiff_control_plane::tunnels::NodeTunnels;
use tokio::task::JoinSet;

use super::config::Config;
use crate::serve::Stop;

/// Pause between two looks at the secrets and authorities, which another server may replace.
const SHARED_PAUSE: Duration = Duration::from_secs(5);

/// Connections that nodes were making when they heard of the stop have this long to send
/// their request.
const LAST_REQUESTS: Duration = Duration::from_millis(250);

/// The word to stop for the port that nodes use: given once they know of it and use other
/// servers. The task ends when no connection to a node is carried any more.
pub(super) fn after_nodes(tunnels: Arc<NodeTunnels>, mut stop: Stop, tasks: &mut JoinSet<()>) -> Stop {
    let (port, later) = Stop::new();
    tasks.spawn(async move {
        stop.wait().await;
        if tunnels.leave().await {
            tokio::time::sleep(LAST_REQUESTS).await;
        }
        port.send_replace(true);
        tunnels.drained().await;
    });
    later
}

/// Frees the names of deleted Nodes.
pub(super) async fn node_names(supervisor: Arc<Supervisor>, mut stop: Stop) {
    tokio::select! {
        () = stop.wait() => {}
        () = supervisor.free_names_of_deleted_nodes() => {}
    }
}

/// Follows what servers share, as this node.
pub(super) async fn shared(
    supervisor: Arc<Supervisor>,
    api: Option<Arc<ApiServer>>,
    node: String,
    mut stop: Stop,
) {
    let mut keys = String::new();
    loop {
        let followed = match supervisor.sync_cas().await {
            Ok(true) => {
                let renewed = api.as_ref().map(|api| super::api::renew(api, &supervisor.pki));
                match renewed.transpose() {
                    Ok(_) => supervisor.record_rotated(NodeKind::Server, &node).await,
                    Err(problem) => Err(problem),
                }
            }
            followed => followed.map(drop),
        };
        if let Err(problem) = followed {
            tracing::debug!(problem, "failed to sync the cluster CAs; retrying");
        }
        secrets(&supervisor).await;
        if let Err(problem) = encryption(&supervisor, api.as_ref(), &node, &mut keys).await {
            tracing::warn!(problem, "failed to load the secrets encryption keys; retrying");
        }
        tokio::select! {
            () = stop.wait() => return,
            () = supervisor.secrets.changed() => {}
            () = tokio::time::sleep(SHARED_PAUSE) => {}
        }
    }
}

/// Uses the keys of now for what is encrypted in the datastore, and tells the other servers;
/// `noted` is what they were told last.
async fn encryption(
    supervisor: &Supervisor,
    api: Option<&Arc<ApiServer>>,
    node: &str,
    noted: &mut String,
) -> Result<(), String> {
    let encryption = &supervisor.secrets.current().encryption;
    let digest = encryption.digest();
    if *noted == digest {
        return Ok(());
    }
    if let Some(api) = api {
        super::api::encrypt_with(api, encryption)?;
    }
    supervisor.record_encryption(node, encryption).await?;
    *noted = digest;
    Ok(())
}

async fn secrets(supervisor: &Supervisor) {
    let before = supervisor.secrets.current();
    match supervisor.secrets.refresh().await {
        Ok(true) => {
            let current = supervisor.secrets.current();
            if (&before.server, before.agent()) == (&current.server, current.agent()) {
                return;
            }
            tracing::info!("the server token was rotated on another server; updating server/token");
            if let Err(problem) = write_files(&supervisor.layout, &supervisor.pki, &current) {
                tracing::warn!(problem, "failed to write the new token");
            }
        }
        Ok(false) => {}
        Err(problem) => tracing::debug!(problem, "failed to refresh the cluster secrets"),
    }
}

/// Writes the administrator's kubeconfig again when its certificate was renewed or the CA rotated.
pub(super) async fn kubeconfig(config: &Config, pki: &Pki) -> Infallible {
    if config.role == Role::Store {
        return std::future::pending().await;
    }
    let sources = async || {
        let read = async |name| tokio::fs::read(pki.file(name, "crt")).await.ok();
        (read("client-admin").await, read(Ca::Server.path()).await)
    };
    let mut written = sources().await;
    loop {
        tokio::time::sleep(SHARED_PAUSE).await;
        let current = sources().await;
        if current != written {
            // This is the main thread, and none of the workers.
            match super::api::write_kubeconfig(config, pki) {
                Ok(()) => written = current,
                Err(problem) => tracing::warn!(problem, "failed to update the kubeconfig; retrying"),
            }
        }
    }
}

/// Looks after snapshots.
pub(super) async fn snapshots(keeper: Arc<SnapshotManager>, zone: TimeZone, mut stop: Stop) {
    tokio::select! {
        () = stop.wait() => {}
        () = keeper.run_in(zone) => {}
    }
}

/// Renews certificates well before they end, tells of those that end all the same, and deletes
/// ended tokens.
pub(super) async fn renewal(supervisor: Arc<Supervisor>, mut stop: Stop) {
    let mut expiry = ExpiryMonitor::default();
    loop {
        let now = SystemTime::now();
        let pki = supervisor.pki.clone();
        let looked = tokio::task::spawn_blocking(move || {
            let renewed = pki.ensure_leaves(now);
            let told = expiry.check(&pki, now);
            (expiry, renewed, told)
        });
        match looked.await {
            Ok((kept, renewed, told)) => {
                expiry = kept;
                match renewed {
                    Ok(renewed) if renewed.is_empty() => {}
                    Ok(renewed) => {
                        tracing::info!(renewed = renewed.join(","), "renewed certificates")
                    }
                    Err(problem) => tracing::warn!(problem, "failed to renew certificates; retrying"),
                }
                if let Err(problem) = told {
                    tracing::warn!(problem, "failed to check certificate expiry");
                }
            }
            Err(error) => {
                tracing::warn!(%error, "failed to renew certificates");
                expiry = ExpiryMonitor::default();
            }
        }
        match bootstrap::sweep(&supervisor.records, now).await {
            Ok(0) => {}
            Ok(deleted) => tracing::info!(deleted, "deleted expired bootstrap tokens"),
            Err(problem) => tracing::debug!(problem, "failed to delete expired bootstrap tokens"),
        }
        tokio::select! {
            () = stop.wait() => return,
            () = tokio::time::sleep(supervisor.pki.check_interval()) => {}
        }
    }
}
