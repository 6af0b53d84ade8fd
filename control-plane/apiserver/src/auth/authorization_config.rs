//! `authorization-mode`, the `authorization-webhook-*` flags, and the file of `authorization-config`.
//!
//! Upstream: `pkg/kubeapiserver/options/authorization.go` and `pkg/kubeapiserver/authorizer/reload.go`.

use std::collections::HashSet;
use std::mem::discriminant;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use serde::Deserialize;
use skiff_cel::Expression;

use super::AuthenticationConfigError as ConfigError;
use super::authorization_webhook::{self, Webhook, WebhookSettings};
use super::config::{Flags, files, invalid};

type Result<T> = std::result::Result<T, ConfigError>;

const FILE: &str = "authorization-config";
const MODE: &str = "authorization-mode";
const WEBHOOK_FILE: &str = "authorization-webhook-config-file";
const WEBHOOK_VERSION: &str = "authorization-webhook-version";
const AUTHORIZED_TTL: &str = "authorization-webhook-cache-authorized-ttl";
const UNAUTHORIZED_TTL: &str = "authorization-webhook-cache-unauthorized-ttl";

const DEFAULT_AUTHORIZED_TTL: Duration = Duration::from_secs(300);
const DEFAULT_UNAUTHORIZED_TTL: Duration = Duration::from_secs(30);
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_MATCH_CONDITIONS: usize = 64;
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const EXPECTED_MODES: &str = "expected Node, RBAC, Webhook, AlwaysAllow or AlwaysDeny";

/// One authorizer of the chain.
pub(super) enum Mode {
    Node,
    Rbac,
    AlwaysAllow,
    AlwaysDeny,
    Webhook(Box<Webhook>),
}

impl Mode {
    fn builtin(name: &str) -> Option<Mode> {
        match name {
            "Node" => Some(Mode::Node),
            "RBAC" => Some(Mode::Rbac),
            "AlwaysAllow" => Some(Mode::AlwaysAllow),
            "AlwaysDeny" => Some(Mode::AlwaysDeny),
            _ => None,
        }
    }

    pub(super) fn is_webhook(&self) -> bool {
        matches!(self, Mode::Webhook(_))
    }
}

/// The authorizers in their order; by default Node and RBAC.
pub struct AuthorizationConfig {
    modes: RwLock<Arc<[Mode]>>,
    /// The file, and its text at the start.
    file: Option<(PathBuf, String)>,
}

impl Default for AuthorizationConfig {
    fn default() -> Self {
        AuthorizationConfig::new(vec![Mode::Node, Mode::Rbac], None)
    }
}

impl AuthorizationConfig {
    pub(crate) fn has_webhook(&self) -> bool {
        self.modes().iter().any(Mode::is_webhook)
    }

    fn new(modes: Vec<Mode>, file: Option<(PathBuf, String)>) -> AuthorizationConfig {
        AuthorizationConfig { modes: RwLock::new(modes.into()), file }
    }

    /// Whether [`AuthorizationConfig::from_flags`] honours a flag, named without dashes.
    #[must_use]
    pub fn knows(flag: &str) -> bool {
        [FILE, MODE, WEBHOOK_FILE, WEBHOOK_VERSION, AUTHORIZED_TTL, UNAUTHORIZED_TTL].contains(&flag)
    }

    /// Reads flags as names and values, and the files that they name. It blocks, but connects to nothing.
    ///
    /// # Errors
    /// A value or a file cannot be used, or flags contradict each other.
    pub fn from_flags(flags: &[(String, String)]) -> Result<AuthorizationConfig> {
        let flags = Flags(flags);
        if let Some(path) = flags.path(FILE) {
            if flags.0.iter().any(|(name, value)| name != FILE && Self::knows(name) && !value.is_empty()) {
                return Err(ConfigError::Conflict(
                    "authorization-config cannot be combined with authorization-mode or authorization-webhook-*",
                ));
            }
            let text = files::read_text(path)?;
            return Ok(AuthorizationConfig::new(parse(path, &text)?, Some((path.to_owned(), text))));
        }
        let (mut modes, mut seen) = (Vec::new(), HashSet::new());
        for name in flags.list(MODE) {
            modes.push(match name {
                _ if !seen.insert(name) => return Err(invalid(MODE, name, "it is specified twice")),
                "Webhook" => Mode::Webhook(Box::new(webhook_of_flags(flags)?)),
                _ => Mode::builtin(name).ok_or_else(|| invalid(MODE, name, EXPECTED_MODES))?,
            });
        }
        if flags.path(WEBHOOK_FILE).is_some() && !seen.contains("Webhook") {
            return Err(ConfigError::Conflict(
                "authorization-webhook-config-file requires Webhook in authorization-mode",
            ));
        }
        Ok(if modes.is_empty() {
            AuthorizationConfig::default()
        } else {
            AuthorizationConfig::new(modes, None)
        })
    }

    pub(super) fn modes(&self) -> Arc<[Mode]> {
        self.modes.read().clone()
    }

    /// Applies changes of the file until dropped; returns at once without a file.
    pub(crate) async fn run(&self) {
        let Some((path, text)) = &self.file else { return };
        let (mut handled, mut previous) = (Some(text.clone()), Some(text.clone()));
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let file = path.clone();
            let Ok(read) = tokio::task::spawn_blocking(move || files::read_text(&file)).await else {
                continue;
            };
            let text = read.as_ref().ok().cloned();
            // Two identical reads show that the file is not half written.
            if text == previous && text != handled {
                handled = text.clone();
                let file = path.clone();
                let parsed = tokio::task::spawn_blocking(move || read.and_then(|text| parse(&file, &text)));
                let parsed = parsed.await.unwrap_or_else(|error| Err(ConfigError::malformed(path, error)));
                match parsed.and_then(|modes| self.replace(modes)) {
                    Ok(()) => tracing::info!("reloaded authorization-config"),
                    Err(error) => tracing::error!(%error, "failed to reload authorization-config"),
                }
            }
            previous = text;
        }
    }

    fn replace(&self, modes: Vec<Mode>) -> Result<()> {
        let builtin = |modes: &[Mode]| {
            modes.iter().filter(|mode| !mode.is_webhook()).map(discriminant).collect::<HashSet<_>>()
        };
        if builtin(&modes) != builtin(&self.modes()) {
            return Err(ConfigError::Conflict("only webhooks can be added or removed without a restart"));
        }
        *self.modes.write() = modes.into();
        Ok(())
    }
}

fn webhook_of_flags(flags: Flags<'_>) -> Result<Webhook> {
    let missing = "authorization-mode Webhook requires authorization-webhook-config-file";
    let path = flags.path(WEBHOOK_FILE).ok_or(ConfigError::Conflict(missing))?;
    let version = flags.text(WEBHOOK_VERSION).unwrap_or("v1beta1");
    if !matches!(version, "v1" | "v1beta1") {
        return Err(invalid(WEBHOOK_VERSION, version, "expected v1 or v1beta1"));
    }
    let settings = WebhookSettings {
        name: "default".to_owned(),
        version: version.to_owned(),
        timeout: MAX_TIMEOUT,
        authorized_ttl: flags.duration(AUTHORIZED_TTL)?.unwrap_or(DEFAULT_AUTHORIZED_TTL),
        unauthorized_ttl: flags.duration(UNAUTHORIZED_TTL)?.unwrap_or(DEFAULT_UNAUTHORIZED_TTL),
        denies_on_failure: false,
        match_conditions: Vec::new(),
    };
    Webhook::load(path, settings)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AuthorizationConfiguration {
    api_version: String,
    kind: String,
    authorizers: Vec<AuthorizerConfiguration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AuthorizerConfiguration {
    r#type: String,
    name: String,
    webhook: Option<WebhookConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct WebhookConfiguration {
    #[serde(rename = "authorizedTTL")]
    authorized_ttl: String,
    #[serde(rename = "unauthorizedTTL")]
    unauthorized_ttl: String,
    cache_authorized_requests: Option<bool>,
    cache_unauthorized_requests: Option<bool>,
    timeout: String,
    subject_access_review_version: String,
    match_condition_subject_access_review_version: String,
    failure_policy: String,
    connection_info: ConnectionInfo,
    match_conditions: Vec<MatchCondition>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct ConnectionInfo {
    r#type: String,
    kube_config_file: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MatchCondition {
    expression: String,
}

fn parse(path: &Path, text: &str) -> Result<Vec<Mode>> {
    let file: AuthorizationConfiguration = files::decode(path, text)?;
    let version = file.api_version.strip_prefix("apiserver.config.k8s.io/");
    if file.kind != "AuthorizationConfiguration" || !matches!(version, Some("v1" | "v1beta1" | "v1alpha1")) {
        return Err(ConfigError::malformed(
            path,
            "expected an AuthorizationConfiguration of apiserver.config.k8s.io/v1",
        ));
    }
    if file.authorizers.is_empty() {
        return Err(ConfigError::malformed(path, "authorizers: at least one is required"));
    }
    let (mut modes, mut names, mut types) = (Vec::new(), HashSet::new(), HashSet::new());
    for (index, entry) in file.authorizers.iter().enumerate() {
        let wrong = |field: &str, why: &str| {
            ConfigError::malformed(path, format!("authorizers[{index}].{field}: {why}"))
        };
        if entry.name.is_empty() || !names.insert(&entry.name) {
            return Err(wrong("name", "must be set and unique"));
        }
        modes.push(match (entry.r#type.as_str(), &entry.webhook) {
            ("Webhook", Some(webhook)) => {
                let wrong = |field: &str, why: &str| wrong(&format!("webhook.{field}"), why);
                Mode::Webhook(Box::new(webhook.load(&entry.name, wrong)?))
            }
            ("Webhook", None) | (_, Some(_)) => {
                return Err(wrong("webhook", "must be set for the type Webhook, and for no other"));
            }
            (name, None) if !types.insert(name) => return Err(wrong("type", "it is specified twice")),
            (name, None) => Mode::builtin(name).ok_or_else(|| wrong("type", EXPECTED_MODES))?,
        });
    }
    Ok(modes)
}

impl WebhookConfiguration {
    /// `wrong` makes the error of a field and a reason.
    fn load(&self, name: &str, wrong: impl Fn(&str, &str) -> ConfigError) -> Result<Webhook> {
        let duration = |field: &str, text: &str| match text {
            "" => Ok(Duration::ZERO),
            text => skiff_cel::parse_span(text)
                .and_then(|span| span.to_std().ok())
                .ok_or_else(|| wrong(field, "expected a duration such as 30s")),
        };
        let ttl = |given: Duration, default: Duration, caches: Option<bool>| match caches {
            Some(false) => Duration::ZERO,
            _ if given.is_zero() => default,
            _ => given,
        };
        let (timeout, connection) = (duration("timeout", &self.timeout)?, &self.connection_info);
        let version = self.subject_access_review_version.as_str();
        let has_condition_version =
            self.match_conditions.is_empty() || self.match_condition_subject_access_review_version == "v1";
        let rules = [
            (!timeout.is_zero() && timeout <= MAX_TIMEOUT, "timeout", "must be set, and at most 30s"),
            (matches!(version, "v1" | "v1beta1"), "subjectAccessReviewVersion", "expected v1 or v1beta1"),
            (has_condition_version, "matchConditionSubjectAccessReviewVersion", "expected v1"),
            (
                matches!(&*self.failure_policy, "NoOpinion" | "Deny"),
                "failurePolicy",
                "expected NoOpinion or Deny",
            ),
            (connection.r#type == "KubeConfigFile", "connectionInfo.type", "expected KubeConfigFile"),
            (
                connection.kube_config_file.is_absolute(),
                "connectionInfo.kubeConfigFile",
                "expected an absolute path",
            ),
            (
                self.match_conditions.len() <= MAX_MATCH_CONDITIONS,
                "matchConditions",
                "at most 64 are allowed",
            ),
        ];
        if let Some((_, field, why)) = rules.into_iter().find(|(holds, ..)| !holds) {
            return Err(wrong(field, why));
        }
        let conditions = self.match_conditions.iter().enumerate().map(|(index, condition)| {
            Expression::read(&condition.expression, &[authorization_webhook::REQUEST])
                .map_err(|why| wrong(&format!("matchConditions[{index}].expression"), &why))
        });
        let (authorized, unauthorized) = (
            duration("authorizedTTL", &self.authorized_ttl)?,
            duration("unauthorizedTTL", &self.unauthorized_ttl)?,
        );
        let settings = WebhookSettings {
            name: name.to_owned(),
            version: version.to_owned(),
            timeout,
            authorized_ttl: ttl(authorized, DEFAULT_AUTHORIZED_TTL, self.cache_authorized_requests),
            unauthorized_ttl: ttl(unauthorized, DEFAULT_UNAUTHORIZED_TTL, self.cache_unauthorized_requests),
            denies_on_failure: self.failure_policy == "Deny",
            match_conditions: conditions.collect::<Result<_>>()?,
        };
        Webhook::load(&connection.kube_config_file, settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn modes(authorizers: &str) -> Result<Vec<Mode>> {
        let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration";
        parse(Path::new("file"), &format!("{head}\nauthorizers: [{authorizers}]\n"))
    }

    #[test]
    fn an_invalid_file_is_refused_by_its_field() {
        for (authorizers, expected) in [
            ("", "at least one"),
            ("{type: ABAC, name: a}", "authorizers[0].type"),
            ("{type: RBAC, name: a}, {type: RBAC, name: b}", "authorizers[1].type"),
            ("{type: RBAC, name: a}, {type: Node, name: a}", "authorizers[1].name"),
            ("{type: Webhook, name: a}", "authorizers[0].webhook"),
            ("{type: Webhook, name: a, webhook: {timeout: 31s}}", "webhook.timeout"),
            ("{type: Webhook, name: a, webhook: {failurPolicy: Deny}}", "unknown field"),
        ] {
            let error = modes(authorizers).err().expect(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_reload_keeps_the_built_in_authorizers() {
        let config = AuthorizationConfig::default();
        assert!(config.replace(vec![Mode::Rbac, Mode::Node]).is_ok());
        assert!(config.replace(vec![Mode::Rbac]).is_err());
        assert!(config.replace(vec![Mode::Rbac, Mode::Node, Mode::AlwaysAllow]).is_err());
    }
}
