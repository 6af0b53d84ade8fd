//! What a new server needs to be one of the others: the CAs with their keys and the secrets. It is stored in
//! the datastore, sealed with the token.
//!
//! The datastore is right, always: what is different on the disk is moved aside and replaced, whichever is
//! newer. Nothing is changed where the token is wrong.

pub mod bundle;
pub mod ca_rotation;
mod k3s;
mod recover;
mod rotate;
pub mod seal;
mod state;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use skiff_store::{ApiError, Error};

pub use bundle::Bundle;
pub use k3s::{K3S_DATASTORE, is_k3s};
pub use recover::{Recovered, is_ours, recover};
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

/// Where sealed bundles stand.
const PREFIX: &str = "/bootstrap/";

/// What this server was told.
#[derive(Debug, Clone, Default)]
pub struct BootstrapConfig {
    /// Passwords that may be the servers', best first: what was given, what was
    /// kept.
    pub passwords: Vec<String>,
    /// The agents', if it was given.
    pub agent: Option<String>,
    /// Encrypt Kubernetes' secrets in the datastore.
    pub encrypted: bool,
}

/// What stands after a start.
pub struct BootstrapData {
    /// The secrets.
    pub secrets: Secrets,
    /// The key that seals them.
    pub key: SealKey,
    /// The files that were replaced on the disk.
    pub replaced: Vec<String>,
    /// What to tell the user.
    pub warnings: Vec<String>,
}

/// Why it does not stand.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The datastore does not answer; it may later.
    #[error("{0}")]
    Later(String),
    /// It cannot be, as things are.
    #[error("{0}")]
    Refused(String),
}

impl From<Error> for BootstrapError {
    fn from(error: Error) -> Self {
        match error {
            // An etcd of others, with users of its own: waiting does not help.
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

/// The key of the bundle that a password seals.
fn key_of(password: &str) -> String {
    format!("{PREFIX}{}", token_hash(password))
}

/// Tells a password from others, as K3s does: the beginning of its hash.
pub(crate) fn token_hash(password: &str) -> String {
    Sha256::digest(password).iter().take(6).map(|byte| format!("{byte:02x}")).collect()
}

/// Brings disk and datastore together: the first server of a datastore writes
/// what it has, every later start takes what stands there.
///
/// # Errors
/// The datastore does not answer; or the token is another one, and then nothing
/// was changed.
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
        // Another server may be faster; then its bundle counts.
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
    // The second key is the same whatever the token is: one server alone is first.
    let changes = [
        Change::Create(key_of(&secrets.server), sealed),
        Change::Create(secrets::KEY.to_owned(), secrets.sealed(&key).map_err(refused)?),
    ];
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

/// A later start: the token opens what stands there, or this server's CA tells which token is the current
/// one.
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

/// Opens what stands sealed in the datastore by a password that was given, or by the one that the CA on the
/// disk knows; `None` where none of them fits.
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

/// The current token, told by the CA on the disk.
async fn current_of_disk(records: &Records, pki: &Pki) -> Option<String> {
    let mut key = seal_key(pki).ok()?;
    if Secrets::stored(records, &key).await.is_err() {
        // CAs were replaced while this server was away.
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

/// The key that follows from the CA on the disk.
fn seal_key(pki: &Pki) -> Result<SealKey, BootstrapError> {
    let path = pki.file(Ca::Server.path(), "key");
    let bytes = crate::files::read(&path).map_err(refused)?;
    bytes
        .map(|bytes| SealKey::derived(&bytes))
        .ok_or_else(|| refused(format!("{} is missing", path.display())))
}

impl Bundle {
    /// Seals it, off the request threads.
    async fn seal(&self, password: &str) -> Result<Bytes, String> {
        let (text, password) = (self.text()?, password.to_owned());
        let sealed = tokio::task::spawn_blocking(move || seal::seal(&password, &text));
        sealed.await.map_err(|e| e.to_string())?.map(Bytes::from)
    }

    /// Opens one, off the request threads.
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
