//! Tokens of service accounts: signed, for an audience, for a while, and for as long as what
//! they are bound to is there.

use jsonwebtoken::{Header, Validation, decode_header};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::keys::{Key, Keys};
use super::{ServiceKeys, User};
use crate::object;

/// The longest that a token counts, whatever is asked for.
const MAX_SECONDS: i64 = 365 * 24 * 60 * 60;
/// The shortest that may be asked for.
pub(crate) const MIN_SECONDS: i64 = 10 * 60;
/// Clocks of servers may differ by so much.
const LEEWAY_SECONDS: u64 = 10;
/// No token is longer: what is, is not looked at.
const MAX_LENGTH: usize = 16 << 10;

/// What a token is bound to beside its account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bound {
    /// The object's name.
    pub name: String,
    /// Its id: one that comes later by the same name is another.
    pub uid: String,
}

/// A token that is asked for.
#[derive(Debug, Clone)]
pub struct TokenRequest {
    /// The account's namespace.
    pub namespace: String,
    /// The account.
    pub account: Bound,
    /// The pod that it is for.
    pub pod: Option<Bound>,
    /// The node that the pod is on.
    pub node: Option<Bound>,
    /// The secret that it is bound to.
    pub secret: Option<Bound>,
    /// Who is to believe it.
    pub audiences: Vec<String>,
    /// How long it shall count.
    pub seconds: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    aud: Vec<String>,
    exp: i64,
    iat: i64,
    iss: String,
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
}

/// What a good token says.
#[derive(Debug, Clone)]
pub(super) struct Shown {
    pub(super) user: User,
    pub(super) namespace: String,
    pub(super) account: Bound,
    pub(super) pod: Option<Bound>,
    pub(super) secret: Option<Bound>,
}

/// Makes and checks tokens.
pub struct Tokens {
    issuer: String,
    keys: RwLock<Keys>,
}

impl Tokens {
    /// With these keys, as this issuer.
    ///
    /// # Errors
    /// A sentence: a key cannot be used.
    pub fn new(keys: &ServiceKeys, issuer: &str) -> Result<Tokens, String> {
        Ok(Tokens { issuer: issuer.to_owned(), keys: RwLock::new(Keys::read(keys)?) })
    }

    /// Uses other keys from now on.
    ///
    /// # Errors
    /// As [`Tokens::new`]; the old ones are kept then.
    pub fn replace(&self, keys: &ServiceKeys) -> Result<(), String> {
        *self.keys.write() = Keys::read(keys)?;
        Ok(())
    }

    /// Who it is that makes tokens, as they say it.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// The public keys, in the form of JWKS.
    #[must_use]
    pub fn public(&self) -> Value {
        let keys = self.keys.read();
        json!({ "keys": keys.checking.iter().map(|key| &key.described).collect::<Vec<_>>() })
    }

    /// Makes a token; answers it and when it ends.
    ///
    /// # Errors
    /// A sentence: it cannot be signed.
    pub fn make(&self, request: &TokenRequest) -> Result<(String, i64), String> {
        let now = object::now();
        let end = now + request.seconds.min(MAX_SECONDS);
        let audiences = match request.audiences.as_slice() {
            [] => vec![self.issuer.clone()],
            audiences => audiences.to_vec(),
        };
        let id: [u8; 16] = rand::random();
        let claims = Claims {
            aud: audiences,
            exp: end,
            iat: now,
            iss: self.issuer.clone(),
            jti: id.iter().map(|byte| format!("{byte:02x}")).collect(),
            nbf: now,
            sub: format!("system:serviceaccount:{}:{}", request.namespace, request.account.name),
            kubernetes: Private {
                namespace: request.namespace.clone(),
                node: request.node.clone(),
                pod: request.pod.clone(),
                secret: request.secret.clone(),
                serviceaccount: request.account.clone(),
            },
        };
        let keys = self.keys.read();
        let own = keys.checking.first().ok_or("there is no key for service accounts")?;
        let header = Header { kid: Some(own.id.clone()), typ: None, ..Header::new(own.algorithm) };
        let token = jsonwebtoken::encode(&header, &claims, &keys.signing);
        token.map(|token| (token, end)).map_err(|e| format!("cannot sign a token: {e}"))
    }

    /// Checks a token for these audiences; none given stands for this server. Whether its account is still there is for the caller
    /// to ask.
    pub(super) fn check(&self, token: &str, audiences: &[String]) -> Option<Shown> {
        if token.len() > MAX_LENGTH {
            return None;
        }
        let header = decode_header(token).ok()?;
        let keys = self.keys.read();
        let is_named = |key: &&Key| header.kid.as_ref().is_none_or(|kid| *kid == key.id);
        let mut fitting = keys.checking.iter().filter(is_named).filter(|key| key.algorithm == header.alg);
        let claims = fitting.find_map(|key| {
            let mut validation = Validation::new(key.algorithm);
            validation.leeway = LEEWAY_SECONDS;
            validation.validate_nbf = true;
            validation.set_issuer(&[&self.issuer]);
            match audiences {
                [] => validation.set_audience(&[&self.issuer]),
                audiences => validation.set_audience(audiences),
            }
            validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
            jsonwebtoken::decode::<Claims>(token, &key.key, &validation).ok()
        })?;
        let claims = claims.claims;
        let Private { namespace, pod, secret, node, serviceaccount } = claims.kubernetes;
        if claims.sub != format!("system:serviceaccount:{namespace}:{}", serviceaccount.name) {
            return None;
        }
        let groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
        let mut user = User { uid: serviceaccount.uid.clone(), ..User::known(&claims.sub, groups) };
        let mut note = |key: &str, value: String| {
            user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value]);
        };
        note("credential-id", format!("JTI={}", claims.jti));
        for (kind, bound) in [("node", &node), ("pod", &pod)] {
            if let Some(bound) = bound {
                note(&format!("{kind}-name"), bound.name.clone());
                if !bound.uid.is_empty() {
                    note(&format!("{kind}-uid"), bound.uid.clone());
                }
            }
        }
        Some(Shown { user, namespace, account: serviceaccount, pod, secret })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bound(name: &str) -> Bound {
        Bound { name: name.to_owned(), uid: format!("{name}-id") }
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
        let ended = TokenRequest { seconds: -60, ..request(&[]) };
        assert!(tokens.check(&tokens.make(&ended).unwrap().0, &[]).is_none());
        for nonsense in ["", "a", "a.b.c", &token[..token.len() - 4]] {
            assert!(tokens.check(nonsense, &[]).is_none());
        }
    }
}
