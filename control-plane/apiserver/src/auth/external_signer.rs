//! `service-account-signing-endpoint`: a plugin signs bound tokens, and publishes the keys that verify them.
//!
//! Upstream: `pkg/serviceaccount/externaljwt`, with the messages of `k8s.io/externaljwt/apis/v1`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::RwLock;
use prost::Message;
use serde_json::Value;
use tokio::time::Instant;

use super::jwt::Jwt;
use super::keys::Key;
use crate::plugin_client::{CallError, PluginClient};

const SIGN: &str = "/v1.ExternalJWTSigner/Sign";
const FETCH_KEYS: &str = "/v1.ExternalJWTSigner/FetchKeys";
const METADATA: &str = "/v1.ExternalJWTSigner/Metadata";
const TIMEOUT: Duration = Duration::from_secs(30);
/// Tokens with unknown key IDs cause no more fetches than one in this time.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The least that a signer must allow as a token's lifetime.
const MIN_SECONDS: i64 = 600;

#[derive(Message)]
struct SignRequest {
    #[prost(string, tag = "1")]
    claims: String,
}

#[derive(Message)]
struct SignResponse {
    #[prost(string, tag = "1")]
    header: String,
    #[prost(string, tag = "2")]
    signature: String,
}

#[derive(Message)]
struct FetchKeysResponse {
    #[prost(message, repeated, tag = "1")]
    keys: Vec<PublicKey>,
    #[prost(int64, tag = "3")]
    refresh_hint_seconds: i64,
}

#[derive(Message)]
struct PublicKey {
    #[prost(string, tag = "1")]
    key_id: String,
    #[prost(bytes = "vec", tag = "2")]
    key: Vec<u8>,
    #[prost(bool, tag = "3")]
    exclude_from_oidc_discovery: bool,
}

#[derive(Message)]
struct MetadataResponse {
    #[prost(int64, tag = "1")]
    max_token_expiration_seconds: i64,
}

#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum SignerError {
    #[error("the external token signer failed: {0}")]
    Call(#[from] CallError),
    #[error("the external token signer has an {0}")]
    Key(String),
    #[error("the external token signer {0}")]
    Response(&'static str),
}

type Fetched = Result<(), SignerError>;

/// What the plugin has said last; nothing before its first answer.
#[derive(Default)]
pub(super) struct Published {
    pub(super) keys: Vec<Key>,
    max_seconds: i64,
    refresh: Duration,
}

pub(super) struct ExternalSigner {
    client: PluginClient,
    published: RwLock<Arc<Published>>,
    /// The end and the outcome of the latest fetch; locked during one.
    fetched: tokio::sync::Mutex<Option<(Instant, Fetched)>>,
}

impl std::fmt::Debug for ExternalSigner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExternalSigner").finish_non_exhaustive()
    }
}

impl ExternalSigner {
    pub(super) fn new(socket: &str) -> ExternalSigner {
        ExternalSigner {
            client: PluginClient::new(socket, TIMEOUT),
            published: RwLock::default(),
            fetched: Default::default(),
        }
    }

    pub(super) fn published(&self) -> Arc<Published> {
        self.published.read().clone()
    }

    /// Fetches the keys as often as the plugin asks for, until dropped.
    pub(super) async fn run(&self) {
        loop {
            let fetched = self
                .refresh()
                .await
                .inspect_err(|error| tracing::warn!(%error, "failed to fetch token keys"));
            tokio::time::sleep(if fetched.is_ok() { self.published().refresh } else { RETRY_INTERVAL }).await;
        }
    }

    async fn refresh(&self) -> Fetched {
        let mut fetched = self.fetched.lock().await;
        if let Some((_, outcome)) = fetched.as_ref().filter(|(at, _)| at.elapsed() < MIN_FETCH_INTERVAL) {
            return outcome.clone();
        }
        let outcome = self.fetch().await;
        *fetched = Some((Instant::now(), outcome.clone()));
        outcome
    }

    async fn fetch(&self) -> Fetched {
        let metadata: MetadataResponse = self.client.call(METADATA, ()).await?;
        let response: FetchKeysResponse = self.client.call(FETCH_KEYS, ()).await?;
        let max_seconds = metadata.max_token_expiration_seconds;
        if max_seconds < MIN_SECONDS {
            return Err(SignerError::Response("limits tokens to less than 600 seconds"));
        }
        if response.keys.is_empty() || response.refresh_hint_seconds <= 0 {
            return Err(SignerError::Response("has no key or no refresh hint"));
        }
        let keys = response.keys.into_iter().map(parse).collect::<Result<_, _>>()?;
        let refresh = Duration::from_secs(response.refresh_hint_seconds.unsigned_abs());
        *self.published.write() = Arc::new(Published { keys, max_seconds, refresh });
        Ok(())
    }

    /// Fetches the keys if a token names an unknown one.
    pub(super) async fn fetch_key_of(&self, jwt: &Jwt<'_>) -> Fetched {
        let is_known = self.published().keys.iter().any(|key| jwt.may_name(&key.id));
        if is_known { Ok(()) } else { self.refresh().await }
    }

    /// The longest lifetime that it signs.
    pub(super) async fn max_seconds(&self) -> Result<i64, SignerError> {
        if self.published().keys.is_empty() {
            self.refresh().await?;
        }
        Ok(self.published().max_seconds)
    }

    /// The token with these claims, which are JSON.
    pub(super) async fn sign(&self, claims: &[u8]) -> Result<String, SignerError> {
        let claims = URL_SAFE_NO_PAD.encode(claims);
        let signed: SignResponse = self.client.call(SIGN, SignRequest { claims: claims.clone() }).await?;
        let token = format!("{}.{claims}.{}", signed.header, signed.signature);
        let jwt = Jwt::parse(&token).ok_or(SignerError::Response("returned a malformed header"))?;
        self.fetch_key_of(&jwt).await?;
        if !self.published().keys.iter().any(|key| !key.described.is_null() && key.has_signed(&jwt)) {
            return Err(SignerError::Response("signed with a key that it does not publish"));
        }
        Ok(token)
    }
}

fn parse(public: PublicKey) -> Result<Key, SignerError> {
    let pem =
        format!("-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n", STANDARD.encode(&public.key));
    let mut key = Key::read(&pem).map_err(SignerError::Key)?;
    key.described["kid"] = public.key_id.as_str().into();
    key.id = public.key_id;
    if public.exclude_from_oidc_discovery {
        key.described = Value::Null;
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{Algorithm, EncodingKey};
    use rustls_pki_types::SubjectPublicKeyInfoDer;
    use rustls_pki_types::pem::PemObject;

    use super::*;
    use crate::auth::{AuthenticationConfig, Bound, TokenRequest, Tokens};
    use crate::testing;

    #[tokio::test]
    async fn only_the_signer_issues_bound_tokens_and_it_limits_their_lifetime() {
        let (dir, keys) = (tempfile::tempdir().unwrap(), testing::service_keys());
        let private = EncodingKey::from_ec_pem(keys.signing.as_bytes()).unwrap();
        let public = SubjectPublicKeyInfoDer::from_pem_slice(keys.checking[0].as_bytes()).unwrap().to_vec();
        let socket = testing::plugin(&dir, move |method, request| match method {
            METADATA => Some(MetadataResponse { max_token_expiration_seconds: 900 }.encode_to_vec()),
            FETCH_KEYS => {
                let key = PublicKey { key_id: "k".into(), key: public.clone(), ..PublicKey::default() };
                Some(FetchKeysResponse { keys: vec![key], refresh_hint_seconds: 60 }.encode_to_vec())
            }
            _ => {
                let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"ES256","kid":"k","typ":"JWT"}"#);
                let input = format!("{header}.{}", SignRequest::decode(request).ok()?.claims);
                let signature =
                    jsonwebtoken::crypto::sign(input.as_bytes(), &private, Algorithm::ES256).ok()?;
                Some(SignResponse { header, signature }.encode_to_vec())
            }
        });
        let config =
            AuthenticationConfig::from_flags(&[("service-account-signing-endpoint".to_owned(), socket)]);
        let tokens = Tokens::with_config(&testing::service_keys(), "issuer", &config.unwrap()).unwrap();
        let account = Bound { name: "a".into(), uid: "1".into() };
        let request = TokenRequest {
            namespace: "n".into(),
            account,
            pod: None,
            node: None,
            secret: None,
            audiences: Vec::new(),
            seconds: 3600,
        };
        let (token, _) = tokens.issue(&request).await.unwrap();
        let (jwt, audiences) = (Jwt::parse(&token).unwrap(), tokens.api_audiences());
        assert_eq!(jwt.claims["exp"], jwt.claims["iat"].as_i64().unwrap() + 900);
        assert!(matches!(tokens.verify(&jwt, audiences), Ok(Some(_))));
        assert_eq!(tokens.public()["keys"][0]["kid"], "k");
        let (local, _) = tokens.make(&request).unwrap();
        assert!(tokens.verify(&Jwt::parse(&local).unwrap(), audiences).is_err());
    }
}
