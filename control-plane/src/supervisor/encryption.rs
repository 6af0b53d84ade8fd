//! Encryption of Kubernetes' secrets in the datastore, over HTTPS: what `skiff secrets-encrypt`
//! asks for, at K3s's routes.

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

/// What the supervisor asks of the API server beside it: to write all secrets again that are not encrypted as
/// they would be now. Returns how many that were, or a sentence.
pub type EncryptAgain = Box<dyn Fn() -> BoxFuture<'static, Result<u64, String>> + Send + Sync>;

/// What shall be done.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EncryptionChange {
    /// The step.
    pub stage: Step,
    /// Whatever the order of the steps, and whether all servers know the keys or not.
    #[serde(default)]
    pub force: bool,
    /// With the last step: do not write anything again, and keep all keys.
    #[serde(default)]
    pub skip: bool,
}

/// How things are.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EncryptionStatus {
    /// Whether what is written is encrypted.
    pub enable: bool,
    /// How far a change is.
    pub stage: Stage,
    /// The name of the key that encrypts.
    #[serde(rename = "activekey", default)]
    pub active_key: String,
    /// The names of those that are known beside it.
    #[serde(rename = "inactivekeys", default)]
    pub inactive_keys: Vec<String>,
    /// Whether all servers use these keys in this way.
    #[serde(rename = "hashmatch")]
    pub hash_match: bool,
    /// Which do not yet.
    #[serde(rename = "hasherror", default)]
    pub hash_error: String,
}

/// Tells how things are.
pub(super) async fn status(access: ServerAccess) -> Result<Json<EncryptionStatus>, HttpError> {
    access.supervisor.encryption_status().await.map(Json)
}

/// Goes a step further; what takes long goes on behind the answer.
pub(super) async fn change(
    access: ServerAccess,
    Json(wanted): Json<EncryptionChange>,
) -> Result<Json<EncryptionStatus>, HttpError> {
    let supervisor = access.supervisor.clone();
    // It goes on though the client does not wait.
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

    /// The last step: all secrets as they shall be, then old keys are forgotten.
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

    /// The servers that do not do the same with the same keys.
    async fn with_other_keys(&self, encryption: &Encryption) -> Result<Vec<String>, HttpError> {
        let digest = encryption.digest();
        let used = self.records.list(USED).await.map_err(|e| HttpError::from_store(&e))?;
        let is_same = |name: &String| {
            used.iter().any(|(server, record)| server == name && record.value == digest.as_bytes())
        };
        Ok(members::names(self).await?.into_iter().filter(|name| !is_same(name)).collect())
    }

    /// Notes that the server of this name uses these keys.
    ///
    /// # Errors
    /// A sentence.
    pub async fn record_encryption(&self, name: &str, encryption: &Encryption) -> Result<(), String> {
        let note = Change::Put(format!("{USED}{name}"), Bytes::from(encryption.digest()));
        let noted = self.records.change(&[note]).await;
        noted.map(drop).map_err(|error| format!("failed to record this server's encryption keys: {error}"))
    }
}
