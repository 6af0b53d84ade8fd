//! A server's background tasks: certificate renewal, syncing tokens, CAs and encryption keys from the
//! datastore, and deleting expired bootstrap tokens. K3s: `pkg/certmonitor`; it needs a restart for the
//! others.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use skiff_health::{Area, Check};
use skiff_net::serve::Stop;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::bootstrap::ca_rotation::NodeKind;
use crate::files;
use crate::pki::{ExpiryMonitor, Pki, shared_files};
use crate::snapshots::{SnapshotManager, TimeZone};
use crate::supervisor::{Supervisor, write_files};
use crate::token::Encryption;
use crate::token::bootstrap;
use crate::token::secrets::{self, Secrets};
use crate::tunnels::NodeTunnels;

/// How often the secrets and CAs, which another server may rotate, are synced.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);

/// How soon a failed renewal of certificates is retried.
const RENEWAL_RETRY: Duration = Duration::from_secs(60);

/// Grace period for connections that nodes were opening when they learned of the shutdown.
const DRAIN_DELAY: Duration = Duration::from_millis(250);

/// The key material of the API server in this process, which must follow rotations.
pub trait ApiServerKeys: Send + Sync {
    /// Reloads the CAs, the service account keys and the front proxy certificate from disk.
    ///
    /// # Errors
    /// One of them is unusable.
    fn reload_pki(&self, pki: &Pki) -> Result<(), String>;

    /// Switches to these keys for encryption at rest.
    ///
    /// # Errors
    /// A key is corrupt.
    fn set_encryption(&self, encryption: &Encryption) -> Result<(), String>;

    /// Refuses writes of Secrets unless the datastore has `record` at `revision` or later.
    fn require_stored_keys(&self, _record: &str, _revision: i64) {}

    /// Waits for the writes that may still use the keys from before [`ApiServerKeys::set_encryption`].
    fn drain_writes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Returns the stop signal for the supervisor port, which fires once the nodes have been told to use other
/// servers. The spawned task ends when no proxied connection is left.
pub fn stop_after_nodes(tunnels: Arc<NodeTunnels>, mut stop: Stop, tasks: &mut JoinSet<()>) -> Stop {
    let (port, later) = Stop::new();
    tasks.spawn(async move {
        stop.wait().await;
        if tunnels.leave().await {
            tokio::time::sleep(DRAIN_DELAY).await;
        }
        port.send_replace(true);
        tunnels.drained().await;
    });
    later
}

/// Releases the names of deleted Nodes.
pub async fn release_node_names(supervisor: Arc<Supervisor>, mut stop: Stop) {
    tokio::select! {
        () = stop.wait() => {}
        () = supervisor.free_names_of_deleted_nodes() => {}
    }
}

/// Keeps the CAs, tokens and encryption keys in sync with the datastore.
pub async fn sync_secrets(
    supervisor: Arc<Supervisor>,
    api: Option<Arc<dyn ApiServerKeys>>,
    node: String,
    mut stop: Stop,
) {
    let (mut keys, mut loaded) = (String::new(), Vec::new());
    let mut applied = supervisor.secrets.current().encryption.clone();
    let mut losses = supervisor.lost_commits.get().cloned().unwrap_or_else(|| watch::channel(Vec::new()).1);
    let (cas_check, keys_check) = (Check::new(Area::Certificates), Check::new(Area::Server));
    loop {
        let synced = async {
            let has_old = supervisor.sync_cas().await?;
            if let Some(api) = &api {
                reload_changed_pki(api.as_ref(), &supervisor.pki, &mut loaded)?;
            }
            if has_old { supervisor.record_rotated(NodeKind::Server, &node).await } else { Ok(()) }
        }
        .await;
        cas_check.set(synced.as_ref().err().map(|why| format!("failed to sync the cluster CAs: {why}")));
        if let Err(problem) = synced {
            tracing::debug!(problem, "failed to sync the cluster CAs; retrying");
        }
        sync_tokens(&supervisor).await;
        if let Err(problem) = sync_encryption(&supervisor, api.as_ref(), &node, &mut applied, &mut keys).await
        {
            tracing::warn!(problem, "failed to load the secrets encryption keys; retrying");
            keys_check.fail(format!("failed to load the secrets encryption keys: {problem}"));
        } else {
            keys_check.pass();
        }
        tokio::select! {
            () = stop.wait() => return,
            () = supervisor.secrets.changed() => {}
            // The record of this server's keys may be among the lost commits.
            Ok(()) = losses.changed() => keys.clear(),
            () = tokio::time::sleep(SYNC_INTERVAL) => {}
        }
    }
}

/// Reloads the API server's CAs, keys and front proxy certificate if their files differ from `loaded`.
fn reload_changed_pki(
    api: &dyn ApiServerKeys,
    pki: &Pki,
    loaded: &mut Vec<Option<Vec<u8>>>,
) -> Result<(), String> {
    let front_proxy = ["crt", "key"].map(|extension| pki.file("client-auth-proxy", extension));
    let paths = shared_files().map(|name| pki.dir().join(name)).chain(front_proxy);
    let current = paths.map(|path| files::read(&path)).collect::<Result<Vec<_>, _>>()?;
    if *loaded != current {
        api.reload_pki(pki)?;
        *loaded = current;
    }
    Ok(())
}

/// Applies the current encryption keys and records that for the other servers; `applied` are the keys
/// applied last, and `recorded` is the digest recorded last.
async fn sync_encryption(
    supervisor: &Supervisor,
    api: Option<&Arc<dyn ApiServerKeys>>,
    node: &str,
    applied: &mut Encryption,
    recorded: &mut String,
) -> Result<(), String> {
    let encryption = &supervisor.secrets.current().encryption;
    let digest = encryption.digest();
    if *recorded == digest {
        return Ok(());
    }
    if let Some(key) = applied.write_key_lost_from(encryption) {
        tracing::warn!(
            key = key.name,
            "the datastore has lost an encryption key; storing it again for reading"
        );
        // The change starts the next round.
        return supervisor.restore_lost_key(applied).await;
    }
    if let Some(api) = api {
        if supervisor.lost_commits.get().is_some() {
            // An SQL database may lose these keys, and then take a Secret that only this process could read.
            let Some(revision) = stored_revision(supervisor, &digest).await? else { return Ok(()) };
            api.require_stored_keys(secrets::KEY, revision);
        }
        api.set_encryption(encryption)?;
        // The record lets the re-encryption begin, after which the former keys are dropped.
        api.drain_writes().await;
    }
    applied.clone_from(encryption);
    supervisor.record_encryption(node, encryption).await?;
    *recorded = digest;
    Ok(())
}

/// The revision of the stored secrets, if their encryption keys have this digest.
async fn stored_revision(supervisor: &Supervisor, digest: &str) -> Result<Option<i64>, String> {
    let record = supervisor.records.get(secrets::KEY).await.map_err(|error| error.to_string())?;
    let Some(record) = record else { return Ok(None) };
    let stored = Secrets::open(&supervisor.secrets.key(), &record.value)?;
    Ok((stored.encryption.digest() == digest).then_some(record.revision))
}

async fn sync_tokens(supervisor: &Supervisor) {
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

/// Runs the snapshot manager.
pub async fn run_snapshots(manager: Arc<SnapshotManager>, zone: TimeZone, mut stop: Stop) {
    tokio::select! {
        () = stop.wait() => {}
        () = manager.run_in(zone) => {}
    }
}

/// Renews certificates ahead of expiry, warns of those that expire anyway, and deletes expired bootstrap
/// tokens.
pub async fn renew_certificates(supervisor: Arc<Supervisor>, mut stop: Stop) {
    let mut expiry = ExpiryMonitor::default();
    let check = Check::new(Area::Certificates);
    loop {
        let now = SystemTime::now();
        let pki = supervisor.pki.clone();
        let mut interval = pki.check_interval();
        let checked = tokio::task::spawn_blocking(move || {
            let renewed = pki.ensure_leaves(now);
            let expiry_checked = expiry.check(&pki, now);
            (expiry, renewed, expiry_checked)
        });
        match checked.await {
            Ok((monitor, renewed, expiry_checked)) => {
                expiry = monitor;
                check.set(renewed.as_ref().err().map(|why| format!("failed to renew certificates: {why}")));
                match renewed {
                    Ok(renewed) if renewed.is_empty() => {}
                    Ok(renewed) => {
                        tracing::info!(renewed = renewed.join(","), "renewed certificates")
                    }
                    Err(problem) => {
                        tracing::warn!(problem, "failed to renew certificates; retrying");
                        interval = interval.min(RENEWAL_RETRY);
                    }
                }
                if let Err(problem) = expiry_checked {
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
            () = tokio::time::sleep(interval) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::pki::Names;

    #[derive(Default)]
    struct Reloads(AtomicUsize);

    impl ApiServerKeys for Reloads {
        fn reload_pki(&self, _: &Pki) -> Result<(), String> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }

        fn set_encryption(&self, _: &Encryption) -> Result<(), String> {
            Ok(())
        }
    }

    #[test]
    fn the_api_server_reloads_a_renewed_front_proxy_certificate_once() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::new(dir.path().join("tls"), Names::default());
        pki.ensure_cas().unwrap();
        let (api, mut loaded) = (Reloads::default(), Vec::new());
        let reloads = [0, 1, 360, 361].map(|days| {
            pki.ensure_leaves(SystemTime::now() + Duration::from_secs(days * 86_400)).unwrap();
            reload_changed_pki(&api, &pki, &mut loaded).unwrap();
            api.0.load(Ordering::Relaxed)
        });
        assert_eq!(reloads, [1, 1, 2, 2]);
    }
}
