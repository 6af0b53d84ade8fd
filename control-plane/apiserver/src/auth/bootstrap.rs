//! The bootstrap tokens of [`skiff_kubeapis::bootstrap_token`], for Secrets as JSON values.
//!
//! Upstream: `plugin/pkg/auth/authenticator/token/bootstrap`.

use serde::Deserialize;
use serde_json::Value;
use skiff_kube::core::Secret;
use skiff_kubeapis::bootstrap_token;
pub use skiff_kubeapis::bootstrap_token::{NAMESPACE, SECRET_TYPE as KIND};
pub(super) use skiff_kubeapis::bootstrap_token::{parse, secret_name};

/// A valid token. It has no `Debug`, so that its secret cannot be logged.
pub struct BootstrapToken {
    /// The token ID, which is public.
    pub id: String,
    /// When it expires, in Unix time, if ever.
    pub ends: Option<i64>,
    /// Whether it may be used as a bearer token.
    pub lets_in: bool,
    /// Whether it signs `cluster-info`.
    pub signs: bool,
    token: bootstrap_token::BootstrapToken,
}

/// When a token's Secret expires, in Unix time, even if the token is invalid.
#[must_use]
pub fn end(secret: &Value) -> Option<i64> {
    bootstrap_token::expiration(&Secret::deserialize(secret).ok()?)
}

impl BootstrapToken {
    /// The token in a Secret, if it holds a valid one.
    #[must_use]
    pub fn read(secret: &Value) -> Option<BootstrapToken> {
        let token = bootstrap_token::BootstrapToken::from_secret(&Secret::deserialize(secret).ok()?)?;
        Some(BootstrapToken {
            id: token.id.clone(),
            ends: token.expiration,
            lets_in: token.usage_authentication,
            signs: token.usage_signing,
            token,
        })
    }

    /// The user name and the groups of a client that presents this secret, if that authenticates it.
    pub(super) fn authenticate(&self, secret: &str, now: i64) -> Option<(String, Vec<String>)> {
        self.token.authenticate(secret, now)
    }

    /// The detached JWS (RFC 7515, HS256) of a text.
    #[must_use]
    pub fn sign(&self, text: &str) -> String {
        self.token.sign(text)
    }
}
