//! The endpoint of `skiff certificate rotate-ca`. K3s: `CACertReplace` of `pkg/server/handlers/cert.go`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::access::ServerAccess;
use super::body::Json;
use super::{HttpError, Supervisor, members, node_password, tokens};
use crate::bootstrap::ca_rotation::{self, NodeKind};
use crate::pki::Files;

/// A request to rotate the CAs or to drop the old ones.
#[derive(Default, Serialize, Deserialize)]
pub struct CaRotationRequest {
    /// The new CAs in base64, by path under `server/tls`; if empty, all are generated.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Proceed even if nodes would lose access.
    #[serde(default)]
    pub force: bool,
    /// Drop the old CAs instead of rotating.
    #[serde(default)]
    pub drop_old: bool,
}

/// A listener checks its certificate files at most this often.
const TLS_RELOAD_DELAY: Duration = Duration::from_secs(1);

/// Rotates the CAs or drops the old ones; returns the token for the current CAs.
pub(super) async fn replace(
    access: ServerAccess,
    Json(wanted): Json<CaRotationRequest>,
) -> Result<String, HttpError> {
    let supervisor = access.supervisor.clone();
    // Continue even if the client disconnects.
    let replacing = tokio::spawn(async move { supervisor.rotate_cas(wanted).await });
    replacing.await.map_err(HttpError::internal)?
}

impl Supervisor {
    async fn rotate_cas(&self, wanted: CaRotationRequest) -> Result<String, HttpError> {
        let (records, pki, secrets) = (&self.records, &self.pki, &self.secrets);
        let files = match wanted.drop_old {
            true => {
                let behind = self.behind().await?;
                if !behind.is_empty() && !wanted.force {
                    return Err(HttpError::conflict(format!(
                        "these nodes have not switched to the new CAs yet and would lose access: {}; start them and \
                         wait, or remove them from the cluster; --force drops the old CAs anyway",
                        behind.join(", ")
                    )));
                }
                ca_rotation::drop_old(records, pki, secrets).await
            }
            false => {
                let placed = decoded(&wanted.files)?;
                ca_rotation::replace(records, pki, secrets, &placed, wanted.force).await
            }
        };
        let files = files.map_err(HttpError::conflict)?;
        let change = if wanted.drop_old { "dropped the old CAs" } else { "rotated the CAs" };
        tracing::info!("{change}; all servers will apply the change");
        if let Err(problem) = self.sync_cas().await {
            tracing::warn!(problem, "failed to apply the CA change on this server; retrying");
        }
        tokens::token_for(&files, &secrets.current()).map_err(HttpError::internal)
    }

    /// Installs CAs that any server has rotated, and reissues this server's certificates. Returns whether
    /// there are old CAs to drop.
    ///
    /// # Errors
    /// The datastore or a file operation failed. Retrying is safe.
    pub async fn sync_cas(&self) -> Result<bool, String> {
        let followed = ca_rotation::sync(&self.records, &self.pki, &self.secrets).await?;
        if followed.news {
            tracing::info!("the cluster CAs changed; installed the current ones");
            self.settled.store(false, Ordering::Relaxed);
        }
        if !self.settled.load(Ordering::Relaxed) {
            self.settle().await?;
            self.settled.store(true, Ordering::Relaxed);
        }
        Ok(followed.has_old)
    }

    /// Updates the certificates and token files to match the CAs.
    async fn settle(&self) -> Result<(), String> {
        let pki = self.pki.clone();
        let renewed = tokio::task::spawn_blocking(move || pki.ensure_leaves(SystemTime::now()));
        let renewed = renewed.await.map_err(|e| e.to_string())??;
        if !renewed.is_empty() {
            tracing::info!(renewed = renewed.join(","), "reissued certificates");
        }
        // The new token trusts only the new certificates.
        tokio::time::sleep(TLS_RELOAD_DELAY).await;
        tokens::write_files(&self.layout, &self.pki, &self.secrets.current())
    }

    /// Records that this server, or a node, has the current CAs.
    ///
    /// # Errors
    /// The datastore or a file operation failed.
    pub async fn record_rotated(&self, caller: NodeKind, name: &str) -> Result<(), String> {
        ca_rotation::record_rotated(&self.records, &self.pki, caller, name).await
    }

    /// The servers and nodes that have only the old CAs.
    async fn behind(&self) -> Result<Vec<String>, HttpError> {
        let mut behind = Vec::new();
        for (kind, caller, names) in [
            ("server", NodeKind::Server, members::names(self).await?),
            (
                "node",
                NodeKind::Node,
                node_password::names(&self.records).await.map_err(|e| HttpError::from_store(&e))?,
            ),
        ] {
            for name in names {
                if !ca_rotation::has_rotated(&self.records, caller, &name)
                    .await
                    .map_err(HttpError::unavailable)?
                {
                    behind.push(format!("{kind} {name}"));
                }
            }
        }
        Ok(behind)
    }
}

/// Records in the background that a node has a certificate from the current CAs, so that an unavailable
/// datastore does not delay its certificate.
pub(super) fn record_node_rotated(supervisor: Arc<Supervisor>, node: String) {
    tokio::spawn(async move {
        if let Err(problem) = supervisor.record_rotated(NodeKind::Node, &node).await {
            tracing::debug!(node, problem, "failed to record that a node has a new certificate");
        }
    });
}

fn decoded(files: &BTreeMap<String, String>) -> Result<Files, HttpError> {
    let decode = |(name, text): (&String, &String)| Some((name.clone(), STANDARD.decode(text).ok()?));
    files
        .iter()
        .map(decode)
        .collect::<Option<Files>>()
        .ok_or_else(|| HttpError::bad_request("a file is not valid base64"))
}
