//! An issuer's signing keys: found by OpenID discovery, and fetched again at a bounded rate. Upstream uses go-oidc's
//! `Provider` and `RemoteKeySet`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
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
use crate::auth::metrics::{self, History};
use crate::egress::Dialer;
use crate::webhook::Transport;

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
    egress_selector_type: String,
    transport: Transport,
    pub(super) history: RwLock<History>,
    /// None until a fetch has succeeded; one that fails leaves them as they are.
    keys: RwLock<Option<Arc<[Jwk]>>>,
    /// Locked during a fetch.
    last_fetch: Arc<Mutex<Option<Fetch>>>,
}

impl Provider {
    pub(super) fn new(issuer: &IssuerSpec, dialer: Dialer) -> Result<Provider, ClientError> {
        let discovery_url = issuer.discovery();
        let tls = http_client::tls(Some(issuer.certificate_authority.as_bytes()), None)?;
        let transport = if dialer.is_proxy() {
            Transport::tunnelled(None, dialer, &[], tls)
        } else {
            let client = http_client::builder(&discovery_url, tls).https_only(true);
            Transport::Direct(client.redirect(Policy::limited(MAX_REDIRECTS)).build()?)
        };
        Ok(Provider {
            url: issuer.url.clone(),
            discovery_url,
            certificate_authority: issuer.certificate_authority.clone(),
            egress_selector_type: issuer.egress_selector_type.clone(),
            transport,
            history: RwLock::default(),
            keys: RwLock::default(),
            last_fetch: Arc::default(),
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) fn serves(&self, issuer: &IssuerSpec) -> bool {
        self.url == issuer.url
            && self.egress_selector_type == issuer.egress_selector_type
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
        let keys = self.fetched_keys().await.ok_or(OidcError::NoKeys)?;
        let are_new = tried.is_none_or(|tried| !Arc::ptr_eq(&tried, &keys));
        if are_new && verify(&keys) { Ok(()) } else { Err(OidcError::Signature) }
    }

    /// The keys after a fetch, unless the last one was too recent.
    pub(super) async fn fetched_keys(self: &Arc<Self>) -> Option<Arc<[Jwk]>> {
        let last = self.last_fetch.clone().lock_owned().await;
        if last.as_ref().is_none_or(|last| last.ended.elapsed() >= MIN_INTERVAL) {
            // The outcome of the fetch shows in the keys.
            let _ = self.spawn_fetch(last).await;
        }
        self.keys.read().clone()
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
                Ok((keys, hash)) => {
                    provider.history.write().succeed(hash);
                    *provider.keys.write() = Some(keys);
                }
                Err(error) => {
                    provider.history.write().fail();
                    tracing::warn!(%error, issuer = provider.url, "failed to fetch the OIDC issuer's keys")
                }
            }
        })
    }

    /// The keys, and the hash of their document.
    async fn fetch(&self) -> Result<(Arc<[Jwk]>, String), ProviderError> {
        let discovery = http_client::get(&self.transport, &self.discovery_url)
            .await
            .and_then(|body| http_client::parse(&body));
        let Discovery { issuer, jwks_uri } = discovery.map_err(ProviderError::Discovery)?;
        if issuer != self.url {
            return Err(ProviderError::OtherIssuer(issuer.chars().take(256).collect()));
        }
        let body = http_client::get(&self.transport, &jwks_uri).await.map_err(ProviderError::Keys)?;
        let Jwks { keys } = http_client::parse(&body).map_err(ProviderError::Keys)?;
        if keys.len() > MAX_KEYS {
            return Err(ProviderError::TooManyKeys);
        }
        Ok((keys.iter().filter_map(Jwk::parse).collect(), metrics::hash(&body)))
    }
}
