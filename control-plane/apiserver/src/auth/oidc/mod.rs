//! ID tokens of OpenID Connect issuers. Upstream: apiserver/plugin/pkg/authenticator/token/oidc.
//!
//! * `spec`: a JWT authenticator as it is configured, and its validation.
//! * `claims`: from a verified token's claims to a user.
//! * `provider`: discovery, and the issuer's current keys.
//! * `jwk`: keys and signatures.

mod claims;
mod jwk;
mod provider;
mod spec;

use std::sync::Arc;

use futures::future::join_all;
use serde_json::Value;

use self::claims::ClaimMapper;
pub(super) use self::jwk::Algorithm;
use self::provider::Provider;
pub(super) use self::spec::{ClaimValidationRule, JwtAuthenticatorSpec, PrefixedMapping};
use super::jwt::Jwt;
use super::metrics::{self, History};
use super::{AuthenticationConfigError, User};
use crate::egress::Dialers;
use crate::error::Cause;

const MAX_ISSUERS: usize = 64;
/// How far an issuer's clock may be ahead.
const NOT_BEFORE_LEEWAY_SECONDS: f64 = 60.0;

/// Why a token of a configured issuer is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum OidcError {
    #[error("authenticator not initialized: the issuer's keys could not be fetched")]
    NoKeys,
    #[error("verify token: the signing algorithm is not allowed")]
    Algorithm,
    #[error("verify token: failed to verify signature")]
    Signature,
    #[error("verify token: expected audience in {expected:?} got {found:?}")]
    Audience { expected: Vec<String>, found: Vec<String> },
    #[error("verify token: token is expired")]
    Expired,
    #[error("verify token: token is not valid yet")]
    NotYetValid,
    #[error("claim {name:?} is missing or is not {expected}")]
    Claim { name: String, expected: &'static str },
    #[error("claim {0:?} is a distributed claim, which is not supported")]
    Distributed(String),
    #[error("email not verified")]
    EmailNotVerified,
    #[error("required claim {0} is missing or its value does not match")]
    RequiredClaim(String),
    #[error("error evaluating expression '{expression}': {reason}")]
    Evaluation { expression: String, reason: String },
    #[error("validation expression '{expression}' failed: {message}")]
    Validation { expression: String, message: String },
}

#[derive(Debug)]
struct JwtAuthenticator {
    provider: Arc<Provider>,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    mapper: ClaimMapper,
}

/// The JWT authenticators of one configuration.
#[derive(Debug, Clone, Default)]
pub(super) struct Issuers(Arc<Vec<JwtAuthenticator>>);

impl Issuers {
    /// Validates and compiles. An issuer that is reached as in `previous` keeps the keys that were fetched.
    pub(super) fn compile(
        specs: Vec<JwtAuthenticatorSpec>,
        algorithms: &[Algorithm],
        reserved: &[String],
        egress: &Dialers,
        previous: &Issuers,
    ) -> Result<Issuers, AuthenticationConfigError> {
        if specs.len() > MAX_ISSUERS {
            let why = format!("must have at most {MAX_ISSUERS} items");
            return Err(AuthenticationConfigError::Invalid(vec![Cause::invalid(
                "jwt",
                &specs.len().into(),
                why,
            )]));
        }
        let (mut authenticators, mut causes) = (Vec::new(), Vec::new());
        for (index, spec) in specs.iter().enumerate() {
            let (path, issuer) = (format!("jwt[{index}]"), &spec.issuer);
            let earlier = specs[..index].iter().map(|spec| &spec.issuer);
            issuer.validate(&format!("{path}.issuer"), earlier, reserved, &mut causes);
            let mapper = spec.compile(&path, &mut causes);
            let dialer = issuer.dialer(&format!("{path}.issuer"), egress).map_err(|cause| causes.push(cause));
            let (Ok(dialer), true) = (dialer, causes.is_empty()) else { continue };
            let known = previous.0.iter().map(|known| &known.provider).find(|known| known.serves(issuer));
            match known.cloned().map_or_else(|| Provider::new(issuer, dialer).map(Arc::new), Ok) {
                Ok(provider) => authenticators.push(JwtAuthenticator {
                    provider,
                    audiences: issuer.audiences.clone(),
                    algorithms: algorithms.to_vec(),
                    mapper,
                }),
                Err(error) => {
                    let field = format!("{path}.issuer.certificateAuthority");
                    causes.push(Cause::invalid(field, &"<omitted>".into(), error));
                }
            }
        }
        match causes.is_empty() {
            true => Ok(Issuers(Arc::new(authenticators))),
            false => Err(AuthenticationConfigError::Invalid(causes)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Starts to fetch, in the background, the keys that are missing or old.
    pub(super) fn refresh(&self) {
        self.0.iter().for_each(|authenticator| authenticator.provider.refresh_if_stale());
    }

    /// Fetches the keys of the issuers that `previous` lacks; returns the URL of one where that fails.
    pub(super) async fn first_unreachable(&self, previous: &Issuers) -> Option<String> {
        let mut added: Vec<&Arc<Provider>> = self.0.iter().map(|known| &known.provider).collect();
        added.retain(|provider| !previous.0.iter().any(|old| Arc::ptr_eq(&old.provider, provider)));
        let fetches: Vec<_> = added.iter().map(|provider| provider.fetched_keys()).collect();
        let keys = join_all(fetches).await;
        added.iter().zip(keys).find(|(_, keys)| keys.is_none()).map(|(provider, _)| provider.url().to_owned())
    }

    /// The URL of each issuer, and the fetches of its keys.
    pub(super) fn fetches(&self) -> impl Iterator<Item = (&str, History)> {
        self.0.iter().map(|known| (known.provider.url(), known.provider.history.read().clone()))
    }

    /// The token's user; `None` if its issuer is not configured.
    pub(super) async fn authenticate(&self, jwt: &Jwt<'_>) -> Result<Option<User>, OidcError> {
        let issuer = match jwt.issuer() {
            // Google leaves out the scheme in some tokens.
            "accounts.google.com" => "https://accounts.google.com",
            issuer => issuer,
        };
        let Some(authenticator) = self.0.iter().find(|known| known.provider.url() == issuer) else {
            return Ok(None);
        };
        let algorithm =
            Algorithm::named(&jwt.header.alg).filter(|used| authenticator.algorithms.contains(used));
        authenticator.provider.verify(jwt, algorithm.ok_or(OidcError::Algorithm)?).await?;
        let found = jwt.audiences();
        if !found.iter().any(|audience| authenticator.audiences.contains(audience)) {
            return Err(OidcError::Audience { expected: authenticator.audiences.clone(), found });
        }
        let now = metrics::now();
        if time(&jwt.claims, "exp")? < now {
            return Err(OidcError::Expired);
        }
        if !jwt.claims["nbf"].is_null() && time(&jwt.claims, "nbf")? > now + NOT_BEFORE_LEEWAY_SECONDS {
            return Err(OidcError::NotYetValid);
        }
        authenticator.mapper.user(&jwt.claims).map(|user| Some(user.authenticated()))
    }
}

/// Some issuers write times as strings.
fn time(claims: &Value, name: &str) -> Result<f64, OidcError> {
    let seconds = claims[name].as_f64().or_else(|| claims[name].as_str()?.parse().ok());
    let invalid = || OidcError::Claim { name: name.to_owned(), expected: "a time" };
    seconds.filter(|seconds| seconds.is_finite()).ok_or_else(invalid)
}
