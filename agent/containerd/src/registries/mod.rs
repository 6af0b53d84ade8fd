//! registries.yaml: mirrors, credentials and TLS settings of registries. K3s: `wharfie/pkg/registries`.
//!
//! It is read by hand and not by serde, whose errors quote values, and values are passwords here.

mod endpoint;
mod hosts;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_apimachinery::yaml::{self, YamlError};

use endpoint::Endpoint;
pub(crate) use hosts::write_hosts;

/// The name that stands for every registry.
const WILDCARD: &str = "*";
const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_HOST: &str = "registry-1.docker.io";

/// What is wrong with registries.yaml. It never holds a value of the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistriesError {
    /// It is not YAML.
    #[error(transparent)]
    Yaml(#[from] YamlError),
    /// A field has the wrong form.
    #[error("{field} must be {expected}")]
    Invalid {
        /// The path of the field.
        field: String,
        /// Its form.
        expected: &'static str,
    },
}

type Result<T> = std::result::Result<T, RegistriesError>;

/// Credentials, under the keys of containerd's configuration.
type Auth = BTreeMap<&'static str, String>;

#[derive(Clone, Default, PartialEq)]
struct Tls {
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
    insecure_skip_verify: bool,
}

/// The content of registries.yaml. Not `Debug`: it holds secrets.
#[derive(Default, PartialEq)]
pub(crate) struct Registries {
    mirrors: BTreeMap<String, Vec<Endpoint>>,
    auth: BTreeMap<String, Auth>,
    tls: BTreeMap<String, Tls>,
    /// What is ignored, by name.
    pub(crate) warnings: Vec<String>,
}

/// A value, and where it stands.
struct Field<'a> {
    path: String,
    key: &'a str,
    value: &'a Value,
    /// The whole file.
    source: &'a str,
}

impl<'a> Field<'a> {
    fn invalid(&self, expected: &'static str) -> RegistriesError {
        let field = if self.path.is_empty() { "the file" } else { &self.path };
        RegistriesError::Invalid { field: field.to_owned(), expected }
    }

    /// The key, whatever its letter case and its separators.
    fn name(&self) -> String {
        self.key.to_lowercase().replace(['_', '-'], "")
    }

    fn entries(&self) -> Result<Vec<Field<'a>>> {
        let field = |(key, value): (&'a String, &'a Value)| {
            // `password:secret`, without the space, is a key between braces.
            let shown = if value.is_null() { key.split(':').next().unwrap_or_default() } else { key };
            let path = if self.path.is_empty() { shown.to_owned() } else { format!("{}.{shown}", self.path) };
            Field { path, key, value, source: self.source }
        };
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Object(entries) => Ok(entries.iter().map(field).collect()),
            _ => Err(self.invalid("a map")),
        }
    }

    /// The items of a list, or a value that stands alone.
    fn items(&self) -> Vec<Field<'a>> {
        let values = self.value.as_array().map_or(std::slice::from_ref(self.value), Vec::as_slice);
        let item = |(index, value)| Field { path: format!("{}[{index}]", self.path), value, ..*self };
        values.iter().enumerate().map(item).collect()
    }

    /// `None` if it is empty.
    fn text(&self) -> Result<Option<String>> {
        match self.value {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
            // YAML reads 0123 as 83 and `no` as false: only what was typed as it is read can be trusted.
            Value::Number(_) | Value::Bool(_) if self.is_verbatim() => Ok(Some(self.value.to_string())),
            _ => Err(self.invalid("text; put it in quotes")),
        }
    }

    fn is_verbatim(&self) -> bool {
        let (key, value) = (format!("{}:", self.key), self.value.to_string());
        let typed = self.source.split(&key).skip(1).filter_map(|rest| rest.split_whitespace().next());
        typed.map(|word| word.trim_end_matches([',', '}'])).any(|word| word == value)
    }

    fn flag(&self) -> Result<bool> {
        match self.value {
            Value::Null => Ok(false),
            Value::Bool(flag) => Ok(*flag),
            Value::String(text) => text.to_lowercase().parse().map_err(|_| self.invalid("true or false")),
            _ => Err(self.invalid("true or false")),
        }
    }

    /// The key as the name of a registry. It becomes the name of a folder.
    fn registry(&self) -> Result<String> {
        let name = self.key.trim().to_lowercase();
        let name = name.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
        if name == WILDCARD || endpoint::is_host(name) {
            return Ok(name.to_owned());
        }
        // A mistyped URL may hold a password.
        let section = self.path.split('.').next().unwrap_or_default();
        let field = format!("{section}.{}", self.key.rsplit('@').next().unwrap_or_default());
        Err(RegistriesError::Invalid { field, expected: "named by a host with an optional port, or \"*\"" })
    }
}

impl Registries {
    pub(crate) fn parse(source: &str) -> Result<Registries> {
        let mut registries = Registries::default();
        for (document, duplicates) in yaml::parse_all(source)? {
            if duplicates.is_some() {
                registries.warnings.push("a key is there twice; the last one counts".to_owned());
            }
            let root = Field { path: String::new(), key: "", value: &document.into_value(), source };
            for section in root.entries()? {
                match section.name().as_str() {
                    "mirrors" => {
                        section.entries()?.iter().try_for_each(|entry| registries.read_mirror(entry))?
                    }
                    "configs" => {
                        section.entries()?.iter().try_for_each(|entry| registries.read_config(entry))?
                    }
                    _ => registries.unknown(&section),
                }
            }
        }
        Ok(registries)
    }

    fn unknown(&mut self, field: &Field) {
        self.warnings.push(format!("{} is not a known key and is ignored", field.path));
    }

    fn read_mirror(&mut self, mirror: &Field) -> Result<()> {
        let registry = mirror.registry()?;
        let (mut endpoints, mut prefix) = (Vec::new(), None);
        for field in mirror.entries()? {
            match field.name().as_str() {
                "endpoint" | "endpoints" => {
                    for item in field.items() {
                        let Some(text) = item.text()? else { continue };
                        let expected = "an http or https URL without user, password or query";
                        endpoints.push(Endpoint::parse(&text).ok_or_else(|| item.invalid(expected))?);
                    }
                }
                "rewrite" => {
                    let rules = field.entries()?;
                    prefix = match &rules[..] {
                        [] => continue,
                        [rule] => endpoint::rewrite_prefix(rule.key, &rule.text()?.unwrap_or_default()),
                        _ => None,
                    };
                    if prefix.is_none() {
                        let only = r#"only a prefix for every name works, such as "^(.*)$": "project/$1""#;
                        self.warnings.push(format!("{} is ignored: {only}", field.path));
                    }
                }
                _ => self.unknown(&field),
            }
        }
        let mut distinct: Vec<Endpoint> = Vec::new();
        for endpoint in endpoints {
            let endpoint = endpoint.with_prefix(prefix.as_deref());
            if !distinct.contains(&endpoint) {
                distinct.push(endpoint);
            }
        }
        self.mirrors.insert(registry, distinct);
        Ok(())
    }

    fn read_config(&mut self, config: &Field) -> Result<()> {
        let registry = config.registry()?;
        for field in config.entries()? {
            match field.name().as_str() {
                "auth" if registry == WILDCARD => {
                    self.warnings
                        .push(format!("{} is ignored: credentials need the name of a host", field.path));
                }
                "auth" => {
                    let auth = self.read_auth(&field)?;
                    // containerd looks credentials up by the host that it connects to.
                    let host = if registry == DOCKER_HUB { DOCKER_HUB_HOST } else { &registry };
                    self.auth.insert(host.to_owned(), auth);
                }
                "tls" => {
                    let tls = self.read_tls(&field)?;
                    self.tls.insert(registry.clone(), tls);
                }
                _ => self.unknown(&field),
            }
        }
        Ok(())
    }

    fn read_auth(&mut self, section: &Field) -> Result<Auth> {
        let mut auth = Auth::new();
        for field in section.entries()? {
            let key = match field.name().as_str() {
                "username" => "username",
                "password" => "password",
                "auth" => "auth",
                "identitytoken" | "token" => "identitytoken",
                _ => {
                    self.unknown(&field);
                    continue;
                }
            };
            auth.extend(field.text()?.map(|value| (key, value)));
        }
        Ok(auth)
    }

    fn read_tls(&mut self, section: &Field) -> Result<Tls> {
        let mut tls = Tls::default();
        for field in section.entries()? {
            match field.name().as_str() {
                "cafile" => tls.ca_file = field.text()?,
                "certfile" => tls.cert_file = field.text()?,
                "keyfile" => tls.key_file = field.text()?,
                "insecureskipverify" => tls.insecure_skip_verify = field.flag()?,
                _ => self.unknown(&field),
            }
        }
        if tls.key_file.is_some() && tls.cert_file.is_none() {
            return Err(section.invalid("given a cert_file with its key_file"));
        }
        Ok(tls)
    }

    /// Credentials by host.
    pub(crate) fn credentials(&self) -> impl Iterator<Item = (&String, &Auth)> {
        self.auth.iter().filter(|(_, auth)| !auth.is_empty())
    }
}
