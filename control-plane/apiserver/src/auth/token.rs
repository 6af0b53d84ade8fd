//! The results of bearer token authenticators.
//!
//! Upstream: `k8s.io/apiserver/pkg/authentication/authenticator`.

use std::collections::HashSet;

use super::User;
use super::http_client::FetchError;
use super::oidc::OidcError;
use crate::error::Error;

/// A token that is accepted.
#[derive(Debug, Clone)]
pub(crate) struct Authenticated {
    pub(crate) user: User,
    /// The requested audiences that the token is valid for; never empty.
    pub(crate) audiences: Vec<String>,
}

/// Why an authenticator rejects a token that it is responsible for. No message contains the token.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("invalid signature")]
    Signature,
    #[error("service account token claims could not be validated")]
    Claims,
    #[error("service account token has expired")]
    Expired,
    #[error("service account token is not valid yet")]
    NotYetValid,
    #[error("token audiences {found:?} is invalid for the target audiences {wanted:?}")]
    Audiences { found: Vec<String>, wanted: Vec<String> },
    #[error("service account token has been invalidated")]
    Invalidated,
    #[error(
        "the token in secret {0} has been marked invalid by the label kubernetes.io/legacy-token-invalid-since"
    )]
    MarkedInvalid(String),
    #[error("oidc: {0}")]
    Oidc(#[from] OidcError),
    #[error("the token webhook failed: {0}")]
    Webhook(FetchError),
    #[error("{0}")]
    WebhookDenied(String),
    /// The token could not be checked.
    #[error("{0}")]
    Storage(#[from] Error),
}

/// Those of `wanted` that are in `granted`, each once.
pub(super) fn intersection(wanted: &[String], granted: &[String]) -> Vec<String> {
    let mut granted: HashSet<&String> = granted.iter().collect();
    wanted.iter().filter(|audience| granted.remove(audience)).cloned().collect()
}
