//! The steps between opening the datastore and serving. Those that write to the datastore retry until it
//! has a quorum.
//!
//! K3s: `Start` of `pkg/cluster`.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skiff_health::{Area, Probe};
use skiff_kube::clock::JumpDetector;
use skiff_raft::Node;
use skiff_store::Store;
use tokio::time::Instant;

use crate::bootstrap::{BootstrapConfig, BootstrapData, BootstrapError, reconcile};
use crate::etcd::member;
use crate::join::ServerUrl;
use crate::layout::Layout;
use crate::pki::{Pki, clock};
use crate::records::Records;
use crate::supervisor::{Role, announce};
use crate::{cluster_history, files};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long the datastore may be unavailable before a warning, and the time between two warnings.
const FIRST_WARNING: Duration = Duration::from_secs(10);
const WARN_INTERVAL: Duration = Duration::from_secs(30);
/// Between two searches for members.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
const LEADERLESS_SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const DNS_TIMEOUT: Duration = Duration::from_secs(6);

/// Generates the CAs and certificates that are missing or due for renewal.
///
/// # Errors
/// A CA is unusable, or a file cannot be written.
pub async fn ensure_certificates(pki: &Arc<Pki>) -> Result<(), String> {
    let pki = pki.clone();
    let made = tokio::task::spawn_blocking(move || {
        pki.ensure_cas()?;
        pki.ensure_leaves(SystemTime::now())
    });
    let made = made.await.map_err(|e| e.to_string())??;
    if !made.is_empty() {
        tracing::info!(made = made.join(","), "generated certificates");
    }
    Ok(())
}

/// Renews certificates whenever the clock is set, until dropped. It must run while the server waits for a quorum,
/// which its peer certificate may be preventing.
pub async fn renew_after_clock_jumps(pki: Arc<Pki>) {
    let _health = Probe::new(Area::Certificates, || clock::problem(SystemTime::now()).into_iter().collect());
    if let Some(problem) = clock::problem(SystemTime::now()).filter(|_| pki.has_cas()) {
        tracing::warn!("{problem}");
    }
    let mut clock = JumpDetector::default();
    loop {
        clock.jumped().await;
        if pki.has_cas() {
            let pki = pki.clone();
            match crate::blocking(move || pki.ensure_leaves(SystemTime::now())).await {
                Ok(renewed) => tracing::info!(
                    renewed = renewed.join(","),
                    "the system clock has jumped; checked the certificates"
                ),
                Err(problem) => {
                    tracing::warn!(problem, "the system clock has jumped; failed to renew certificates")
                }
            }
        }
    }
}

/// Logs the files that the cluster's bootstrap data replaced.
pub fn warn_replaced(replaced: &[String]) {
    if !replaced.is_empty() {
        tracing::warn!(
            files = replaced.join(","),
            "these files did not match the cluster's and were moved aside to server/tls/replaced-*"
        );
    }
}

/// Records the cluster's ID, and those it replaced, in the datastore.
///
/// # Errors
/// The file of replaced cluster IDs cannot be read or deleted.
pub async fn record_cluster_id(layout: &Layout, records: &Records, own: u64) -> Result<(), String> {
    let path = layout.replaced();
    let before = files::read_line(&path)?.unwrap_or_default();
    let before: Vec<u64> = before.split(',').filter_map(|id| id.parse().ok()).collect();
    while let Err(error) = cluster_history::record(records, own, &before).await {
        tracing::warn!(%error, "failed to record the cluster ID; retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("failed to delete {}: {e}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Updates this member's peer URL if its address changed. Otherwise the other members could not reach it, and
/// it would wait for a quorum forever.
pub async fn update_peer_url(node: Arc<Node>, url: String) {
    if let Ok(Some(before)) = node.move_to(vec![url.clone()]).await {
        tracing::warn!(
            before = before.join(","),
            now = url,
            "this server's address changed; updated its peer URL"
        );
    }
}

/// Searches for the members that do not respond, also at `server`, until dropped. `url` is this member's peer URL.
pub async fn find_members(node: Arc<Node>, url: String, server: Option<ServerUrl>) {
    let mut warn_at = Instant::now() + FIRST_WARNING;
    loop {
        let missing = node.find_members(&url, peer_urls_of(server.as_ref())).await;
        let has_leader = *node.leader().borrow() != 0;
        if has_leader || missing.is_empty() {
            warn_at = Instant::now() + FIRST_WARNING;
        } else if Instant::now() >= warn_at {
            let missing: Vec<String> = missing
                .iter()
                .map(|member| format!("{}={}", member.name, member.peer_ur_ls.join(",")))
                .collect();
            tracing::warn!(unreachable = missing.join(","), "etcd has no leader. {QUORUM_REMEDY}");
            warn_at = Instant::now() + WARN_INTERVAL;
        }
        tokio::time::sleep(if has_leader { SEARCH_INTERVAL } else { LEADERLESS_SEARCH_INTERVAL }).await;
    }
}

/// By address, since a peer certificate lacks the names of `--tls-san`.
async fn peer_urls_of(server: Option<&ServerUrl>) -> Vec<String> {
    let Some(server) = server else { return Vec::new() };
    let resolved = tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host((server.host(), 0))).await;
    resolved.into_iter().flatten().flatten().map(|address| member::peer_url(address.ip())).collect()
}

/// Reconciles the state that servers share, as soon as the datastore responds.
///
/// # Errors
/// The token is wrong, or the bootstrap data is unusable.
pub async fn bootstrap(
    records: &Records,
    pki: &Pki,
    config: &BootstrapConfig,
) -> Result<BootstrapData, String> {
    bootstrap_advising(records, pki, config, QUORUM_ADVICE).await
}

/// What a server of the embedded datastore advises while it waits.
pub const QUORUM_ADVICE: &str = "a quorum of etcd members must be up";
/// The ways back to a quorum.
pub const QUORUM_REMEDY: &str = "Start or reconnect the other servers. If their addresses have changed, restart them with \
    --server set to the new address of one, not to a virtual address. If most are gone for good, stop the rest and run \
    on one: skiff server --cluster-reset";

/// Like [`bootstrap`], with the advice to log while the datastore does not respond.
///
/// # Errors
/// As [`bootstrap`].
pub async fn bootstrap_advising(
    records: &Records,
    pki: &Pki,
    config: &BootstrapConfig,
    advice: &str,
) -> Result<BootstrapData, String> {
    wait_for_datastore(advice, || reconcile(records, pki, config)).await
}

/// Repeats `attempt` while the datastore is unavailable, and logs `advice`.
pub(crate) async fn wait_for_datastore<T, F>(advice: &str, attempt: impl Fn() -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, BootstrapError>>,
{
    let mut warn_at = Instant::now() + FIRST_WARNING;
    loop {
        match attempt().await {
            Ok(data) => return Ok(data),
            Err(BootstrapError::Refused(problem)) => return Err(problem),
            Err(BootstrapError::Later(problem)) if Instant::now() >= warn_at => {
                warn_at = Instant::now() + WARN_INTERVAL;
                tracing::warn!(problem, "waiting for the datastore: {advice}");
            }
            Err(BootstrapError::Later(problem)) => tracing::debug!(problem, "waiting for the datastore"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Registers this server in the datastore; see [`announce`].
pub async fn register(records: &Records, node: &str, instance: &str, id: u64, address: &str, role: Role) {
    // The servers that run the datastore may have just gone down again.
    while let Err(error) = announce(records, node, instance, id, address, role).await {
        tracing::warn!(%error, "failed to register this server in the datastore; retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
