//! What a HelmChart, its HelmChartConfig and their Secrets ask for together, and the hash of it.
//!
//! Upstream: `getJobAndRelatedResources` and `hashObjects` of `pkg/controllers/chart`.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skiff_apimachinery::duration;
use skiff_apimachinery::validation::dns1123_label;
use skiff_kube::Object;
use skiff_kube::core::{PodSecurityContext, SecurityContext};

use crate::names::digest;
use crate::types::{FailurePolicy, HelmChart, Overridable, ServerSide};

/// Helm's limit.
const MAX_RELEASE_NAME: usize = 53;
const DEFAULT_BACKOFF_LIMIT: u32 = 1000;
/// What the Secret `chart-values-NAME` can hold.
const MAX_VALUES_BYTES: usize = 1 << 20;
/// The Secrets and keys in one `valuesSecrets`.
const MAX_VALUES_SECRETS: usize = 100;
/// Each entry of `set` is an argument of helm.
const MAX_SET: usize = 5000;

/// The content of a Secret or ConfigMap.
pub(crate) type Data = BTreeMap<String, Vec<u8>>;

/// Reads the objects of the chart's namespace.
pub(crate) trait Inputs {
    fn secret(&self, name: &str) -> Option<Data>;
    fn config_map(&self, name: &str) -> Option<Data>;
}

/// Why no Job can be made for a chart.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("spec.helmVersion {0:?} is not supported: leave it out, or set it to v3")]
    HelmVersion(String),
    #[error("neither spec.chart nor spec.chartContent is set")]
    NoChart,
    #[error("the name is longer than the {MAX_RELEASE_NAME} characters of a release name")]
    NameTooLong,
    #[error("spec.{field} is invalid: {problem}")]
    Invalid { field: &'static str, problem: String },
    #[error("{kind} {name:?} of spec.{field} is not found")]
    NotFound { field: &'static str, kind: &'static str, name: String },
    #[error("Secret {name:?} of spec.{field} has no key {key}")]
    NoKey { field: &'static str, name: String, key: String },
    #[error("spec.{field} has more than the limit of {limit} entries")]
    TooMany { field: &'static str, limit: usize },
    #[error("the values are larger than the limit of {MAX_VALUES_BYTES} bytes")]
    ValuesTooLarge,
}

fn invalid(field: &'static str, problem: impl ToString) -> ConfigError {
    ConfigError::Invalid { field, problem: problem.to_string() }
}

/// A values file.
#[derive(Debug)]
pub(crate) struct Values {
    /// Its key in the Secret `chart-values-NAME`, and its name in helm's errors.
    pub(crate) key: String,
    pub(crate) content: Vec<u8>,
    pub(crate) is_secret: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Config {
    /// Later ones win.
    pub(crate) values: Vec<Values>,
    /// `chartContent`, decoded.
    pub(crate) archive: Option<Vec<u8>>,
    pub(crate) failure_policy: FailurePolicy,
    pub(crate) server_side: ServerSide,
    pub(crate) force_conflicts: bool,
    pub(crate) backoff_limit: u32,
    pub(crate) timeout: Option<String>,
    pub(crate) image: String,
    pub(crate) pod_security_context: Option<PodSecurityContext>,
    pub(crate) security_context: Option<SecurityContext>,
    /// Helm runs again when it changes. Credentials are not in it, since they rotate.
    pub(crate) hash: String,
}

impl Config {
    /// For an install or upgrade.
    pub(crate) fn new(
        chart: &HelmChart,
        overrides: &Overridable,
        inputs: &dyn Inputs,
        default_image: &str,
    ) -> Result<Config, ConfigError> {
        let (spec, own) = (&chart.spec, &chart.spec.overridable);
        check_release(chart)?;
        if spec.set.len() > MAX_SET {
            return Err(ConfigError::TooMany { field: "set", limit: MAX_SET });
        }
        let mut config = Config {
            archive: archive(&spec.chart_content)?,
            failure_policy: overrides.failure_policy.or(own.failure_policy).unwrap_or_default(),
            server_side: overrides.server_side.or(own.server_side).unwrap_or_default(),
            force_conflicts: overrides.force_conflicts.or(own.force_conflicts).unwrap_or_default(),
            timeout: timeout(&spec.timeout)?,
            pod_security_context: typed("podSecurityContext", &spec.pod_security_context)?,
            security_context: typed("securityContext", &spec.security_context)?,
            ..Config::for_uninstall(chart, default_image)
        };
        let settings = json!([
            [spec.chart, spec.repo, spec.version, spec.chart_content, spec.repo_ca],
            [spec.auth_secret.name, spec.docker_registry_secret.name, spec.repo_ca_config_map.name],
            [spec.auth_pass_credentials, spec.insecure_skip_tls_verify, spec.plain_http],
            [spec.create_namespace, spec.take_ownership, config.force_conflicts],
            [config.failure_policy, config.server_side, spec.set],
        ]);
        let mut hashed = vec![config.hash.clone().into_bytes(), settings.to_string().into_bytes()];
        for (kind, layer) in [("HelmChart", own), ("HelmChartConfig", overrides)] {
            config.add_values(kind, layer, inputs, &mut hashed)?;
        }
        config.hash = digest(hashed);
        Ok(config)
    }

    /// For an uninstall, which no invalid field prevents.
    pub(crate) fn for_uninstall(chart: &HelmChart, default_image: &str) -> Config {
        let spec = &chart.spec;
        let image = Some(spec.job_image.trim()).filter(|image| !image.is_empty()).unwrap_or(default_image);
        let mut config = Config {
            backoff_limit: spec
                .back_off_limit
                .map_or(DEFAULT_BACKOFF_LIMIT, |limit| limit.max(0).unsigned_abs()),
            timeout: timeout(&spec.timeout).unwrap_or_default(),
            image: image.to_owned(),
            pod_security_context: typed("podSecurityContext", &spec.pod_security_context).unwrap_or_default(),
            security_context: typed("securityContext", &spec.security_context).unwrap_or_default(),
            ..Config::default()
        };
        let settings = json!([
            [chart.uid(), chart.target_namespace(), config.image],
            [spec.bootstrap, config.backoff_limit, config.timeout],
            [config.pod_security_context, config.security_context],
        ]);
        config.hash = digest([settings.to_string()]);
        config
    }

    fn add_values(
        &mut self,
        kind: &str,
        layer: &Overridable,
        inputs: &dyn Inputs,
        hashed: &mut Vec<Vec<u8>>,
    ) -> Result<(), ConfigError> {
        let inline = if layer.values.is_null() { String::new() } else { layer.values.to_string() };
        for (field, text) in [("ValuesContent", &layer.values_content), ("Values", &inline)] {
            if !text.is_empty() {
                let content = text.clone().into_bytes();
                hashed.push(content.clone());
                self.values.push(Values { key: format!("{kind}{field}"), content, is_secret: false });
            }
        }
        let field = "valuesSecrets";
        if layer.values_secrets.iter().map(|secret| secret.keys.len().max(1)).sum::<usize>()
            > MAX_VALUES_SECRETS
        {
            return Err(ConfigError::TooMany { field, limit: MAX_VALUES_SECRETS });
        }
        for secret in &layer.values_secrets {
            let (name, data) = (&secret.name, inputs.secret(&secret.name));
            for key in &secret.keys {
                let content = data.as_ref().and_then(|data| data.get(key));
                hashed.push(match content {
                    _ if secret.ignore_updates => format!("{name}/{key}").into_bytes(),
                    Some(content) => content.clone(),
                    None if data.is_some() => {
                        return Err(ConfigError::NoKey {
                            field,
                            name: name.clone(),
                            key: format!("{key:?}"),
                        });
                    }
                    None => return Err(ConfigError::NotFound { field, kind: "Secret", name: name.clone() }),
                });
                let key = format!("{kind}ValuesSecret-{}", self.values.len());
                self.values.extend(content.cloned().map(|content| Values { key, content, is_secret: true }));
                self.check_size()?;
            }
        }
        self.check_size()
    }

    fn check_size(&self) -> Result<(), ConfigError> {
        let bytes: usize = self.values.iter().map(|values| values.content.len()).sum();
        if bytes > MAX_VALUES_BYTES { Err(ConfigError::ValuesTooLarge) } else { Ok(()) }
    }
}

/// Whether the chart can have a release. If not, one of its name is somebody else's, and is never uninstalled.
pub(crate) fn check_release(chart: &HelmChart) -> Result<(), ConfigError> {
    let spec = &chart.spec;
    if !matches!(spec.helm_version.as_str(), "" | "v3") {
        return Err(ConfigError::HelmVersion(spec.helm_version.clone()));
    }
    if spec.chart.trim().is_empty() && spec.chart_content.is_empty() {
        return Err(ConfigError::NoChart);
    }
    if chart.name().len() > MAX_RELEASE_NAME {
        return Err(ConfigError::NameTooLong);
    }
    dns1123_label(chart.target_namespace())
        .pop()
        .map_or(Ok(()), |problem| Err(invalid("targetNamespace", problem)))
}

fn archive(content: &str) -> Result<Option<Vec<u8>>, ConfigError> {
    let text: String = content.split_ascii_whitespace().collect();
    let archive = BASE64_STANDARD
        .decode(text)
        .map_err(|error| invalid("chartContent", format!("not base64: {error}")))?;
    Ok((!content.is_empty()).then_some(archive))
}

fn timeout(text: &str) -> Result<Option<String>, ConfigError> {
    if text.is_empty() {
        return Ok(None);
    }
    duration::parse(text).map(|_| Some(text.to_owned())).map_err(|error| invalid("timeout", error))
}

/// Decodes a field that has no schema. A misspelled restriction must not be dropped silently.
fn typed<T: DeserializeOwned + Serialize>(
    field: &'static str,
    given: &Option<Value>,
) -> Result<Option<T>, ConfigError> {
    let Some(given) = given else { return Ok(None) };
    let decoded = T::deserialize(given).map_err(|error| invalid(field, error))?;
    match unknown_field(given, &json!(decoded)) {
        Some(name) => Err(invalid(field, format!("unknown field {name:?}"))),
        None => Ok(Some(decoded)),
    }
}

fn unknown_field<'a>(given: &'a Value, known: &Value) -> Option<&'a str> {
    let mut fields = given.as_object()?.iter().filter(|(_, value)| !value.is_null());
    fields.find_map(|(name, value)| {
        known.get(name).map_or(Some(name.as_str()), |known| unknown_field(value, known))
    })
}
