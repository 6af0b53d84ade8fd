//! The long-lived cluster secrets.
//!
//! They are stored in the datastore, encrypted with a key derived from the server CA's key, so every server
//! can read them and sees another server's rotation. The token itself encrypts only what a new server needs
//! (see [`crate::bootstrap`]).

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skiff_token::{Bootstrap, Credentials, Password};
use tokio::sync::Notify;

use super::bootstrap;
use super::{Encryption, NODE_USER, SERVER_USER};
use crate::bootstrap::seal::{SealKey, open_with, seal_with};
use crate::records::Records;

/// Their datastore key.
pub const KEY: &str = "/skiff/token/current";

/// The minimum interval between refreshes caused by a rejected password.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The long-lived cluster secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    /// The server token's password, which agents may use too.
    pub server: String,
    /// The agent token's password; `None` to use the server's.
    pub agent: Option<String>,
    /// The keys for encryption at rest.
    #[serde(default)]
    pub encryption: Encryption,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

impl Secrets {
    /// Secrets without encryption keys.
    #[must_use]
    pub fn new(server: impl Into<String>, agent: Option<String>) -> Secrets {
        Secrets { server: server.into(), agent, encryption: Encryption::default() }
    }

    /// The agents' secret.
    #[must_use]
    pub fn agent(&self) -> &str {
        self.agent.as_deref().unwrap_or(&self.server)
    }

    /// Encrypts them for the datastore.
    ///
    /// # Errors
    /// No random numbers.
    pub fn sealed(&self, key: &SealKey) -> Result<Bytes, String> {
        let text = serde_json::to_vec(self).map_err(|e| e.to_string())?;
        seal_with(key, KEY, &text).map(Bytes::from)
    }

    pub(crate) fn open(key: &SealKey, sealed: &[u8]) -> Result<Secrets, String> {
        let text = open_with(key, KEY, sealed)?;
        serde_json::from_slice(&text).map_err(|e| format!("the cluster secrets are corrupt: {e}"))
    }

    /// Reads and decrypts the stored secrets.
    ///
    /// # Errors
    /// The datastore request failed, or `key` does not decrypt them.
    pub async fn stored(records: &Records, key: &SealKey) -> Result<Option<Secrets>, String> {
        match records.get(KEY).await.map_err(|e| format!("failed to read the cluster secrets: {e}"))? {
            Some(record) => Secrets::open(key, &record.value).map(Some),
            None => Ok(None),
        }
    }
}

/// The role that a token authenticates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Right {
    /// A server.
    Server,
    /// An agent.
    Agent,
    /// The holder of the bootstrap token with this ID.
    Bootstrapper(String),
}

/// Why authentication failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// The token is unknown, or not valid for this use.
    Wrong,
    /// The token has expired.
    Expired,
    /// The token could not be checked, for this reason.
    Unknown(String),
}

/// A running server's cache of the cluster secrets.
pub struct SharedSecrets {
    records: Records,
    key: Mutex<Arc<SealKey>>,
    current: Mutex<Arc<Secrets>>,
    refreshed: Mutex<Option<Instant>>,
    changed: Notify,
}

impl SharedSecrets {
    /// Starts from the secrets that this server has.
    #[must_use]
    pub fn new(records: Records, key: SealKey, current: Secrets) -> SharedSecrets {
        SharedSecrets {
            records,
            key: Mutex::new(Arc::new(key)),
            current: Mutex::new(Arc::new(current)),
            refreshed: Mutex::new(None),
            changed: Notify::new(),
        }
    }

    /// The current secrets.
    #[must_use]
    pub fn current(&self) -> Arc<Secrets> {
        self.current.lock().clone()
    }

    /// The key that seals them.
    #[must_use]
    pub fn key(&self) -> Arc<SealKey> {
        self.key.lock().clone()
    }

    /// Switches to another key and its secrets.
    pub fn replace(&self, key: SealKey, current: Secrets) {
        *self.key.lock() = Arc::new(key);
        self.take(current);
    }

    /// Switches to these secrets.
    pub(crate) fn take(&self, current: Secrets) {
        *self.current.lock() = Arc::new(current);
        self.changed.notify_one();
    }

    /// Waits until this server has changed them.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Reloads the stored secrets; returns whether they changed.
    ///
    /// # Errors
    /// As [`Secrets::stored`].
    pub async fn refresh(&self) -> Result<bool, String> {
        let Some(stored) = Secrets::stored(&self.records, &self.key()).await? else { return Ok(false) };
        let mut current = self.current.lock();
        let news = **current != stored;
        if news {
            *current = Arc::new(stored);
        }
        Ok(news)
    }

    /// Authenticates credentials.
    ///
    /// # Errors
    /// See [`Denied`].
    pub async fn right(&self, credentials: &Credentials) -> Result<Right, Denied> {
        let password = match credentials {
            Credentials::Bootstrap(token) => return self.bootstrapper(token).await,
            Credentials::Password(password) => password,
        };
        if let Some(token) = Bootstrap::parse(&format!("{}.{}", password.user, password.password)) {
            return self.bootstrapper(&token).await;
        }
        if let Some(right) = of_password(&self.current(), password) {
            return Ok(right);
        }
        // Another server may have replaced it a moment ago.
        if self.may_refresh() && self.refresh().await.map_err(Denied::Unknown)? {
            return of_password(&self.current(), password).ok_or(Denied::Wrong);
        }
        Err(Denied::Wrong)
    }

    fn may_refresh(&self) -> bool {
        let mut refreshed = self.refreshed.lock();
        let may = refreshed.is_none_or(|at| at.elapsed() >= MIN_REFRESH_INTERVAL);
        if may {
            *refreshed = Some(Instant::now());
        }
        may
    }

    async fn bootstrapper(&self, token: &Bootstrap) -> Result<Right, Denied> {
        bootstrap::check(&self.records, token).await?;
        Ok(Right::Bootstrapper(token.id.clone()))
    }
}

fn of_password(secrets: &Secrets, password: &Password) -> Option<Right> {
    let server = password.is(&secrets.server);
    match password.user.as_str() {
        SERVER_USER if server => Some(Right::Server),
        // The servers' secret lets agents join too.
        NODE_USER if server || password.is(secrets.agent()) => Some(Right::Agent),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{Change, in_memory};

    fn with(user: &str, password: &str) -> Credentials {
        Credentials::Password(Password { user: user.to_owned(), password: password.to_owned() })
    }

    #[tokio::test]
    async fn each_secret_gives_its_right_and_no_more() {
        let secrets = Secrets::new("s", Some("a".into()));
        let shared = SharedSecrets::new(in_memory(), SealKey::derived(b"ca"), secrets);
        assert_eq!(shared.right(&with("server", "s")).await, Ok(Right::Server));
        assert_eq!(shared.right(&with("node", "s")).await, Ok(Right::Agent));
        assert_eq!(shared.right(&with("node", "a")).await, Ok(Right::Agent));
        for (user, password) in
            [("server", "a"), ("server", ""), ("node", ""), ("node", "x"), ("", "s"), ("root", "s")]
        {
            assert_eq!(shared.right(&with(user, password)).await, Err(Denied::Wrong), "{user}:{password}");
        }
    }

    #[tokio::test]
    async fn a_secret_that_another_server_replaced_is_taken_over() {
        let records = in_memory();
        let old = Secrets::new("old", None);
        let shared = SharedSecrets::new(records.clone(), SealKey::derived(b"ca"), old);
        let new = Secrets::new("new", None);
        let sealed = new.sealed(&SealKey::derived(b"ca")).unwrap();
        assert!(!String::from_utf8_lossy(&sealed).contains("new"));
        records.change(&[Change::Put(KEY.into(), sealed)]).await.unwrap();
        assert_eq!(shared.right(&with("server", "new")).await, Ok(Right::Server));
        assert_eq!(shared.right(&with("server", "old")).await, Err(Denied::Wrong));
        let other = SharedSecrets::new(records, SealKey::derived(b"another"), Secrets::new("x", None));
        assert!(matches!(other.right(&with("server", "new")).await, Err(Denied::Unknown(_))));
    }
}
