//! Webhook token authentication, by TokenReview.
//!
//! Upstream: `k8s.io/apiserver/plugin/pkg/authenticator/token/webhook`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Semaphore;

use super::http_client::{self, FetchError};
use super::token::{Authenticated, TokenError, intersection};
use super::webhook_cache::{self as cache, Cache};
use super::{AuthenticationConfigError, User, webhook_client};

const MAX_IN_FLIGHT: usize = 64;
/// Delays before the second and third attempts.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(750)];
/// Length limit of a denial reason.
const MAX_REASON_CHARS: usize = 256;

/// Go encodes empty values as null.
#[derive(Deserialize)]
struct TokenReview {
    status: Option<Status>,
}

#[derive(Default, Deserialize)]
struct Status {
    authenticated: Option<bool>,
    user: Option<UserInfo>,
    audiences: Option<Vec<String>>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct UserInfo {
    username: Option<String>,
    uid: Option<String>,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Option<Vec<String>>>>,
}

pub(super) struct TokenWebhook {
    url: Url,
    client: Client,
    api_version: String,
    in_flight: Semaphore,
    accepted: Mutex<Cache<Authenticated>>,
    /// With the webhook's reason. Separate, so that a flood of invalid tokens evicts no valid one.
    denied: Mutex<Cache<Option<String>>>,
}

impl std::fmt::Debug for TokenWebhook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenWebhook").field("host", &self.url.host_str()).finish_non_exhaustive()
    }
}

impl TokenWebhook {
    pub(super) fn load(path: &Path, version: &str, ttl: Duration) -> Result<Self, AuthenticationConfigError> {
        let (url, client) = webhook_client::load(path, "a token webhook")?;
        Ok(TokenWebhook {
            url,
            client,
            api_version: format!("authentication.k8s.io/{version}"),
            in_flight: Semaphore::new(MAX_IN_FLIGHT),
            accepted: Mutex::new(Cache::new(ttl)),
            denied: Mutex::new(Cache::new(ttl)),
        })
    }

    /// A token for which the webhook names no audience is for `api_audiences`. A failed call is not cached.
    pub(super) async fn authenticate(
        &self,
        token: &str,
        audiences: &[String],
        api_audiences: &[String],
    ) -> Result<Option<Authenticated>, TokenError> {
        let key = cache::key(token, audiences);
        let denial =
            |reason: Option<String>| reason.map_or(Ok(None), |why| Err(TokenError::WebhookDenied(why)));
        if let Some(authenticated) = self.accepted.lock().get(&key) {
            return Ok(Some(authenticated));
        }
        if let Some(reason) = self.denied.lock().get(&key) {
            return denial(reason);
        }
        let status = tokio::time::timeout(http_client::TIMEOUT, self.review(token, audiences)).await;
        let status = status.unwrap_or(Err(FetchError::Timeout)).map_err(TokenError::Webhook)?;
        let named = status.audiences.as_deref().filter(|named| !named.is_empty());
        let audiences = intersection(audiences, named.unwrap_or(api_audiences));
        let is_accepted = status.authenticated == Some(true) && !audiences.is_empty();
        if let Some(user) = status.user.and_then(user).filter(|_| is_accepted) {
            let authenticated = Authenticated { user, audiences };
            self.accepted.lock().insert(key, authenticated.clone());
            return Ok(Some(authenticated));
        }
        let reason = status.error.filter(|reason| !reason.is_empty());
        let reason: Option<String> =
            reason.map(|reason| reason.replace(token, "[redacted]").chars().take(MAX_REASON_CHARS).collect());
        self.denied.lock().insert(key, reason.clone());
        denial(reason)
    }

    async fn review(&self, token: &str, audiences: &[String]) -> Result<Status, FetchError> {
        let _permit = self.in_flight.acquire().await;
        let review = json!({
            "kind": "TokenReview",
            "apiVersion": self.api_version,
            "metadata": {},
            "spec": { "token": token, "audiences": audiences },
            "status": { "user": {} },
        });
        let mut backoff = BACKOFF.into_iter();
        loop {
            let request = self.client.post(self.url.clone()).header(CONTENT_TYPE, "application/json");
            let error = match http_client::json::<TokenReview>(request.body(review.to_string())).await {
                Ok(review) => return Ok(review.status.unwrap_or_default()),
                Err(error) => error,
            };
            match backoff.next().filter(|_| error.is_transient()) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return Err(error),
            }
        }
    }
}

fn user(info: UserInfo) -> Option<User> {
    let extra = info.extra.into_iter().flatten().map(|(key, values)| (key, values.unwrap_or_default()));
    let user = User {
        name: info.username.filter(|name| !name.is_empty())?,
        uid: info.uid.unwrap_or_default(),
        groups: info.groups.unwrap_or_default(),
        extra: extra.collect(),
    };
    Some(user.authenticated())
}
