//! The authentication flags of kube-apiserver. Upstream: pkg/kubeapiserver/options/authentication.go.

mod egress;
mod error;
pub(super) mod files;
mod structured;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;

pub use self::error::AuthenticationConfigError;
pub(super) use self::structured::{Anonymous, ConfigFile};
use super::external_signer::ExternalSigner;
use super::oidc::{Algorithm, ClaimValidationRule, Issuers, JwtAuthenticatorSpec, PrefixedMapping};
use super::token_file::TokenFile;
use super::token_webhook::TokenWebhook;
use super::tokens::{MAX_SECONDS, TokenSettings};
use crate::egress::Dialers;

type Result<T> = std::result::Result<T, AuthenticationConfigError>;

const FLAGS: [&str; 24] = [
    "anonymous-auth",
    "api-audiences",
    "authentication-config",
    "authentication-token-webhook-cache-ttl",
    "authentication-token-webhook-config-file",
    "authentication-token-webhook-version",
    "egress-selector-config-file",
    "oidc-ca-file",
    "oidc-client-id",
    "oidc-groups-claim",
    "oidc-groups-prefix",
    "oidc-issuer-url",
    "oidc-required-claim",
    "oidc-signing-algs",
    "oidc-username-claim",
    "oidc-username-prefix",
    "requestheader-allowed-names",
    "service-account-extend-token-expiration",
    "service-account-issuer",
    "service-account-jwks-uri",
    "service-account-lookup",
    "service-account-max-token-expiration",
    "service-account-signing-endpoint",
    "token-auth-file",
];
/// Paths that load balancers probe without credentials. As with K3s, nothing else is anonymous by default.
const HEALTH: [&str; 3] = ["/healthz", "/livez", "/readyz"];
const WEBHOOK_CACHE_TTL: Duration = Duration::from_secs(2 * 60);

/// How requests are authenticated. [`Tokens::with_config`](super::Tokens::with_config) and
/// [`Authenticator::with_config`](super::Authenticator::with_config) take it.
#[derive(Debug, Clone)]
pub struct AuthenticationConfig {
    pub(super) anonymous: Anonymous,
    pub(super) service_accounts: TokenSettings,
    /// Legacy tokens are valid only while their Secret and ServiceAccount exist.
    pub(super) service_account_lookup: bool,
    pub(super) token_file: Option<Arc<TokenFile>>,
    pub(super) oidc: Issuers,
    pub(super) file: Option<ConfigFile>,
    pub(super) webhook: Option<Arc<TokenWebhook>>,
    /// `requestheader-allowed-names`.
    pub(super) front_proxy_names: Vec<String>,
    pub(crate) egress: Dialers,
}

impl Default for AuthenticationConfig {
    fn default() -> Self {
        AuthenticationConfig {
            anonymous: Anonymous::at(&HEALTH),
            service_accounts: TokenSettings::default(),
            service_account_lookup: true,
            token_file: None,
            oidc: Issuers::default(),
            file: None,
            webhook: None,
            front_proxy_names: Vec::new(),
            egress: Dialers::default(),
        }
    }
}

impl AuthenticationConfig {
    /// Whether [`AuthenticationConfig::from_flags`] honours a flag, named without dashes.
    #[must_use]
    pub fn knows(flag: &str) -> bool {
        FLAGS.contains(&flag)
    }

    /// Reads flags as names without dashes and values, and the files that they name; flags that it does not
    /// [know](AuthenticationConfig::knows) are left to the caller. It blocks, but connects to nothing.
    ///
    /// # Errors
    /// A value or a file cannot be used, or flags contradict each other.
    pub fn from_flags(flags: &[(String, String)]) -> Result<AuthenticationConfig> {
        let flags = Flags(flags);
        let mut config = AuthenticationConfig {
            service_accounts: service_accounts(flags)?,
            service_account_lookup: flags.boolean("service-account-lookup")?.unwrap_or(true),
            token_file: flags.path("token-auth-file").map(TokenFile::load).transpose()?.map(Arc::new),
            webhook: webhook(flags)?.map(Arc::new),
            front_proxy_names: flags.list("requestheader-allowed-names").map(str::to_owned).collect(),
            egress: flags
                .path("egress-selector-config-file")
                .map(egress::load)
                .transpose()?
                .unwrap_or_default(),
            ..AuthenticationConfig::default()
        };
        let has_oidc_flags = flags.0.iter().any(|(name, _)| name.starts_with("oidc-") && Self::knows(name));
        let reserved = &config.service_accounts.issuers;
        match flags.path("authentication-config") {
            Some(_) if has_oidc_flags => {
                let why = "authentication-config file and oidc-* flags are mutually exclusive";
                return Err(AuthenticationConfigError::Conflict(why));
            }
            Some(path) => {
                let (file, issuers) = ConfigFile::load(path, reserved, &config.egress)?;
                (config.file, config.oidc) = (Some(file), issuers);
            }
            None if has_oidc_flags => config.oidc = oidc(flags, reserved)?,
            None => {}
        }
        let of_file = config.file.as_ref().and_then(|file| file.anonymous.clone());
        match (of_file, flags.boolean("anonymous-auth")?) {
            (Some(_), Some(_)) => {
                return Err(AuthenticationConfigError::Conflict(
                    "anonymous-auth cannot be set when the authentication-config file has the field anonymous",
                ));
            }
            (Some(anonymous), None) => config.anonymous = anonymous,
            (None, Some(enabled)) => config.anonymous = Anonymous::everywhere(enabled),
            (None, None) => {}
        }
        Ok(config)
    }

    pub(crate) fn has_webhook(&self) -> bool {
        self.webhook.is_some()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Flags<'a>(pub(super) &'a [(String, String)]);

impl<'a> Flags<'a> {
    fn all(self, flag: &'static str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(name, _)| name == flag).map(|(_, value)| value.as_str())
    }

    /// The last value, unless it is empty.
    pub(super) fn text(self, flag: &'static str) -> Option<&'a str> {
        self.all(flag).last().filter(|value| !value.is_empty())
    }

    pub(super) fn path(self, flag: &'static str) -> Option<&'a Path> {
        self.text(flag).map(Path::new)
    }

    /// A flag that may be repeated, and may hold several values with commas between them.
    pub(super) fn list(self, flag: &'static str) -> impl Iterator<Item = &'a str> {
        self.all(flag).flat_map(|value| value.split(',')).map(str::trim).filter(|value| !value.is_empty())
    }

    fn boolean(self, flag: &'static str) -> Result<Option<bool>> {
        let parse = |value: &str| match value.to_ascii_lowercase().as_str() {
            "1" | "t" | "true" => Ok(true),
            "0" | "f" | "false" => Ok(false),
            _ => Err(invalid(flag, value, "expected true or false")),
        };
        self.all(flag).last().map(parse).transpose()
    }

    pub(super) fn duration(self, flag: &'static str) -> Result<Option<Duration>> {
        let parse = |value: &str| {
            let duration = skiff_cel::parse_span(value).and_then(|span| span.to_std().ok());
            duration.ok_or_else(|| invalid(flag, value, "expected a duration such as 90s or 1h30m"))
        };
        self.all(flag).last().map(parse).transpose()
    }
}

pub(super) fn invalid(flag: &str, value: &str, reason: &str) -> AuthenticationConfigError {
    let (flag, value, reason) = (flag.to_owned(), value.to_owned(), reason.to_owned());
    AuthenticationConfigError::InvalidFlag { flag, value, reason }
}

fn service_accounts(flags: Flags<'_>) -> Result<TokenSettings> {
    let mut issuers: Vec<String> = Vec::new();
    for issuer in flags.all("service-account-issuer") {
        if issuer.is_empty() || (issuer.contains(':') && Url::parse(issuer).is_err()) {
            return Err(invalid(
                "service-account-issuer",
                issuer,
                "expected a URL, or a name without a colon",
            ));
        }
        if issuers.iter().any(|known| known == issuer) {
            return Err(invalid("service-account-issuer", issuer, "it is already specified"));
        }
        issuers.push(issuer.to_owned());
    }
    let jwks_uri = flags.text("service-account-jwks-uri");
    if let Some(uri) = jwks_uri.filter(|uri| !Url::parse(uri).is_ok_and(|url| url.scheme() == "https")) {
        return Err(invalid("service-account-jwks-uri", uri, "expected an https URL"));
    }
    let flag = "service-account-max-token-expiration";
    let max_seconds = flags.duration(flag)?.filter(|max| !max.is_zero());
    let max_seconds = max_seconds.map_or(MAX_SECONDS, |max| i64::try_from(max.as_secs()).unwrap_or(i64::MAX));
    if !(60 * 60..=MAX_SECONDS).contains(&max_seconds) {
        let value = flags.text(flag).unwrap_or_default();
        return Err(invalid(flag, value, "must be between 1 hour and 2^32 seconds"));
    }
    Ok(TokenSettings {
        issuers,
        audiences: flags.list("api-audiences").map(str::to_owned).collect(),
        jwks_uri: jwks_uri.map(str::to_owned),
        max_seconds,
        signer: flags.text("service-account-signing-endpoint").map(ExternalSigner::new).map(Arc::new),
        extend_expiration: flags.boolean("service-account-extend-token-expiration")?.unwrap_or(true),
    })
}

fn webhook(flags: Flags<'_>) -> Result<Option<TokenWebhook>> {
    let flag = "authentication-token-webhook-version";
    let version = flags.text(flag).unwrap_or("v1beta1");
    if !["v1", "v1beta1"].contains(&version) {
        return Err(invalid(flag, version, "expected v1 or v1beta1"));
    }
    let ttl = flags.duration("authentication-token-webhook-cache-ttl")?.unwrap_or(WEBHOOK_CACHE_TTL);
    let path = flags.path("authentication-token-webhook-config-file");
    path.map(|path| TokenWebhook::load(path, version, ttl)).transpose()
}

/// The one JWT authenticator that the `oidc-*` flags stand for.
fn oidc(flags: Flags<'_>, reserved_issuers: &[String]) -> Result<Issuers> {
    let (Some(url), Some(client_id)) = (flags.text("oidc-issuer-url"), flags.text("oidc-client-id")) else {
        return Err(AuthenticationConfigError::Conflict(
            "oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set",
        ));
    };
    let mut spec = JwtAuthenticatorSpec::default();
    spec.issuer.url = url.to_owned();
    spec.issuer.audiences = vec![client_id.to_owned()];
    if let Some(path) = flags.path("oidc-ca-file") {
        spec.issuer.certificate_authority = files::read_text(path)?;
        if spec.issuer.certificate_authority.is_empty() {
            return Err(AuthenticationConfigError::malformed(path, "the file holds no certificate"));
        }
    }
    let mapping = |claim: &str, prefix: String| PrefixedMapping {
        claim: claim.to_owned(),
        prefix: Some(prefix),
        expression: String::new(),
    };
    let claim = flags.text("oidc-username-claim").unwrap_or("sub");
    let prefix = match flags.text("oidc-username-prefix") {
        Some("-") => String::new(),
        Some(prefix) => prefix.to_owned(),
        None if claim == "email" => String::new(),
        None => format!("{url}#"),
    };
    spec.claim_mappings.username = mapping(claim, prefix);
    if let Some(claim) = flags.text("oidc-groups-claim") {
        let prefix = flags.text("oidc-groups-prefix").unwrap_or_default();
        spec.claim_mappings.groups = mapping(claim, prefix.to_owned());
    }
    let mut required = BTreeMap::new();
    for pair in flags.all("oidc-required-claim") {
        let (claim, value) = pair
            .split_once('=')
            .ok_or_else(|| invalid("oidc-required-claim", pair, "expected claim=value"))?;
        required.insert(claim.trim().to_owned(), value.trim().to_owned());
    }
    let rule = |(claim, required_value)| ClaimValidationRule { claim, required_value, ..Default::default() };
    spec.claim_validation_rules = required.into_iter().map(rule).collect();
    let algorithm = |name| {
        let supported = "supported are RS256, RS384, RS512, PS256, PS384, PS512, ES256 and ES384";
        Algorithm::named(name).ok_or_else(|| invalid("oidc-signing-algs", name, supported))
    };
    let mut algorithms = flags.list("oidc-signing-algs").map(algorithm).collect::<Result<Vec<_>>>()?;
    if algorithms.is_empty() {
        algorithms.push(Algorithm::Rs256);
    }
    Issuers::compile(vec![spec], &algorithms, reserved_issuers, &Dialers::default(), &Issuers::default())
}
