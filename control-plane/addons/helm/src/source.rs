//! Where helm gets a chart, and the credentials for that. They reach it as files, never as arguments.
//!
//! Upstream: `helm_repo_init` of klipper-helm's `entry`.

use serde_json::json;
use skiff_kube::Object;

use crate::config::{Config, ConfigError, Data, Inputs};
use crate::types::HelmChart;

/// Where the Secret `chart-values-NAME` is mounted, and the files in it beside values.
pub(crate) const CONFIG_DIR: &str = "/config";
pub(crate) const REPOSITORIES: &str = "repositories.yaml";
pub(crate) const REGISTRIES: &str = "registries.json";
pub(crate) const CA: &str = "RepoCA";
/// Where the ConfigMap `chart-content-NAME` is mounted, and the archive in it.
pub(crate) const CONTENT_DIR: &str = "/chart";
pub(crate) const ARCHIVE: &str = "chart.tgz";

const API_PLACEHOLDER: &str = "%{KUBERNETES_API}%";
const STABLE_REPO: &str = "https://charts.helm.sh/stable/";
const REDACTED: &str = "[redacted]";
/// A shorter value from a Secret is not redacted, since it would match ordinary words and numbers.
const MIN_SECRET_VALUE: usize = 6;

#[derive(Debug, Default)]
pub(crate) struct Source {
    /// The chart argument of helm.
    pub(crate) chart: String,
    pub(crate) files: Data,
    pub(crate) passwords: Vec<String>,
}

impl Source {
    /// `api` is the host and port of the API server, as the Job reaches it.
    pub(crate) fn new(chart: &HelmChart, inputs: &dyn Inputs, api: &str) -> Result<Source, ConfigError> {
        let spec = &chart.spec;
        if !spec.chart_content.is_empty() {
            return Ok(Source { chart: format!("{CONTENT_DIR}/{ARCHIVE}"), ..Source::default() });
        }
        let [name, repo] = [&spec.chart, &spec.repo].map(|text| text.trim().replace(API_PLACEHOLDER, api));
        let mut source = Source { chart: name.clone(), ..Source::default() };
        source.add_ca(chart, inputs)?;
        if let Some(mut data) = secret(inputs, "dockerRegistrySecret", &spec.docker_registry_secret.name)? {
            let (key, name) = (".dockerconfigjson", spec.docker_registry_secret.name.clone());
            let missing = ConfigError::NoKey { field: "dockerRegistrySecret", name, key: key.to_owned() };
            source.files.insert(REGISTRIES.to_owned(), data.remove(key).ok_or(missing)?);
        }
        if name.contains("://") {
            return Ok(source);
        }
        if repo.starts_with("oci://") {
            source.chart = format!("{}/{name}", repo.trim_end_matches('/'));
        } else if !repo.is_empty() {
            source.chart = format!("{}/{name}", chart.name());
            source.add_repository(chart, inputs, chart.name(), &repo)?;
        } else if name.starts_with("stable/") {
            source.add_repository(chart, inputs, "stable", STABLE_REPO)?;
        }
        Ok(source)
    }

    pub(crate) fn has_repository(&self) -> bool {
        self.files.contains_key(REPOSITORIES)
    }

    /// The path of one of its files, if it has that.
    pub(crate) fn path(&self, file: &str) -> Option<String> {
        self.files.contains_key(file).then(|| format!("{CONFIG_DIR}/{file}"))
    }

    fn add_ca(&mut self, chart: &HelmChart, inputs: &dyn Inputs) -> Result<(), ConfigError> {
        let (name, mut bundle) =
            (&chart.spec.repo_ca_config_map.name, vec![chart.spec.repo_ca.clone().into_bytes()]);
        if !name.is_empty() {
            let missing =
                ConfigError::NotFound { field: "repoCAConfigMap", kind: "ConfigMap", name: name.clone() };
            bundle.extend(inputs.config_map(name).ok_or(missing)?.into_values());
        }
        if bundle.iter().any(|pem| !pem.is_empty()) {
            self.files.insert(CA.to_owned(), bundle.join(&b'\n'));
        }
        Ok(())
    }

    /// Writes what `helm repo add` would.
    fn add_repository(
        &mut self,
        chart: &HelmChart,
        inputs: &dyn Inputs,
        name: &str,
        url: &str,
    ) -> Result<(), ConfigError> {
        let spec = &chart.spec;
        let (mut username, mut password) = (String::new(), String::new());
        if let Some(data) = secret(inputs, "authSecret", &spec.auth_secret.name)? {
            let line =
                |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end_matches(['\r', '\n']).to_owned();
            match ["username", "password", "tls.crt", "tls.key"].map(|key| data.get(key)) {
                [Some(user), Some(secret), ..] => (username, password) = (line(user), line(secret)),
                [.., Some(certificate), Some(key)] => {
                    self.files
                        .extend([("tls.crt".into(), certificate.clone()), ("tls.key".into(), key.clone())]);
                }
                _ => {
                    let key = "username and password, nor tls.crt and tls.key".to_owned();
                    return Err(ConfigError::NoKey {
                        field: "authSecret",
                        name: spec.auth_secret.name.clone(),
                        key,
                    });
                }
            }
        }
        let repository = json!({
            "name": name,
            "url": url,
            "username": username,
            "password": password,
            "pass_credentials_all": spec.auth_pass_credentials,
            "caFile": self.path(CA),
            "certFile": self.path("tls.crt"),
            "keyFile": self.path("tls.key"),
            "insecure_skip_tls_verify": spec.insecure_skip_tls_verify,
        });
        self.files
            .insert(REPOSITORIES.to_owned(), json!({ "repositories": [repository] }).to_string().into());
        self.passwords.push(password);
        Ok(())
    }
}

fn secret(inputs: &dyn Inputs, field: &'static str, name: &str) -> Result<Option<Data>, ConfigError> {
    if name.is_empty() {
        return Ok(None);
    }
    inputs.secret(name).map(Some).ok_or_else(|| ConfigError::NotFound {
        field,
        kind: "Secret",
        name: name.into(),
    })
}

/// Where a chart is from, for an event.
pub(crate) fn describe(chart: &HelmChart) -> String {
    let spec = &chart.spec;
    let version = if spec.version.is_empty() { String::new() } else { format!(" version {}", spec.version) };
    redact_urls(&match (spec.chart_content.is_empty(), spec.repo.is_empty()) {
        (false, _) => "spec.chartContent".to_owned(),
        (true, true) => format!("{}{version}", spec.chart),
        (true, false) => format!("{}{version} in {}", spec.chart, spec.repo),
    })
}

/// Removes user and password from the URLs in a text.
pub(crate) fn redact_urls(text: &str) -> String {
    let mut parts = text.split("://");
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let authority = part.split(|c: char| c == '/' || c.is_whitespace()).next().unwrap_or_default();
        redacted += &match authority.rfind('@') {
            Some(at) => format!("://{REDACTED}{}", &part[at..]),
            None => format!("://{part}"),
        };
    }
    redacted
}

/// Removes credentials from helm's output, and the scalars of `valuesSecrets` that it quotes.
pub(crate) fn redact(text: &str, config: &Config, passwords: &[String]) -> String {
    let files = config.values.iter().filter(|values| values.is_secret);
    let files: Vec<_> = files.map(|values| String::from_utf8_lossy(&values.content)).collect();
    let scalars = files.iter().flat_map(|file| file.lines()).filter(|line| !line.trim_end().ends_with(':'));
    let scalars = scalars.map(|line| line.split_once(": ").map_or(line, |(_, value)| value));
    let scalars = scalars.map(|value| value.trim_matches([' ', '-', '"', '\'', ',']));
    let mut secrets: Vec<_> = scalars.filter(|value| value.len() >= MIN_SECRET_VALUE).collect();
    secrets.extend(passwords.iter().map(String::as_str).filter(|password| !password.is_empty()));
    secrets.retain(|secret| text.contains(secret));
    secrets.sort_by_key(|secret| (std::cmp::Reverse(secret.len()), *secret));
    secrets.dedup();
    secrets.iter().fold(redact_urls(text), |text, secret| text.replace(secret, REDACTED))
}
