//! An issuer's signing keys: found by OpenID discovery, and fetched again at a bounded rate. Upstream uses go-oidc's
//! `Provider` and `RemoteKeySet`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use reqwest::Client;
use reqwest::redirect::Policy;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::OidcError;
use super::jwk::{Algorithm, Jwk};
use super::spec::IssuerSpec;
use crate::auth::http_client::{self, ClientError, FetchError};
use crate::auth::jwt::Jwt;

/// Minimum interval between fetches, however many tokens name unknown keys.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a background fetch, after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Age after which keys that the issuer has withdrawn are dropped.
const MAX_AGE: Duration = Duration::from_secs(5 * 60);
const MAX_KEYS: usize = 100;
const MAX_REDIRECTS: usize = 5;

#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error("discovery: {0}")]
    Discovery(FetchError),
    #[error("the discovery document names the issuer {0:?}")]
    OtherIssuer(String),
    #[error("JWKS: {0}")]
    Keys(FetchError),
    #[error("the JWKS has more than {MAX_KEYS} keys")]
    TooManyKeys,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Value>,
}

#[derive(Debug)]
struct Fetch {
    ended: Instant,
    succeeded: bool,
}

#[derive(Debug)]
pub(super) struct Provider {
    url: String,
    discovery_url: String,
    certificate_authority: String,
    client: Client,
    /// None until a fetch has succeeded; one that fails leaves them as they are.
    keys: RwLock<Option<Arc<[Jwk]>>>,
    /// Locked during a fetch.
    last_fetch: Arc<Mutex<Option<Fetch>>>,
}

impl Provider {
    pub(super) fn new(issuer: &IssuerSpec) -> Result<Provider, ClientError> {
        let discovery_url = issuer.discovery();
        let client =
            http_client::client(&discovery_url, Some(issuer.certificate_authority.as_bytes()), None)?;
        Ok(Provider {
            url: issuer.url.clone(),
            discovery_url,
            certificate_authority: issuer.certificate_authority.clone(),
            client: client.https_only(true).redirect(Policy::limited(MAX_REDIRECTS)).build()?,
            keys: RwLock::default(),
            last_fetch: Arc::default(),
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) fn serves(&self, issuer: &IssuerSpec) -> bool {
        self.url == issuer.url
            && self.discovery_url == issuer.discovery()
            && self.certificate_authority == issuer.certificate_authority
    }

    /// Verifies a signature. Where no known key does, the issuer may have rotated its keys.
    pub(super) async fn verify(
        self: &Arc<Self>,
        jwt: &Jwt<'_>,
        algorithm: Algorithm,
    ) -> Result<(), OidcError> {
        let verify = |keys: &[Jwk]| keys.iter().any(|key| key.verifies(jwt, algorithm));
        let tried = self.keys.read().clone();
        if tried.as_deref().is_some_and(verify) {
            return Ok(());
        }
        let last = self.last_fetch.clone().lock_owned().await;
        if last.as_ref().is_none_or(|last| last.ended.elapsed() >= MIN_INTERVAL) {
            // The outcome of the fetch shows in the keys.
            let _ = self.spawn_fetch(last).await;
        } else {
            drop(last);
        }
        let keys = self.keys.read().clone().ok_or(OidcError::NoKeys)?;
        let are_new = tried.is_none_or(|tried| !Arc::ptr_eq(&tried, &keys));
        if are_new && verify(&keys) { Ok(()) } else { Err(OidcError::Signature) }
    }

    pub(super) fn refresh_if_stale(self: &Arc<Self>) {
        let Ok(last) = self.last_fetch.clone().try_lock_owned() else { return };
        let is_due =
            |last: &Fetch| last.ended.elapsed() >= if last.succeeded { MAX_AGE } else { RETRY_INTERVAL };
        if last.as_ref().is_none_or(is_due) {
            self.spawn_fetch(last);
        }
    }

    /// In its own task, so that a client disconnect does not cancel it for the others.
    fn spawn_fetch(self: &Arc<Self>, mut last: OwnedMutexGuard<Option<Fetch>>) -> JoinHandle<()> {
        let provider = self.clone();
        tokio::spawn(async move {
            let fetched = provider.fetch().await;
            *last = Some(Fetch { ended: Instant::now(), succeeded: fetched.is_ok() });
            match fetched {
                Ok(keys) => *provider.keys.write() = Some(keys),
                Err(error) => {
                    tracing::warn!(%error, issuer = provider.url, "failed to fetch the OIDC issuer's keys")
                }
            }
        })
    }

    async fn fetch(&self) -> Result<Arc<[Jwk]>, ProviderError> {
        let discovery = http_client::json(self.client.get(&self.discovery_url)).await;
        let Discovery { issuer, jwks_uri } = discovery.map_err(ProviderError::Discovery)?;
        if issuer != self.url {
            return Err(ProviderError::OtherIssuer(issuer.chars().take(256).collect()));
        }
        let Jwks { keys } =
            http_client::json(self.client.get(jwks_uri)).await.map_err(ProviderError::Keys)?;
        if keys.len() > MAX_KEYS {
            return Err(ProviderError::TooManyKeys);
        }
        Ok(keys.iter().filter_map(Jwk::parse).collect())
    }
}
