//! Bootstrap tokens, as kubeadm has them: Secrets in `kube-system` that authenticate a joining node and sign the
//! `cluster-info` ConfigMap.
//!
//! Upstream: `k8s.io/cluster-bootstrap` and `plugin/pkg/auth/authenticator/token/bootstrap`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::json;
use sha2::{Digest, Sha256};
use skiff_kube::Object;
use skiff_kube::core::Secret;

/// The namespace of their Secrets.
pub const NAMESPACE: &str = "kube-system";
/// The type of their Secrets.
pub const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const DEFAULT_GROUP: &str = "system:bootstrappers";
const ID_LENGTH: usize = 6;
const SECRET_LENGTH: usize = 16;

/// A valid token. It has no `Debug`, so that its secret cannot be logged.
pub struct BootstrapToken {
    /// The token ID, which is public.
    pub id: String,
    secret: String,
    /// When it expires, in Unix time, if ever.
    pub expiration: Option<i64>,
    /// Whether it may be used as a bearer token.
    pub usage_authentication: bool,
    /// Whether it signs `cluster-info`.
    pub usage_signing: bool,
    groups: Vec<String>,
}

/// The ID and the secret of a token: six characters, a dot, and sixteen.
pub fn parse(token: &str) -> Option<(&str, &str)> {
    token
        .split_once('.')
        .filter(|(id, secret)| is_valid_part(id, ID_LENGTH) && is_valid_part(secret, SECRET_LENGTH))
}

fn is_valid_part(part: &str, length: usize) -> bool {
    part.len() == length && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
}

/// The name of a token's Secret.
pub fn secret_name(id: &str) -> String {
    format!("bootstrap-token-{id}")
}

fn is_token_secret(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some(SECRET_TYPE) && secret.namespace() == NAMESPACE
}

fn data<'a>(secret: &'a Secret, key: &str) -> &'a str {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    value.and_then(|value| str::from_utf8(&value.0).ok()).unwrap_or_default()
}

/// When a token's Secret expires, in Unix time, even if the token is invalid.
pub fn expiration(secret: &Secret) -> Option<i64> {
    let text = data(secret, "expiration");
    // An unparseable time counts as expired.
    (is_token_secret(secret) && !text.is_empty()).then(|| crate::unix_time(text).unwrap_or(0))
}

impl BootstrapToken {
    /// The token in a Secret, if it holds a valid one.
    pub fn from_secret(secret: &Secret) -> Option<BootstrapToken> {
        let (id, token_secret) = (data(secret, "token-id"), data(secret, "token-secret"));
        parse(&format!("{id}.{token_secret}"))?;
        let extra = data(secret, "auth-extra-groups").split(',').map(str::trim);
        let extra = extra.filter(|group| !group.is_empty());
        let groups: Vec<String> = [DEFAULT_GROUP].into_iter().chain(extra).map(str::to_owned).collect();
        let is_allowed = |group: &String| {
            group.strip_prefix(DEFAULT_GROUP).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
        };
        let is_valid =
            is_token_secret(secret) && secret.name() == secret_name(id) && groups.iter().all(is_allowed);
        is_valid.then(|| BootstrapToken {
            id: id.to_owned(),
            secret: token_secret.to_owned(),
            expiration: expiration(secret),
            usage_authentication: data(secret, "usage-bootstrap-authentication") == "true",
            usage_signing: data(secret, "usage-bootstrap-signing") == "true",
            groups,
        })
    }

    /// The token in a Secret that is for signing. Its secret may be of any form, so it authenticates nobody.
    pub fn for_signing(secret: &Secret) -> Option<BootstrapToken> {
        let (id, token_secret) = (data(secret, "token-id"), data(secret, "token-secret"));
        let is_named =
            is_token_secret(secret) && is_valid_part(id, ID_LENGTH) && secret.name() == secret_name(id);
        let signs = !token_secret.is_empty() && data(secret, "usage-bootstrap-signing") == "true";
        (is_named && signs).then(|| BootstrapToken {
            id: id.to_owned(),
            secret: token_secret.to_owned(),
            expiration: expiration(secret),
            usage_authentication: false,
            usage_signing: true,
            groups: Vec::new(),
        })
    }

    /// Whether it has expired at a Unix time.
    pub fn is_expired(&self, now: i64) -> bool {
        self.expiration.is_some_and(|expiration| expiration <= now)
    }

    /// The user name and the groups of a client that presents this secret, if that authenticates it.
    pub fn authenticate(&self, secret: &str, now: i64) -> Option<(String, Vec<String>)> {
        // Digests are compared, so that the timing reveals nothing of the secret.
        let matches = Sha256::digest(secret) == Sha256::digest(&self.secret);
        let is_valid = self.usage_authentication && matches && !self.is_expired(now);
        is_valid.then(|| (format!("system:bootstrap:{}", self.id), self.groups.clone()))
    }

    /// The detached JWS (RFC 7515, HS256) of a text.
    pub fn sign(&self, content: &str) -> String {
        let header = URL_SAFE_NO_PAD.encode(json!({ "alg": "HS256", "kid": self.id }).to_string());
        let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes());
        format!("{header}..{}", URL_SAFE_NO_PAD.encode(hmac::sign(&key, signed.as_bytes())))
    }
}

#[cfg(test)]
mod tests {
    use skiff_kube::ByteString;

    use super::*;

    fn secret(more: &[(&str, &str)]) -> Secret {
        let usual = [
            ("token-id", "abcdef"),
            ("token-secret", "0123456789abcdef"),
            ("usage-bootstrap-authentication", "true"),
        ];
        let mut secret = Secret { type_: Some(SECRET_TYPE.to_owned()), ..Secret::default() };
        secret.metadata.name = Some("bootstrap-token-abcdef".to_owned());
        secret.metadata.namespace = Some(NAMESPACE.to_owned());
        for (key, value) in usual.iter().chain(more) {
            secret
                .data
                .get_or_insert_default()
                .insert((*key).to_owned(), ByteString(value.as_bytes().into()));
        }
        secret
    }

    #[test]
    fn a_token_authenticates_until_it_expires() {
        let user = |more: &[(&str, &str)], presented: &str| {
            BootstrapToken::from_secret(&secret(more)).and_then(|token| token.authenticate(presented, 1000))
        };
        let right = "0123456789abcdef";
        let (name, groups) = user(&[("auth-extra-groups", "system:bootstrappers:a")], right).unwrap();
        assert_eq!(name, "system:bootstrap:abcdef");
        assert_eq!(groups, ["system:bootstrappers", "system:bootstrappers:a"]);
        assert!(user(&[("expiration", "1970-01-01T01:00:00Z")], right).is_some());
        assert!(user(&[("expiration", "9999-12-31T23:59:59Z")], right).is_some());
        let refused = [
            user(&[], "0123456789abcdee"),
            user(&[("expiration", "1970-01-01T00:10:00Z")], right),
            user(&[("expiration", "soon")], right),
            user(&[("usage-bootstrap-authentication", "false")], right),
            user(&[("auth-extra-groups", "system:masters")], right),
            user(&[("token-id", "abcdeg")], right),
        ];
        assert!(refused.iter().all(Option::is_none), "{refused:?}");
    }

    #[test]
    fn a_secret_of_any_form_signs_but_does_not_authenticate() {
        let odd = secret(&[("usage-bootstrap-signing", "true"), ("token-secret", "Odd")]);
        assert!(BootstrapToken::from_secret(&odd).is_none());
        assert_eq!(BootstrapToken::for_signing(&odd).unwrap().authenticate("Odd", 0), None);
        for wrong in [("token-secret", ""), ("token-id", "abcdeg"), ("usage-bootstrap-signing", "false")] {
            let unfit = secret(&[("usage-bootstrap-signing", "true"), wrong]);
            assert!(BootstrapToken::for_signing(&unfit).is_none(), "{wrong:?}");
        }
    }

    #[test]
    fn a_signature_is_a_valid_detached_jws() {
        let signature = BootstrapToken::from_secret(&secret(&[])).unwrap().sign("text");
        let (header, mac) = signature.split_once("..").unwrap();
        assert_eq!(URL_SAFE_NO_PAD.decode(header).unwrap(), br#"{"alg":"HS256","kid":"abcdef"}"#);
        let message = format!("{header}.{}", URL_SAFE_NO_PAD.encode("text"));
        let key = jsonwebtoken::DecodingKey::from_secret(b"0123456789abcdef");
        let algorithm = jsonwebtoken::Algorithm::HS256;
        assert!(jsonwebtoken::crypto::verify(mac, message.as_bytes(), &key, algorithm).unwrap());
    }
}
