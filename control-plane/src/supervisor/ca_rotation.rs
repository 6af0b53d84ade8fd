//! Replaces the cluster's authorities, over HTTPS: what `skiff certificate rotate-ca` asks for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::access::ServerAccess;
use super::body::Json;
use super::{Refusal, Supervisor, members, node_password, tokens};
use crate::bootstrap::authorities::{self, Mover};
use crate::pki::Files;

/// What shall become of the authorities.
#[derive(Default, Serialize, Deserialize)]
pub struct Replacement {
    /// New ones, as files below `server/tls`, in base64; all are made anew if there are none.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Do it though some would be cut off.
    #[serde(default)]
    pub force: bool,
    /// Do not replace them, but drop those that were replaced before.
    #[serde(default)]
    pub drop_old: bool,
}

/// Replaces the authorities, or drops the old ones; answers the token that goes with those in
/// use.
pub(super) async fn replace(
    access: ServerAccess,
    Json(wanted): Json<Replacement>,
) -> Result<String, Refusal> {
    let supervisor = access.supervisor.clone();
    // It goes on though the client does not wait.
    let replacing = tokio::spawn(async move { supervisor.replace_authorities(wanted).await });
    replacing.await.map_err(Refusal::internal)?
}

impl Supervisor {
    async fn replace_authorities(&self, wanted: Replacement) -> Result<String, Refusal> {
        let (records, pki, secrets) = (&self.records, &self.pki, &self.secrets);
        let files = match wanted.drop_old {
            true => {
                let behind = self.behind().await?;
                if !behind.is_empty() && !wanted.force {
                    return Err(Refusal::conflict(format!(
                        "these nodes have not switched to the new CAs yet and would lose access: {}; start them and \
                         wait, or remove them from the cluster; --force drops the old CAs anyway",
                        behind.join(", ")
                    )));
                }
                authorities::drop_old(records, pki, secrets).await
            }
            false => {
                let placed = decoded(&wanted.files)?;
                authorities::replace(records, pki, secrets, &placed, wanted.force).await
            }
        };
        let files = files.map_err(Refusal::conflict)?;
        let change = if wanted.drop_old { "dropped the old CAs" } else { "rotated the CAs" };
        tracing::info!("{change}; all servers will apply the change");
        if let Err(problem) = self.follow_authorities().await {
            tracing::warn!(problem, "failed to apply the CA change on this server; retrying");
        }
        tokens::token_for(&files, &secrets.current()).map_err(Refusal::internal)
    }

    /// Takes over authorities that were replaced, here or by another server, and makes this
    /// server's certificates anew; answers whether old ones are there to be dropped.
    ///
    /// # Errors
    /// A sentence. It can be tried again at any time.
    pub async fn follow_authorities(&self) -> Result<bool, String> {
        let followed = authorities::follow(&self.records, &self.pki, &self.secrets).await?;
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

    /// Brings certificates and the files with tokens to what the authorities are.
    async fn settle(&self) -> Result<(), String> {
        let pki = self.pki.clone();
        let renewed = tokio::task::spawn_blocking(move || pki.ensure_leaves(SystemTime::now()));
        let renewed = renewed.await.map_err(|e| e.to_string())??;
        if !renewed.is_empty() {
            tracing::info!(renewed = renewed.join(","), "reissued certificates");
        }
        tokens::write_files(&self.layout, &self.pki, &self.secrets.current())
    }

    /// Notes that this server, or a node, has the authorities of now.
    ///
    /// # Errors
    /// A sentence.
    pub async fn note_moved(&self, who: Mover, name: &str) -> Result<(), String> {
        authorities::note_moved(&self.records, &self.pki, who, name).await
    }

    /// Who knows the old authorities alone.
    async fn behind(&self) -> Result<Vec<String>, Refusal> {
        let mut behind = Vec::new();
        for (kind, who, names) in [
            ("server", Mover::Server, members::names(self).await?),
            (
                "node",
                Mover::Node,
                node_password::names(&self.records).await.map_err(|e| Refusal::of_store(&e))?,
            ),
        ] {
            for name in names {
                if !authorities::has_moved(&self.records, who, &name).await.map_err(Refusal::unavailable)? {
                    behind.push(format!("{kind} {name}"));
                }
            }
        }
        Ok(behind)
    }
}

/// Notes in the background that a node has a certificate by the authorities of now: a
/// datastore that does not answer keeps no node from its certificate.
pub(super) fn node_has_moved(supervisor: Arc<Supervisor>, node: String) {
    tokio::spawn(async move {
        if let Err(problem) = supervisor.note_moved(Mover::Node, &node).await {
            tracing::debug!(node, problem, "failed to record that a node has a new certificate");
        }
    });
}

fn decoded(files: &BTreeMap<String, String>) -> Result<Files, Refusal> {
    let decode = |(name, text): (&String, &String)| Some((name.clone(), STANDARD.decode(text).ok()?));
    files
        .iter()
        .map(decode)
        .collect::<Option<Files>>()
        .ok_or_else(|| Refusal::bad_request("a file is not valid base64"))
}
