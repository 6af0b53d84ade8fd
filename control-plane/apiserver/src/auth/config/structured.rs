//! The file of `authentication-config`. Upstream: `AuthenticationConfiguration` of `apiserver.config.k8s.io`.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::{AuthenticationConfigError as ConfigError, files};
use crate::auth::oidc::{Algorithm, Issuers, JwtAuthenticatorSpec};
use crate::egress::Dialers;
use crate::error::Cause;

const KIND: &str = "AuthenticationConfiguration";
const VERSIONS: [&str; 3] =
    ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct AuthenticationConfiguration {
    api_version: String,
    kind: String,
    jwt: Vec<JwtAuthenticatorSpec>,
    anonymous: Option<Anonymous>,
}

/// Where requests without credentials are `system:anonymous`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::auth) struct Anonymous {
    enabled: bool,
    /// Without any, every path.
    conditions: Vec<Condition>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    path: String,
}

impl Anonymous {
    pub(super) fn everywhere(enabled: bool) -> Anonymous {
        Anonymous { enabled, conditions: Vec::new() }
    }

    pub(super) fn at(paths: &[&str]) -> Anonymous {
        let conditions = paths.iter().map(|path| Condition { path: (*path).to_owned() }).collect();
        Anonymous { enabled: true, conditions }
    }

    pub(in crate::auth) fn allows(&self, path: &str) -> bool {
        self.enabled
            && (self.conditions.is_empty() || self.conditions.iter().any(|condition| condition.path == path))
    }
}

/// The file as it was at the start.
#[derive(Debug, Clone)]
pub(in crate::auth) struct ConfigFile {
    pub(in crate::auth) path: PathBuf,
    pub(in crate::auth) text: String,
    pub(super) anonymous: Option<Anonymous>,
    /// The issuers of service account tokens, which no JWT authenticator may name.
    reserved_issuers: Vec<String>,
    egress: Dialers,
}

impl ConfigFile {
    pub(super) fn load(
        path: &Path,
        reserved_issuers: &[String],
        egress: &Dialers,
    ) -> Result<(ConfigFile, Issuers), ConfigError> {
        let text = files::read_text(path)?;
        let AuthenticationConfiguration { jwt, anonymous, .. } = decode(path, &text)?;
        let issuers = Issuers::compile(jwt, &Algorithm::ALL, reserved_issuers, egress, &Issuers::default())?;
        let reserved_issuers = reserved_issuers.to_vec();
        Ok((
            ConfigFile { path: path.to_owned(), text, anonymous, reserved_issuers, egress: egress.clone() },
            issuers,
        ))
    }

    /// The issuers of a later text of the file. Those that are in `current` too keep their keys.
    pub(in crate::auth) fn reload(&self, text: &str, current: &Issuers) -> Result<Issuers, ConfigError> {
        let AuthenticationConfiguration { jwt, anonymous, .. } = decode(&self.path, text)?;
        if anonymous != self.anonymous {
            let cause = Cause::forbidden("anonymous", "changed from initial configuration file");
            return Err(ConfigError::Invalid(vec![cause]));
        }
        Issuers::compile(jwt, &Algorithm::ALL, &self.reserved_issuers, &self.egress, current)
    }
}

fn decode(path: &Path, text: &str) -> Result<AuthenticationConfiguration, ConfigError> {
    let config: AuthenticationConfiguration = files::decode(path, text)?;
    let cause = if config.kind != KIND {
        Cause::unsupported("kind", &config.kind, &[KIND])
    } else if !VERSIONS.contains(&config.api_version.as_str()) {
        Cause::unsupported("apiVersion", &config.api_version, &VERSIONS)
    } else if config.anonymous.as_ref().is_some_and(|given| !given.enabled && !given.conditions.is_empty()) {
        Cause::forbidden("anonymous.conditions", "enabled should be set to true when conditions are defined")
    } else {
        return Ok(config);
    };
    Err(ConfigError::Invalid(vec![cause]))
}
