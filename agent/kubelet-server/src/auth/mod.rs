//! Authentication by client certificate or TokenReview, and authorization by SubjectAccessReview. Nothing is
//! anonymous, and what cannot be decided is refused.
//!
//! Upstream: `pkg/kubelet/server/auth.go` and `cmd/kubelet/app/auth.go`.

mod cache;
mod x509;

use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use rustls::pki_types::CertificateDer;
use skiff_kube::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use skiff_kube::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use skiff_kube::{Api, Client, Object};
use tokio::sync::Semaphore;

use crate::response::{HttpError, Result};
use cache::Cache;

/// How long answers stand: upstream's defaults.
const TOKEN_LIFETIME: Duration = Duration::from_secs(120);
const ALLOWED_LIFETIME: Duration = Duration::from_secs(300);
const DENIED_LIFETIME: Duration = Duration::from_secs(30);
/// How many reviews of each kind may be under way.
const MAX_REVIEWS: usize = 8;
/// The deadline of a review, with the wait for its turn.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(15);
/// A longer token is not sent to the API server.
const MAX_TOKEN: usize = 32 << 10;

const AUTHENTICATED: &str = "system:authenticated";

type ClientCa = Arc<dyn Fn() -> Vec<CertificateDer<'static>> + Send + Sync>;

/// Asks the API server for one kind of review, and remembers its answers. Refusals are kept apart, so that a
/// flood of them displaces no grant.
struct Reviews<K, V> {
    api: Api<K>,
    granted: Cache<V>,
    refused: Cache<()>,
    turns: Semaphore,
}

impl<K: Object, V: Clone> Reviews<K, V> {
    fn new(client: &Arc<dyn Client>, granted: Duration, refused: Duration) -> Self {
        let (granted, refused) = (Cache::new(granted), Cache::new(refused));
        Reviews { api: Api::all(client), granted, refused, turns: Semaphore::new(MAX_REVIEWS) }
    }

    async fn review(
        &self,
        review: K,
        grant: fn(K) -> Option<V>,
    ) -> std::result::Result<Option<V>, skiff_kube::Error> {
        let key = cache::key(&review.encode());
        let cached = || self.granted.get(&key).map(Some).or_else(|| self.refused.get(&key).map(|()| None));
        if let Some(answer) = cached() {
            return Ok(answer);
        }
        let ask = async {
            let _turn = self.turns.acquire().await;
            if let Some(answer) = cached() {
                return Ok(answer);
            }
            let answer = grant(self.api.create(&review).await?);
            match &answer {
                Some(granted) => self.granted.insert(key, granted.clone()),
                None => self.refused.insert(key, ()),
            }
            Ok(answer)
        };
        let timed_out = |_| skiff_kube::Error::Transport(format!("the {} timed out", K::KIND));
        tokio::time::timeout(REVIEW_TIMEOUT, ask).await.map_err(timed_out)?
    }
}

pub(crate) struct Auth {
    node_name: String,
    client_ca: ClientCa,
    tokens: Reviews<TokenReview, UserInfo>,
    access: Reviews<SubjectAccessReview, ()>,
}

impl Auth {
    pub(crate) fn new(node_name: String, client: Arc<dyn Client>, client_ca: ClientCa) -> Auth {
        let tokens = Reviews::new(&client, TOKEN_LIFETIME, TOKEN_LIFETIME);
        Auth {
            node_name,
            client_ca,
            tokens,
            access: Reviews::new(&client, ALLOWED_LIFETIME, DENIED_LIFETIME),
        }
    }

    pub(crate) async fn authenticate(
        &self,
        chain: &[CertificateDer<'_>],
        headers: &HeaderMap,
    ) -> Result<UserInfo> {
        let certified = chain.split_first().and_then(|(certificate, intermediates)| {
            let user = x509::user(certificate, intermediates, (self.client_ca)());
            user.inspect_err(|error| tracing::debug!(%error, "the kubelet refused a client certificate")).ok()
        });
        let user = match certified {
            Some(user) => Some(user),
            None => self.token_user(headers).await,
        };
        let mut user = user.ok_or_else(|| HttpError::new(StatusCode::UNAUTHORIZED, "Unauthorized"))?;
        let groups = user.groups.get_or_insert_default();
        if !groups.iter().any(|group| group == AUTHENTICATED) {
            groups.push(AUTHENTICATED.to_owned());
        }
        Ok(user)
    }

    async fn token_user(&self, headers: &HeaderMap) -> Option<UserInfo> {
        let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("bearer") || token.len() > MAX_TOKEN {
            return None;
        }
        let spec = TokenReviewSpec { token: token.to_owned(), audiences: None };
        let user = |review: TokenReview| {
            let user = review.status.filter(|status| status.authenticated == Some(true))?.user?;
            user.username.as_ref().is_some_and(|name| !name.is_empty()).then_some(user)
        };
        let answer = self.tokens.review(TokenReview { spec, ..TokenReview::default() }, user).await;
        // Not a warning, since anybody who reaches the port could fill the log with it.
        answer.inspect_err(|error| tracing::debug!(%error, "TokenReview failed")).ok().flatten()
    }

    /// `root` is the first segment of the path.
    pub(crate) async fn authorize(&self, user: &UserInfo, method: &Method, root: &str) -> Result<()> {
        let (verb, subresources) = (verb(method, root), subresources(root));
        let who =
            format!("user={}, verb={verb}, resource=nodes", user.username.as_deref().unwrap_or_default());
        for subresource in subresources {
            let spec = SubjectAccessReviewSpec {
                user: user.username.clone(),
                uid: user.uid.clone(),
                groups: user.groups.clone(),
                extra: user.extra.clone(),
                resource_attributes: Some(ResourceAttributes {
                    verb: Some(verb.to_owned()),
                    version: Some("v1".to_owned()),
                    resource: Some("nodes".to_owned()),
                    subresource: Some((*subresource).to_owned()),
                    name: Some(self.node_name.clone()),
                    ..ResourceAttributes::default()
                }),
                non_resource_attributes: None,
            };
            let allowed = |review: SubjectAccessReview| {
                review.status.filter(|status| status.allowed && status.denied != Some(true)).map(drop)
            };
            match self.access.review(SubjectAccessReview { spec, ..Default::default() }, allowed).await {
                Ok(Some(())) => return Ok(()),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(user = user.username, verb, subresource, %error, "SubjectAccessReview failed");
                    return Err(HttpError::internal(format!(
                        "Authorization error ({who}, subresource={subresource})"
                    )));
                }
            }
        }
        let message = format!("Forbidden ({who}, subresource(s)=[{}])\n", subresources.join(" "));
        Err(HttpError::new(StatusCode::FORBIDDEN, message))
    }
}

fn verb(method: &Method, root: &str) -> &'static str {
    match *method {
        // A WebSocket begins with a GET, but `get` on nodes/proxy must not run commands.
        Method::GET if matches!(root, "exec" | "attach" | "portForward") => "create",
        Method::GET => "get",
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "",
    }
}

/// The subresources of the Node, any one of which grants a path.
fn subresources(root: &str) -> &'static [&'static str] {
    match root {
        "pods" | "runningpods" => &["pods", "proxy"],
        "healthz" => &["healthz", "proxy"],
        "checkpoint" => &["checkpoint"],
        "statusz" => &["statusz"],
        "flagz" => &["configz"],
        "configz" => &["configz", "proxy"],
        "stats" => &["stats"],
        "metrics" => &["metrics"],
        "logs" => &["log"],
        skiff_local_path::api::ROUTE => &["local-path"],
        _ => &["proxy"],
    }
}
