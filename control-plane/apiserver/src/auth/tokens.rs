//! Signs and verifies service account tokens: bound ones, and the legacy ones of Secrets. Upstream:
//! pkg/serviceaccount.

use std::sync::Arc;

use jsonwebtoken::Header;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::external_signer::ExternalSigner;
use super::jwt::Jwt;
use super::keys::{Key, Keys};
use super::token::{TokenError, intersection};
use super::{AuthenticationConfig, ServiceKeys, User};
use crate::error::Error;
use crate::object;
use crate::request::user::CREDENTIAL_ID;

/// Maximum requested lifetime.
pub(crate) const MAX_SECONDS: i64 = 1 << 32;
/// Minimum requested lifetime.
pub(crate) const MIN_SECONDS: i64 = 10 * 60;
/// The tolerated clock skew.
pub(super) const LEEWAY_SECONDS: i64 = 60;
/// The lifetime that the ServiceAccount admission plugin asks for, by which its tokens are recognised.
const INJECTED_SECONDS: i64 = 60 * 60 + 7;
/// Its extension by `service-account-extend-token-expiration`, for clients that read their token only once.
const EXTENDED_SECONDS: i64 = 365 * 24 * 60 * 60;
const LEGACY_ISSUER: &str = "kubernetes/serviceaccount";

/// The `service-account-*` flags and `api-audiences`.
#[derive(Debug, Clone)]
pub(super) struct TokenSettings {
    /// The first one is named in new tokens; all are accepted.
    pub(super) issuers: Vec<String>,
    pub(super) audiences: Vec<String>,
    pub(super) jwks_uri: Option<String>,
    pub(super) max_seconds: i64,
    pub(super) extend_expiration: bool,
    pub(super) signer: Option<Arc<ExternalSigner>>,
}

impl Default for TokenSettings {
    fn default() -> Self {
        TokenSettings {
            issuers: Vec::new(),
            audiences: Vec::new(),
            jwks_uri: None,
            max_seconds: MAX_SECONDS,
            extend_expiration: true,
            signer: None,
        }
    }
}

/// An object that a token is bound to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bound {
    /// The object's name.
    pub name: String,
    /// Its UID, so that a recreated object does not match.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
}

/// The parameters of a new token.
#[derive(Debug, Clone)]
pub struct TokenRequest {
    /// The ServiceAccount's namespace.
    pub namespace: String,
    /// The ServiceAccount.
    pub account: Bound,
    /// The pod that it is bound to.
    pub pod: Option<Bound>,
    /// The node that the pod is on; without a pod, the node that it is bound to.
    pub node: Option<Bound>,
    /// The secret that it is bound to.
    pub secret: Option<Bound>,
    /// Its audiences.
    pub audiences: Vec<String>,
    /// Its lifetime in seconds.
    pub seconds: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    aud: Vec<String>,
    exp: i64,
    iat: i64,
    iss: String,
    #[serde(default)]
    jti: String,
    #[serde(rename = "kubernetes.io")]
    kubernetes: Private,
    nbf: i64,
    sub: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Private {
    namespace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<Bound>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod: Option<Bound>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<Bound>,
    serviceaccount: Bound,
    /// When the token would have expired, had it not been extended.
    #[serde(skip_serializing_if = "Option::is_none")]
    warnafter: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct LegacyClaims {
    iss: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    name: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    uid: String,
    sub: String,
}

/// The object, besides its ServiceAccount, whose deletion invalidates a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Binding {
    Account,
    Pod(Bound),
    Secret(Bound),
    Node(Bound),
    /// The Secret that holds it.
    Legacy {
        secret: String,
    },
}

/// The claims of a token with a valid signature.
#[derive(Debug, Clone)]
pub(super) struct Verified {
    pub(super) user: User,
    /// The requested audiences that it is valid for.
    pub(super) audiences: Vec<String>,
    pub(super) namespace: String,
    pub(super) account: Bound,
    pub(super) binding: Binding,
}

/// Issues and verifies ServiceAccount tokens.
pub struct Tokens {
    /// With at least one issuer and one audience.
    settings: TokenSettings,
    keys: RwLock<Keys>,
}

impl Tokens {
    /// Uses these keys and this issuer.
    ///
    /// # Errors
    /// A key is invalid.
    pub fn new(keys: &ServiceKeys, issuer: &str) -> Result<Tokens, String> {
        Tokens::with_config(keys, issuer, &AuthenticationConfig::default())
    }

    /// As [`Tokens::new`], with flags; `issuer` counts where they name none.
    ///
    /// # Errors
    /// As [`Tokens::new`].
    pub fn with_config(
        keys: &ServiceKeys,
        issuer: &str,
        config: &AuthenticationConfig,
    ) -> Result<Tokens, String> {
        let mut settings = config.service_accounts.clone();
        if settings.issuers.is_empty() {
            settings.issuers.push(issuer.to_owned());
        }
        if settings.audiences.is_empty() {
            settings.audiences = settings.issuers.clone();
        }
        Ok(Tokens { settings, keys: RwLock::new(Keys::read(keys)?) })
    }

    /// Replaces the keys.
    ///
    /// # Errors
    /// As [`Tokens::new`]; the old keys stay in use.
    pub fn replace(&self, keys: &ServiceKeys) -> Result<(), String> {
        *self.keys.write() = Keys::read(keys)?;
        Ok(())
    }

    /// The issuer of new tokens.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.settings.issuers[0]
    }

    /// The audiences that stand for this API server.
    pub(crate) fn api_audiences(&self) -> &[String] {
        &self.settings.audiences
    }

    /// The longest lifetime that a TokenRequest is granted.
    pub(crate) fn max_seconds(&self) -> i64 {
        self.settings.max_seconds
    }

    /// The OpenID discovery document of a server that clients reach at this host and port.
    #[must_use]
    pub fn discovery(&self, address: &str) -> Value {
        let jwks_uri = self.settings.jwks_uri.clone();
        let algorithms: std::collections::BTreeSet<String> =
            self.published().iter().map(|key| object::text(key, "alg").to_owned()).collect();
        json!({
            "issuer": self.issuer(),
            "jwks_uri": jwks_uri.unwrap_or_else(|| format!("https://{address}/openid/v1/jwks")),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": algorithms,
        })
    }

    /// The public keys, in the form of JWKS.
    #[must_use]
    pub fn public(&self) -> Value {
        json!({ "keys": self.published() })
    }

    fn published(&self) -> Vec<Value> {
        self.with_bound_keys(|keys| {
            keys.iter().map(|key| key.described.clone()).filter(Value::is_object).collect()
        })
    }

    /// Reads the keys that verify bound tokens.
    fn with_bound_keys<T>(&self, read: impl FnOnce(&[Key]) -> T) -> T {
        match &self.settings.signer {
            Some(signer) => read(&signer.published().keys),
            None => read(&self.keys.read().checking),
        }
    }

    /// Keeps the external signer's keys current until dropped; returns at once without one.
    pub(crate) async fn run(&self) {
        if let Some(signer) = &self.settings.signer {
            signer.run().await;
        }
    }

    /// Gets ready for [`Tokens::verify`], which refuses a token whose key cannot be fetched.
    pub(super) async fn fetch_key_of(&self, jwt: &Jwt<'_>) {
        let is_bound = self.settings.issuers.iter().any(|issuer| issuer == jwt.issuer());
        if let Some(signer) = &self.settings.signer
            && is_bound
        {
            let _ = Box::pin(signer.fetch_key_of(jwt)).await;
        }
    }

    /// As [`Tokens::make`], by the external signer if there is one.
    pub(crate) async fn issue(&self, request: &TokenRequest) -> Result<(String, i64), Error> {
        let Some(signer) = &self.settings.signer else { return self.make(request).map_err(Error::internal) };
        let (claims, end) = self.claims(request, signer.max_seconds().await.map_err(Error::internal)?);
        let claims = serde_json::to_vec(&claims).map_err(Error::internal)?;
        Ok((signer.sign(&claims).await.map_err(Error::internal)?, end))
    }

    /// Issues a token; returns it and its expiry.
    ///
    /// # Errors
    /// Signing failed.
    pub fn make(&self, request: &TokenRequest) -> Result<(String, i64), String> {
        let (claims, end) = self.claims(request, MAX_SECONDS);
        self.sign(&claims).map(|token| (token, end))
    }

    /// With the expiry that the client is told. `limit` bounds an extended lifetime too.
    fn claims(&self, request: &TokenRequest, limit: i64) -> (Claims, i64) {
        let now = object::now();
        let end = now + request.seconds.min(self.max_seconds()).min(limit);
        let audiences = match request.audiences.as_slice() {
            [] => self.api_audiences(),
            audiences => audiences,
        };
        let is_extended = self.settings.extend_expiration
            && request.pod.is_some()
            && end == now + INJECTED_SECONDS
            && audiences.iter().all(|audience| self.api_audiences().contains(audience));
        let claims = Claims {
            aud: audiences.to_vec(),
            exp: if is_extended { now + EXTENDED_SECONDS.min(limit) } else { end },
            iat: now,
            iss: self.issuer().to_owned(),
            jti: object::uid(),
            nbf: now,
            sub: username(&request.namespace, &request.account.name),
            kubernetes: Private {
                namespace: request.namespace.clone(),
                node: request.node.clone(),
                pod: request.pod.clone(),
                secret: request.secret.clone(),
                serviceaccount: request.account.clone(),
                warnafter: is_extended.then_some(end),
            },
        };
        (claims, end)
    }

    /// Issues the token of a Secret of type `kubernetes.io/service-account-token`. It has no expiry and no audience.
    ///
    /// # Errors
    /// As [`Tokens::make`].
    pub fn make_legacy(&self, namespace: &str, account: &Bound, secret: &str) -> Result<String, String> {
        self.sign(&LegacyClaims {
            iss: LEGACY_ISSUER.to_owned(),
            namespace: namespace.to_owned(),
            secret: secret.to_owned(),
            name: account.name.clone(),
            uid: account.uid.clone(),
            sub: username(namespace, &account.name),
        })
    }

    fn sign(&self, claims: &impl Serialize) -> Result<String, String> {
        let keys = self.keys.read();
        let own = keys.checking.first().ok_or("no service account key is configured")?;
        let header = Header { kid: Some(own.id.clone()), typ: None, ..Header::new(own.algorithm) };
        jsonwebtoken::encode(&header, claims, &keys.signing)
            .map_err(|e| format!("failed to sign a token: {e}"))
    }

    /// Verifies a token for these audiences; `None` if it is from another issuer. The caller checks that its bound
    /// objects still exist.
    pub(super) fn verify(&self, jwt: &Jwt<'_>, wanted: &[String]) -> Result<Option<Verified>, TokenError> {
        let is_legacy = jwt.issuer() == LEGACY_ISSUER && jwt.claims.get("kubernetes.io").is_none();
        if !is_legacy && !self.settings.issuers.iter().any(|issuer| issuer == jwt.issuer()) {
            return Ok(None);
        }
        let any = |keys: &[Key]| keys.iter().any(|key| key.has_signed(jwt));
        let is_signed = if is_legacy { any(&self.keys.read().checking) } else { self.with_bound_keys(any) };
        if !is_signed {
            return Err(TokenError::Signature);
        }
        let found = if is_legacy { self.api_audiences().to_vec() } else { jwt.audiences() };
        let audiences = intersection(wanted, &found);
        if audiences.is_empty() {
            return Err(TokenError::Audiences { found, wanted: wanted.to_vec() });
        }
        let verified = if is_legacy { legacy(jwt, audiences) } else { bound(jwt, audiences) }?;
        if jwt.claims["sub"] != verified.user.name.as_str() {
            return Err(TokenError::Claims);
        }
        Ok(Some(verified))
    }
}

fn username(namespace: &str, name: &str) -> String {
    format!("system:serviceaccount:{namespace}:{name}")
}

fn user(namespace: &str, account: &Bound) -> User {
    let groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    User { uid: account.uid.clone(), ..User::known(&username(namespace, &account.name), groups) }
}

fn legacy(jwt: &Jwt<'_>, audiences: Vec<String>) -> Result<Verified, TokenError> {
    let LegacyClaims { namespace, secret, name, uid, .. } =
        LegacyClaims::deserialize(&jwt.claims).map_err(|_| TokenError::Claims)?;
    let account = Bound { name, uid };
    Ok(Verified {
        user: user(&namespace, &account),
        audiences,
        namespace,
        account,
        binding: Binding::Legacy { secret },
    })
}

fn bound(jwt: &Jwt<'_>, audiences: Vec<String>) -> Result<Verified, TokenError> {
    let claims = Claims::deserialize(&jwt.claims).map_err(|_| TokenError::Claims)?;
    let now = object::now();
    if claims.exp < now - LEEWAY_SECONDS {
        return Err(TokenError::Expired);
    }
    if claims.nbf.max(claims.iat) > now + LEEWAY_SECONDS {
        return Err(TokenError::NotYetValid);
    }
    let Private { namespace, pod, secret, node, serviceaccount: account, .. } = claims.kubernetes;
    let mut user = user(&namespace, &account);
    if !claims.jti.is_empty() {
        user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={}", claims.jti)]);
    }
    for (kind, bound) in [("node", &node), ("pod", &pod)] {
        let Some(Bound { name, uid }) = bound else { continue };
        for (field, value) in
            [("name", name), ("uid", uid)].into_iter().filter(|(_, value)| !value.is_empty())
        {
            user.extra.insert(format!("authentication.kubernetes.io/{kind}-{field}"), vec![value.clone()]);
        }
    }
    let binding = match (pod, secret, node) {
        (None, None, None) => Binding::Account,
        // A pod's token names its node for information only.
        (Some(pod), None, _) => Binding::Pod(pod),
        (None, Some(secret), None) => Binding::Secret(secret),
        (None, None, Some(node)) => Binding::Node(node),
        _ => return Err(TokenError::Claims),
    };
    Ok(Verified { user, audiences, namespace, account, binding })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bound(name: &str) -> Bound {
        Bound { name: name.to_owned(), uid: format!("{name}-id") }
    }

    impl Tokens {
        fn check(&self, token: &str, audiences: &[String]) -> Option<Verified> {
            let audiences = if audiences.is_empty() { self.api_audiences() } else { audiences };
            self.verify(&Jwt::parse(token)?, audiences).ok().flatten()
        }
    }

    fn request(audiences: &[&str]) -> TokenRequest {
        TokenRequest {
            namespace: "a".to_owned(),
            account: bound("robot"),
            pod: Some(bound("p")),
            node: None,
            secret: None,
            audiences: audiences.iter().map(|text| (*text).to_owned()).collect(),
            seconds: 600,
        }
    }

    #[test]
    fn a_token_counts_for_its_audience_and_issuer_alone() {
        let keys = crate::testing::service_keys();
        let tokens = Tokens::new(&keys, "https://here").unwrap();
        let (token, _) = tokens.make(&request(&[])).unwrap();
        let shown = tokens.check(&token, &[]).unwrap();
        assert_eq!(
            (shown.user.name.as_str(), shown.account),
            ("system:serviceaccount:a:robot", bound("robot"))
        );
        assert!(shown.user.is_in("system:serviceaccounts:a") && shown.user.is_in("system:authenticated"));
        assert!(tokens.check(&token, &["vault".to_owned()]).is_none());
        let (other, _) = tokens.make(&request(&["vault"])).unwrap();
        assert!(tokens.check(&other, &[]).is_none(), "a token for another must not be good here");
        assert!(tokens.check(&other, &["vault".to_owned()]).is_some());
        assert!(Tokens::new(&keys, "https://there").unwrap().check(&token, &[]).is_none());
        let strangers = crate::testing::service_keys();
        assert!(Tokens::new(&strangers, "https://here").unwrap().check(&token, &[]).is_none());
        let ended = TokenRequest { seconds: -LEEWAY_SECONDS - 5, ..request(&[]) };
        assert!(tokens.check(&tokens.make(&ended).unwrap().0, &[]).is_none());
        for nonsense in ["", "a", "a.b.c", &token[..token.len() - 4]] {
            assert!(tokens.check(nonsense, &[]).is_none());
        }
    }
}
