//! The level and version of the Pod Security Standards for each mode, from a namespace's labels and the plugin's
//! configuration.
//!
//! Upstream: `k8s.io/pod-security-admission/api` and `admission/api`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer};

use crate::admission::config::{ConfigKind, Invalid};
use crate::error::Cause;
use crate::resource::Names;

/// Prefix of labels and audit annotations.
pub(super) const PREFIX: &str = "pod-security.kubernetes.io";

#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error("must be one of privileged, baseline, restricted")]
    Level,
    #[error("must be \"latest\" or \"v1.x\"")]
    Version,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        }
    }
}

impl FromStr for Level {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Level, ParseError> {
        let levels = [Level::Privileged, Level::Baseline, Level::Restricted];
        levels.into_iter().find(|level| level.name() == text).ok_or(ParseError::Level)
    }
}

/// The Kubernetes version of the standards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    Minor(u64),
    #[default]
    Latest,
}

impl Version {
    /// Whether it is 1.`minor` or later.
    pub(super) fn since(self, minor: u64) -> bool {
        self >= Version::Minor(minor)
    }
}

impl FromStr for Version {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Version, ParseError> {
        if text == "latest" {
            return Ok(Version::Latest);
        }
        let minor = text.strip_prefix("v1.").and_then(|minor| minor.parse().ok());
        minor.filter(|minor| text == format!("v1.{minor}")).map(Version::Minor).ok_or(ParseError::Version)
    }
}

/// Upstream's `LevelVersion`; shown as `baseline:v1.30`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Standard {
    pub(super) level: Level,
    pub(super) version: Version,
}

impl Standard {
    pub(super) fn is_privileged(self) -> bool {
        self.level == Level::Privileged
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.version {
            Version::Latest => write!(f, "{}:latest", self.level.name()),
            Version::Minor(minor) => write!(f, "{}:v1.{minor}", self.level.name()),
        }
    }
}

/// The standard of each mode.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    pub(super) enforce: Standard,
    pub(super) audit: Standard,
    pub(super) warn: Standard,
}

impl Policy {
    pub(super) fn modes(self) -> [(&'static str, Standard); 3] {
        [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)]
    }
}

/// `PodSecurityConfiguration`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::admission) struct PodSecurityConfig {
    defaults: Defaults,
    pub(super) exemptions: Exemptions,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct Defaults {
    #[serde(deserialize_with = "parsed")]
    enforce: Level,
    #[serde(deserialize_with = "parsed")]
    enforce_version: Version,
    #[serde(deserialize_with = "parsed")]
    audit: Level,
    #[serde(deserialize_with = "parsed")]
    audit_version: Version,
    #[serde(deserialize_with = "parsed")]
    warn: Level,
    #[serde(deserialize_with = "parsed")]
    warn_version: Version,
}

fn parsed<'de, D: Deserializer<'de>, T: Default + FromStr<Err = ParseError>>(from: D) -> Result<T, D::Error> {
    match String::deserialize(from)?.as_str() {
        "" => Ok(T::default()),
        text => text.parse().map_err(serde::de::Error::custom),
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Exemptions {
    pub(super) usernames: Vec<String>,
    pub(super) namespaces: Vec<String>,
    pub(super) runtime_classes: Vec<String>,
}

impl ConfigKind for PodSecurityConfig {
    const VERSIONS: &'static [(&'static str, &'static str)] = &[
        ("pod-security.admission.config.k8s.io/v1", "PodSecurityConfiguration"),
        ("pod-security.admission.config.k8s.io/v1beta1", "PodSecurityConfiguration"),
        ("pod-security.admission.config.k8s.io/v1alpha1", "PodSecurityConfiguration"),
    ];

    fn check(&self) -> Result<(), Invalid> {
        let Exemptions { usernames, namespaces, runtime_classes } = &self.exemptions;
        for (field, list, names) in [
            ("usernames", usernames, None),
            ("namespaces", namespaces, Some(Names::Label)),
            ("runtimeClasses", runtime_classes, Some(Names::Subdomain)),
        ] {
            for (index, name) in list.iter().enumerate() {
                let empty = name.is_empty().then(|| "must not be empty".to_owned());
                if let Some(why) = empty.or_else(|| names?.problem(name)) {
                    return Err(Invalid::new(format!("exemptions.{field}[{index}]"), why));
                }
            }
        }
        Ok(())
    }
}

impl PodSecurityConfig {
    /// The policy of a namespace with these labels, and which of them are invalid.
    pub(super) fn policy<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> (Policy, Vec<Cause>) {
        let get = |name: &str| label(&format!("{PREFIX}/{name}"));
        let mut causes = Vec::new();
        let mut standard = |mode: &str, level: Level, version: Version, on_error: Level| Standard {
            level: parse_label(mode, get(mode), &mut causes).map_or(level, |own| own.unwrap_or(on_error)),
            version: {
                let name = format!("{mode}-version");
                parse_label(&name, get(&name), &mut causes).map_or(version, Option::unwrap_or_default)
            },
        };
        let defaults = &self.defaults;
        // Only enforcement fails closed.
        let enforce = standard("enforce", defaults.enforce, defaults.enforce_version, Level::Restricted);
        let audit = standard("audit", defaults.audit, defaults.audit_version, Level::Privileged);
        let mut warn = standard("warn", defaults.warn, defaults.warn_version, Level::Privileged);
        // Creating a Deployment then warns that its pods will be refused.
        let enforces = get("enforce").is_some_and(|level| level.parse::<Level>().is_ok());
        if enforces && get("warn").is_none() && enforce.level > warn.level {
            warn.level = enforce.level;
            if get("warn-version").is_none() {
                warn.version = enforce.version;
            }
        }
        (Policy { enforce, audit, warn }, causes)
    }
}

/// `None` for an absent label, `Some(None)` for an invalid one.
fn parse_label<T: FromStr<Err = ParseError>>(
    name: &str,
    text: Option<&str>,
    causes: &mut Vec<Cause>,
) -> Option<Option<T>> {
    let text = text?;
    let field = || format!("metadata.labels[{PREFIX}/{name}]");
    Some(text.parse().map_err(|why| causes.push(Cause::invalid(field(), &text.into(), why))).ok())
}
