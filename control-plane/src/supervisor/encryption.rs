//! The endpoints of `skiff secrets-encrypt`. K3s: `pkg/server/handlers/secrets-encrypt.go`.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::access::ServerAccess;
use super::body::Json;
use super::{HttpError, Supervisor, members};
use crate::records::Change;
use crate::token::Secrets;
use crate::token::encryption::{Encryption, Stage, Step};

/// Which keys each server uses, by its name.
const USED: &str = "/skiff/encryption/used/";

/// A callback into the local API server that rewrites all Secrets not encrypted with the current
/// configuration, and returns their number.
pub type EncryptAgain = Box<dyn Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync>;

/// A request to advance the key rotation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EncryptionChange {
    /// The step.
    pub stage: Step,
    /// Ignore the order of the stages, and servers that lack the current keys.
    #[serde(default)]
    pub force: bool,
    /// For reencrypt: skip the rewrite and keep all keys.
    #[serde(default)]
    pub skip: bool,
}

/// The status of encryption at rest.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EncryptionStatus {
    /// Whether new writes are encrypted.
    pub enable: bool,
    /// The rotation stage.
    pub stage: Stage,
    /// The name of the key that encrypts.
    #[serde(rename = "activekey", default)]
    pub active_key: String,
    /// The names of the other known keys.
    #[serde(rename = "inactivekeys", default)]
    pub inactive_keys: Vec<String>,
    /// Whether all servers use these keys in this way.
    #[serde(rename = "hashmatch")]
    pub hash_match: bool,
    /// Names the servers that do not.
    #[serde(rename = "hasherror", default)]
    pub hash_error: String,
}

/// Returns the status.
pub(super) async fn status(access: ServerAccess) -> Result<Json<EncryptionStatus>, HttpError> {
    access.supervisor.encryption_status().await.map(Json)
}

/// Advances the rotation; re-encryption continues in the background.
pub(super) async fn change(
    access: ServerAccess,
    Json(wanted): Json<EncryptionChange>,
) -> Result<Json<EncryptionStatus>, HttpError> {
    let supervisor = access.supervisor.clone();
    // Continue even if the client disconnects.
    let changing = tokio::spawn(async move {
        supervisor.change_encryption(&wanted).await?;
        supervisor.encryption_status().await
    });
    changing.await.map_err(HttpError::internal)?.map(Json)
}

impl Supervisor {
    async fn encryption_status(&self) -> Result<EncryptionStatus, HttpError> {
        self.secrets.refresh().await.map_err(HttpError::unavailable)?;
        let encryption = &self.secrets.current().encryption;
        let others = self.with_other_keys(encryption).await?;
        let mut names = encryption.keys.iter().map(|key| key.name.clone());
        let active = if encryption.enabled { names.next() } else { None };
        Ok(EncryptionStatus {
            enable: encryption.enabled,
            stage: encryption.stage,
            active_key: active.unwrap_or_default(),
            inactive_keys: names.collect(),
            hash_match: others.is_empty(),
            hash_error: match others.is_empty() {
                true => String::new(),
                false => format!("these servers do not use the current keys yet: {}", others.join(", ")),
            },
        })
    }

    async fn change_encryption(self: &Arc<Self>, wanted: &EncryptionChange) -> Result<(), HttpError> {
        self.secrets.refresh().await.map_err(HttpError::unavailable)?;
        let others = self.with_other_keys(&self.secrets.current().encryption).await?;
        if !others.is_empty() && !wanted.force {
            return Err(HttpError::unavailable(format!(
                "these servers do not use the current keys yet: {}; retry in a few seconds, or start them; --force \
                 proceeds without servers that are permanently gone",
                others.join(", ")
            )));
        }
        if wanted.stage == Step::Reencrypt && self.encrypt_again.get().is_none() {
            return Err(HttpError::conflict(
                "this server has no API server: select another one with --server",
            ));
        }
        self.set_encryption(|now| now.step(wanted.stage, wanted.force)).await.map_err(HttpError::conflict)?;
        tracing::info!(step = ?wanted.stage, "changed the secrets encryption configuration");
        if wanted.stage == Step::Reencrypt {
            tokio::spawn(self.clone().finish_encryption(wanted.skip));
        }
        Ok(())
    }

    async fn set_encryption(
        &self,
        make: impl FnOnce(&Encryption) -> Result<Encryption, String>,
    ) -> Result<(), String> {
        let make = |old: &Secrets| Ok(Secrets { encryption: make(&old.encryption)?, ..old.clone() });
        crate::bootstrap::change(&self.records, &self.pki, &self.secrets, make).await.map(drop)
    }

    /// Stores the write key of `applied` again, for reading, if the database has lost it. This server may have
    /// encrypted Secrets with it since.
    pub(crate) async fn restore_lost_key(&self, applied: &Encryption) -> Result<(), String> {
        self.set_encryption(|stored| {
            let mut restored = stored.clone();
            restored.keys.extend(applied.write_key_lost_from(stored).cloned());
            Ok(restored)
        })
        .await
    }

    /// Re-encrypts all Secrets, then drops the old keys.
    async fn finish_encryption(self: Arc<Self>, skip: bool) {
        let Some(encrypt_again) = self.encrypt_again.get() else { return };
        let written = if skip { Ok(0) } else { encrypt_again().await };
        let done = match written {
            Ok(written) => {
                tracing::info!(written, "finished re-encrypting Secrets");
                self.set_encryption(|now| Ok(now.finished(skip))).await
            }
            Err(problem) => {
                let failed =
                    self.set_encryption(|now| Ok(Encryption { stage: Stage::Rotate, ..now.clone() }));
                failed.await.and(Err(problem))
            }
        };
        if let Err(problem) = done {
            tracing::error!(
                problem,
                "failed to re-encrypt some Secrets; no data was lost. Retry with skiff secrets-encrypt reencrypt"
            );
        }
    }

    /// The servers whose encryption configuration differs.
    async fn with_other_keys(&self, encryption: &Encryption) -> Result<Vec<String>, HttpError> {
        let digest = encryption.digest();
        let used = self.records.list(USED).await.map_err(|e| HttpError::from_store(&e))?;
        let is_same = |name: &String| {
            used.iter().any(|(server, record)| server == name && record.value == digest.as_bytes())
        };
        Ok(members::names(self).await?.into_iter().filter(|name| !is_same(name)).collect())
    }

    /// Records that the named server uses these keys.
    ///
    /// # Errors
    /// The datastore request failed.
    pub async fn record_encryption(&self, name: &str, encryption: &Encryption) -> Result<(), String> {
        let note = Change::Put(format!("{USED}{name}"), Bytes::from(encryption.digest()));
        let noted = self.records.change(&[note]).await;
        noted.map(drop).map_err(|error| format!("failed to record this server's encryption keys: {error}"))
    }
}
