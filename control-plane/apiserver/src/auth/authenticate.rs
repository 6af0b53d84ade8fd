//! The authenticator chain: front proxies, client certificates, bearer tokens, anonymous.
//!
//! Upstream: `pkg/kubeapiserver/authenticator`.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use axum::http::{Extensions, HeaderMap, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::{Mutex, RwLock};
use skiff_streaming::websocket;

use super::bootstrap::{self, BootstrapToken};
use super::config::{ConfigFile, files};
use super::jwt::Jwt;
use super::metrics::{self, History};
use super::oidc::Issuers;
use super::request_header::{self, AUTH_PROXY, FrontProxyName};
use super::service_accounts::Validator;
use super::token::{Authenticated, TokenError, intersection};
use super::{AuthenticationConfig, AuthenticationConfigError, Tokens, User};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::Target;
use crate::resource::Registry;

/// Longer bearer tokens are rejected without being examined.
const MAX_TOKEN_BYTES: usize = 64 << 10;
/// The polling interval of the `authentication-config` file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a changed file is tried again whose new issuer could not be reached.
const RELOAD_RETRY: Duration = Duration::from_secs(10);
/// Rate limit for logging rejected tokens, which any client can send.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The identity in a verified client certificate. The listener adds it to the request's extensions.
#[derive(Debug, Clone)]
pub struct X509Identity {
    /// The common name; a request with an empty one needs a token.
    pub name: String,
    /// The organizations, which are the user's groups.
    pub groups: Vec<String>,
}

/// Authenticates requests.
pub struct Authenticator {
    tokens: Arc<Tokens>,
    registry: Arc<Registry>,
    validator: Validator,
    config: AuthenticationConfig,
    /// The OIDC issuers, replaced when the configuration file changes.
    oidc: RwLock<Issuers>,
    reloads: Mutex<History>,
    last_logged: Mutex<Option<Instant>>,
}

/// Why a changed `authentication-config` is not used.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error(transparent)]
    Invalid(#[from] AuthenticationConfigError),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
    #[error("the keys of the issuer {0} could not be fetched; retrying")]
    Unreachable(String),
}

/// The result of authenticating a bearer token.
pub(crate) enum Review {
    Accepted(Authenticated),
    /// With the text for a TokenReview's `status.error`.
    Rejected(String),
}

impl Authenticator {
    /// Accepts these ServiceAccount tokens, bootstrap tokens and verified client certificates.
    #[must_use]
    pub fn new(tokens: Arc<Tokens>, registry: Arc<Registry>) -> Authenticator {
        Authenticator::with_config(tokens, registry, &AuthenticationConfig::default())
    }

    /// As [`Authenticator::new`], with flags. `tokens` come from [`Tokens::with_config`] with the same flags, and
    /// [`Authenticator::run`] must be polled.
    #[must_use]
    pub fn with_config(
        tokens: Arc<Tokens>,
        registry: Arc<Registry>,
        config: &AuthenticationConfig,
    ) -> Authenticator {
        Authenticator {
            tokens,
            validator: Validator { registry: registry.clone(), lookup: config.service_account_lookup },
            registry,
            config: config.clone(),
            oidc: RwLock::new(config.oidc.clone()),
            reloads: Mutex::new(History::new(config.file.as_ref().map(|file| metrics::hash(&file.text)))),
            last_logged: Mutex::default(),
        }
    }

    /// Refreshes the OIDC issuers' keys and reloads the `authentication-config` file until dropped. Returns at once
    /// if neither is configured.
    pub async fn run(&self) {
        let file = self.config.file.as_ref();
        if file.is_none() && self.config.oidc.is_empty() {
            return;
        }
        // Texts of the file; none where it could not be read.
        let mut handled = file.map(|file| file.text.clone());
        let mut previous = handled.clone();
        let mut retry: Option<Instant> = None;
        loop {
            self.oidc.read().refresh();
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let Some(file) = file else { continue };
            let path = file.path.clone();
            let Ok(read) = tokio::task::spawn_blocking(move || files::read_text(&path)).await else {
                continue;
            };
            let text = read.as_ref().ok().cloned();
            // Two identical reads show that the file is not half written: its first half may be valid without its
            // rules.
            if text == previous && (text != handled || retry.is_some_and(|due| due <= Instant::now())) {
                let reloaded = match read {
                    Ok(text) => self.reload(file.clone(), text).await,
                    Err(error) => Err(error.into()),
                };
                retry = matches!(reloaded, Err(ReloadError::Unreachable(_)))
                    .then(|| Instant::now() + RELOAD_RETRY);
                if let (Err(error), true) = (reloaded, text != handled) {
                    self.reloads.lock().fail();
                    tracing::error!(%error, "failed to reload authentication-config");
                }
                handled = text.clone();
            }
            previous = text;
        }
    }

    /// The current issuers stay until the new ones have keys: a wrong CA or URL must not lock their users out.
    async fn reload(&self, file: ConfigFile, text: String) -> Result<(), ReloadError> {
        let current = self.oidc.read().clone();
        let (known, hash) = (current.clone(), metrics::hash(&text));
        let issuers = tokio::task::spawn_blocking(move || file.reload(&text, &known)).await??;
        if let Some(url) = issuers.first_unreachable(&current).await {
            return Err(ReloadError::Unreachable(url));
        }
        self.reloads.lock().succeed(hash);
        *self.oidc.write() = issuers;
        tracing::info!("reloaded authentication-config");
        Ok(())
    }

    /// Its series for `/metrics`.
    pub(crate) fn metrics(&self, server_id: &str) -> String {
        let issuers = self.oidc.read().clone();
        // Only an invalid name fails, and the names are constants.
        metrics::render(server_id, &self.reloads.lock(), issuers.fetches()).unwrap_or_default()
    }

    /// `requestheader-allowed-names`.
    pub(crate) fn front_proxy_names(&self) -> &[String] {
        &self.config.front_proxy_names
    }

    /// Authenticates a request by the first of its credentials that is valid.
    ///
    /// # Errors
    /// 401 if its credentials are missing or invalid; storage errors.
    pub async fn identify(
        &self,
        listers: &dyn Listers,
        path: &str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Result<User> {
        let proxy = extensions.get::<FrontProxyName>();
        if proxy
            .is_some_and(|FrontProxyName(name)| name == AUTH_PROXY || self.front_proxy_names().contains(name))
            && let Some(user) = request_header::user(headers)
        {
            return Ok(user);
        }
        let certificate = extensions.get::<X509Identity>();
        if let Some(X509Identity { name, groups }) = certificate.filter(|identity| !identity.name.is_empty())
        {
            return Ok(User::known(name, groups.clone()));
        }
        let mut has_credentials = certificate.is_some() || proxy.is_some();
        for token in [header_token(headers), websocket_token(headers)].into_iter().flatten() {
            if let Some(user) = self.by_token(listers, &token, &[]).await? {
                return Ok(user);
            }
            has_credentials = true;
        }
        if has_credentials || !self.config.anonymous.allows(path) {
            return Err(Error::unauthorized());
        }
        Ok(User::anonymous())
    }

    /// The user of a bearer token; `None` if it is not valid for these audiences.
    ///
    /// # Errors
    /// Storage errors.
    pub async fn by_token(
        &self,
        listers: &dyn Listers,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<User>> {
        Ok(match self.review(listers, token, audiences).await? {
            Review::Accepted(authenticated) => Some(authenticated.user),
            Review::Rejected(_) => None,
        })
    }

    /// Reviews a token for these audiences; by default, for this server's.
    pub(crate) async fn review(
        &self,
        listers: &dyn Listers,
        token: &str,
        audiences: &[String],
    ) -> Result<Review> {
        let audiences = if audiences.is_empty() { self.tokens.api_audiences() } else { audiences };
        let mut reasons = Vec::new();
        if !token.is_empty() && token.len() <= MAX_TOKEN_BYTES {
            let jwt = Jwt::parse(token);
            // After a rejection the next one is tried: a webhook may know another cluster's tokens.
            for source in
                [Source::File, Source::ServiceAccount, Source::Bootstrap, Source::Oidc, Source::Webhook]
            {
                match self.ask(source, listers, token, jwt.as_ref(), audiences).await {
                    Ok(Some(authenticated)) => return Ok(Review::Accepted(authenticated)),
                    Ok(None) => {}
                    Err(TokenError::Storage(error)) => return Err(error),
                    Err(reason) => reasons.push(reason.to_string()),
                }
            }
        }
        if reasons.is_empty() {
            return Ok(Review::Rejected("invalid bearer token".to_owned()));
        }
        let error = format!("[invalid bearer token, {}]", reasons.join(", "));
        let mut last_logged = self.last_logged.lock();
        if last_logged.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            *last_logged = Some(Instant::now());
            tracing::info!(error = error.chars().take(1024).collect::<String>(), "rejected a bearer token");
        }
        Ok(Review::Rejected(error))
    }

    async fn ask(
        &self,
        source: Source,
        listers: &dyn Listers,
        token: &str,
        jwt: Option<&Jwt<'_>>,
        wanted: &[String],
    ) -> Result<Option<Authenticated>, TokenError> {
        let api_audiences = self.tokens.api_audiences();
        let user = match (source, jwt) {
            (Source::ServiceAccount, Some(jwt)) => {
                self.tokens.fetch_key_of(jwt).await;
                let Some(verified) = self.tokens.verify(jwt, wanted)? else { return Ok(None) };
                self.validator.validate(listers, token, &verified).await?;
                return Ok(Some(Authenticated { user: verified.user, audiences: verified.audiences }));
            }
            (Source::Webhook, _) => {
                let Some(webhook) = &self.config.webhook else { return Ok(None) };
                return Box::pin(webhook.authenticate(token, wanted, api_audiences)).await;
            }
            (Source::File, _) => self.config.token_file.as_ref().and_then(|file| file.user(token)),
            (Source::Bootstrap, _) => match bootstrap::parse(token) {
                Some((id, secret)) => self.by_bootstrap_token(listers, id, secret).await?,
                None => None,
            },
            (Source::Oidc, Some(jwt)) => {
                let issuers = self.oidc.read().clone();
                issuers.authenticate(jwt).await?
            }
            (Source::ServiceAccount | Source::Oidc, None) => None,
        };
        // These tokens are for this server alone.
        let authenticated =
            user.map(|user| Authenticated { user, audiences: intersection(wanted, api_audiences) });
        Ok(authenticated.filter(|authenticated| !authenticated.audiences.is_empty()))
    }

    async fn by_bootstrap_token(
        &self,
        listers: &dyn Listers,
        id: &str,
        secret: &str,
    ) -> Result<Option<User>> {
        let secrets = self.registry.get("", "v1", "secrets").ok_or_else(Error::unknown_resource)?;
        let target = Target::new(secrets, bootstrap::NAMESPACE, &bootstrap::secret_name(id));
        match listers.get(&target, true).await {
            Ok(found) if found.is_deleting() => Ok(None),
            Ok(found) => {
                let token = BootstrapToken::read(&found.value()?);
                let user = token.and_then(|token| token.authenticate(secret, object::now()));
                Ok(user.map(|(name, groups)| User::known(&name, groups)))
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The token in the `Authorization` header. Another scheme is no credential, as a reverse proxy may pass its own on.
fn header_token(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let (scheme, token) =
        headers.get(AUTHORIZATION)?.as_bytes().trim_ascii().split_at_checked("bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| String::from_utf8_lossy(token.trim_ascii()))
}

/// The token among a WebSocket's subprotocols. One that does not decode is empty, and so is rejected.
fn websocket_token(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let mut offered = websocket::tokens(headers, &SEC_WEBSOCKET_PROTOCOL);
    let encoded = offered.find_map(|protocol| protocol.strip_prefix(websocket::BEARER_PREFIX))?;
    let token = URL_SAFE_NO_PAD.decode(encoded).ok().and_then(|token| String::from_utf8(token).ok());
    websocket::is_websocket(headers).then(|| token.unwrap_or_default().into())
}

/// Removes that token from the headers of a request that is proxied, and keeps the other subprotocols.
pub(crate) fn remove_websocket_token(headers: &mut HeaderMap) {
    let others = HeaderValue::try_from(websocket::protocols(headers).collect::<Vec<_>>().join(", "));
    headers.remove(SEC_WEBSOCKET_PROTOCOL);
    headers.extend(
        others.ok().filter(|others| !others.is_empty()).map(|others| (SEC_WEBSOCKET_PROTOCOL, others)),
    );
}

/// The authenticators of bearer tokens.
#[derive(Clone, Copy)]
enum Source {
    File,
    ServiceAccount,
    Bootstrap,
    Oidc,
    Webhook,
}
