//! Bootstrap data: the CAs, their keys and the cluster secrets, stored in the datastore and encrypted with
//! the token. K3s: `ReconcileBootstrapData` of `pkg/cluster/bootstrap.go`.
//!
//! The datastore always wins: files that differ on disk are moved aside and replaced, even if they are newer.
//! A wrong token changes nothing.

pub mod bundle;
pub mod ca_rotation;
mod host_zone;
mod k3s;
mod recover;
mod rotate;
pub mod seal;
mod state;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use skiff_store::{ApiError, Error};

pub use bundle::Bundle;
pub use host_zone::cron_jobs_follow_host_zone;
pub use k3s::{K3S_DATASTORE, is_k3s};
pub use recover::{Recovered, has_secrets, is_ours, past_secrets, recover};
pub(crate) use rotate::change;
pub use rotate::rotate;

use self::seal::{OpenError, SealKey};
use crate::pki::{Ca, Pki};
use crate::records::{Change, Record, Records};
use crate::token::{Encryption, Secrets, random, secrets};

// Former names.
#[doc(hidden)]
pub use self::BootstrapConfig as Given;
#[doc(hidden)]
pub use self::BootstrapData as Established;
#[doc(hidden)]
pub use self::BootstrapError as EstablishError;
#[doc(hidden)]
pub use self::ca_rotation as authorities;
#[doc(hidden)]
pub use self::reconcile as establish;

/// The key prefix of encrypted bundles.
const PREFIX: &str = "/bootstrap/";

/// The secrets that this server was configured with.
#[derive(Debug, Clone, Default)]
pub struct BootstrapConfig {
    /// Candidates for the server token's password, best first: the configured one, then the saved one.
    pub passwords: Vec<String>,
    /// The agent token, if configured.
    pub agent: Option<String>,
    /// Encrypt Secrets at rest in a new cluster.
    pub encrypted: bool,
}

/// The result of [`reconcile`].
pub struct BootstrapData {
    /// The secrets.
    pub secrets: Secrets,
    /// The key that encrypts them in the datastore.
    pub key: SealKey,
    /// The files that were replaced on the disk.
    pub replaced: Vec<String>,
    /// Warnings to log.
    pub warnings: Vec<String>,
}

/// Why [`reconcile`] failed.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The datastore is unavailable; retry.
    #[error("{0}")]
    Later(String),
    /// A permanent failure.
    #[error("{0}")]
    Refused(String),
}

impl From<Error> for BootstrapError {
    fn from(error: Error) -> Self {
        match error {
            // An external etcd with authentication enabled: retrying does not help.
            Error::Api(ApiError::UserEmpty | ApiError::PermissionDenied | ApiError::AuthFailed) => {
                refused(format!(
                    "the datastore denied access ({error}): set --datastore-certfile and --datastore-keyfile to the \
                     certificate of a user with read and write permission"
                ))
            }
            error => BootstrapError::Later(format!("the datastore is unavailable: {error}")),
        }
    }
}

fn refused(problem: impl ToString) -> BootstrapError {
    BootstrapError::Refused(problem.to_string())
}

/// The datastore key of the bundle that this password encrypts.
fn key_of(password: &str) -> String {
    format!("{PREFIX}{}", token_hash(password))
}

/// The short hash that identifies a password, as in K3s.
pub(crate) fn token_hash(password: &str) -> String {
    Sha256::digest(password).iter().take(6).map(|byte| format!("{byte:02x}")).collect()
}

/// Reconciles the disk with the datastore: the first server stores its files, and every later start installs
/// the stored ones.
///
/// # Errors
/// The datastore is unavailable, or the token is wrong, in which case nothing was changed.
pub async fn reconcile(
    records: &Records,
    pki: &Pki,
    config: &BootstrapConfig,
) -> Result<BootstrapData, BootstrapError> {
    loop {
        let found = records.list(PREFIX).await?;
        if !found.is_empty() {
            if found.iter().all(|(_, record)| is_k3s(&record.value)) {
                return Err(refused(K3S_DATASTORE));
            }
            return take(records, pki, config, found).await;
        }
        // Another server may win the race; its bundle is then used.
        if let Some(established) = initialize(records, pki, config).await? {
            return Ok(established);
        }
    }
}

/// The first start on this datastore.
async fn initialize(
    records: &Records,
    pki: &Pki,
    config: &BootstrapConfig,
) -> Result<Option<BootstrapData>, BootstrapError> {
    pki.ensure_cas().map_err(refused)?;
    let server = match config.passwords.first() {
        Some(password) => password.clone(),
        None => random::password().map_err(refused)?,
    };
    let encryption = match config.encrypted {
        true => Encryption::from_the_beginning().map_err(refused)?,
        false => Encryption::default(),
    };
    let secrets = Secrets { encryption, ..Secrets::new(server, config.agent.clone()) };
    let bundle = Bundle::of(pki, &secrets).map_err(refused)?;
    let key = seal_key(pki)?;
    let sealed = bundle.seal(&secrets.server).await.map_err(refused)?;
    // The second key does not depend on the token, so exactly one server wins.
    let mut changes = vec![
        Change::Create(key_of(&secrets.server), sealed),
        Change::Create(secrets::KEY.to_owned(), secrets.sealed(&key).map_err(refused)?),
    ];
    changes.extend(host_zone::mark_if_new(records).await?);
    if !records.change(&changes).await? {
        if records.list(PREFIX).await?.is_empty() {
            return Err(refused(format!(
                "the datastore contains {} but no keys under {PREFIX}: part of the bootstrap data was deleted; \
                 restore it, or delete that key to bootstrap again",
                secrets::KEY
            )));
        }
        return Ok(None);
    }
    Ok(Some(BootstrapData { secrets, key, replaced: Vec::new(), warnings: Vec::new() }))
}

/// The keys and values that a first start stores for these files and secrets, for a datastore that is built
/// offline. Blocks.
///
/// # Errors
/// A file is missing, or there are no random numbers.
pub fn initial_records(pki: &Pki, secrets: &Secrets) -> Result<Vec<(String, Bytes)>, String> {
    let bundle = seal::seal(&secrets.server, &Bundle::of(pki, secrets)?.text()?)?;
    let current = secrets.sealed(&seal_key(pki).map_err(|error| error.to_string())?)?;
    Ok(vec![
        (key_of(&secrets.server), bundle.into()),
        (secrets::KEY.to_owned(), current),
        host_zone::record(),
    ])
}

/// A later start: decrypts the stored bundle with the token, or finds the current token with this server's CA
/// key.
async fn take(
    records: &Records,
    pki: &Pki,
    config: &BootstrapConfig,
    found: Vec<(String, Record)>,
) -> Result<BootstrapData, BootstrapError> {
    let mut warnings = Vec::new();
    let (password, bundle) =
        unseal(records, Some(pki), config, &found).await?.ok_or_else(|| wrong_token(config))?;
    if config.passwords.first().is_some_and(|first| *first != password) {
        warnings.push(
            "the configured token does not match the cluster's (it may have been rotated); using the cluster's token \
             from server/token. Update the configuration"
                .to_owned(),
        );
    }
    let replaced = bundle.write(pki).map_err(refused)?;
    pki.ensure_cas().map_err(refused)?;
    let key = seal_key(pki)?;
    let stored = Secrets::stored(records, &key).await.map_err(BootstrapError::Later)?;
    let secrets = stored.unwrap_or(bundle.secrets);
    if config.agent.as_deref().is_some_and(|agent| agent != secrets.agent()) {
        warnings.push(
            "the configured agent token does not match the cluster's; keeping the cluster's".to_owned(),
        );
    }
    if config.encrypted && !secrets.encryption.enabled {
        warnings.push(
            "--secrets-encryption has no effect on a cluster created without it: run skiff secrets-encrypt enable"
                .to_owned(),
        );
    }
    Ok(BootstrapData { secrets, key, replaced, warnings })
}

/// Decrypts the stored bundle with a configured password, or with the one that the CA key on disk reveals;
/// `None` if none matches.
async fn unseal(
    records: &Records,
    pki: Option<&Pki>,
    config: &BootstrapConfig,
    found: &[(String, Record)],
) -> Result<Option<(String, Bundle)>, BootstrapError> {
    let of = |password: &str| {
        let key = key_of(password);
        found.iter().find(|(rest, _)| key == format!("{PREFIX}{rest}")).map(|(_, record)| record)
    };
    let fitting = config.passwords.iter().find(|password| of(password).is_some()).cloned();
    let password = match (fitting, pki) {
        (None, Some(pki)) => current_of_disk(records, pki).await,
        (fitting, _) => fitting,
    };
    let Some((password, record)) =
        password.and_then(|password| of(&password).map(|record| (password, record)))
    else {
        return Ok(None);
    };
    match Bundle::open(&password, &record.value).await {
        Ok(bundle) => Ok(Some((password, bundle))),
        Err(OpenError::Wrong) => Ok(None),
        Err(error) => Err(refused(format!("failed to read the bootstrap data in the datastore: {error}"))),
    }
}

/// The current token, decrypted with the CA key on disk.
async fn current_of_disk(records: &Records, pki: &Pki) -> Option<String> {
    let mut key = seal_key(pki).ok()?;
    if Secrets::stored(records, &key).await.is_err() {
        // The CAs were rotated while this server was offline.
        key = ca_rotation::key_after(records, &key).await?;
    }
    Secrets::stored(records, &key).await.ok().flatten().map(|secrets| secrets.server)
}

fn wrong_token(config: &BootstrapConfig) -> BootstrapError {
    refused(match config.passwords.is_empty() {
        true => {
            "the datastore was bootstrapped with a token, and this server has none: pass it with --token or \
             --token-file (see server/token on another server); nothing was changed"
        }
        false => {
            "the datastore was bootstrapped with another token: pass that one with --token or --token-file (see \
             server/token on another server); nothing was changed"
        }
    })
}

/// The key derived from the server CA's key on disk.
fn seal_key(pki: &Pki) -> Result<SealKey, BootstrapError> {
    let path = pki.file(Ca::Server.path(), "key");
    let bytes = crate::files::read(&path).map_err(refused)?;
    bytes
        .map(|bytes| SealKey::derived(&bytes))
        .ok_or_else(|| refused(format!("{} is missing", path.display())))
}

impl Bundle {
    /// Encrypts it on a blocking thread.
    async fn seal(&self, password: &str) -> Result<Bytes, String> {
        let (text, password) = (self.text()?, password.to_owned());
        let sealed = tokio::task::spawn_blocking(move || seal::seal(&password, &text));
        sealed.await.map_err(|e| e.to_string())?.map(Bytes::from)
    }

    /// Decrypts one on a blocking thread.
    async fn open(password: &str, sealed: &[u8]) -> Result<Bundle, OpenError> {
        let sealed = String::from_utf8(sealed.to_vec()).map_err(|_| OpenError::Damaged("not valid UTF-8"))?;
        let password = password.to_owned();
        let opened = tokio::task::spawn_blocking(move || seal::open(&password, &sealed));
        let text = opened.await.map_err(|_| OpenError::Damaged("decryption was cancelled"))??;
        Bundle::read(&text)
    }
}

#[cfg(test)]
mod tests;
