//! registries.yaml: mirrors, credentials and TLS settings of registries. K3s: `wharfie/pkg/registries`.
//!
//! It is read by hand and not by serde, whose errors quote values, and values are passwords here. An invalid
//! entry is dropped with a warning; only a file that is no YAML map is an error.

mod endpoint;
mod hosts;
mod redirector;
mod rewrite;
mod spegel;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use skiff_apimachinery::document::Node;
use skiff_apimachinery::yaml::{self, YamlError};

use endpoint::Endpoint;
pub use hosts::render_registries;
pub(crate) use hosts::write_hosts;
pub(crate) use redirector::Redirector;
use rewrite::{MAX_RULES, Rule};
pub(crate) use spegel::write_manifest;

/// The name that stands for every registry.
const WILDCARD: &str = "*";
const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_HOST: &str = "registry-1.docker.io";
/// Of one mirror.
const MAX_ENDPOINTS: usize = 64;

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

#[derive(PartialEq)]
struct Mirror {
    endpoints: Vec<Endpoint>,
    rules: Arc<[Rule]>,
}

/// The content of registries.yaml. Not `Debug`: it holds secrets.
#[derive(Default, PartialEq)]
pub(crate) struct Registries {
    mirrors: BTreeMap<String, Mirror>,
    /// How many rewrite rules were read.
    rules: usize,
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
            // A URL may hold one too.
            let shown = shown.rsplit('@').next().unwrap_or_default();
            let path = if self.path.is_empty() { shown.to_owned() } else { format!("{}.{shown}", self.path) };
            Field { path, key, value }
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
            _ => Err(self.invalid("text; put it in quotes")),
        }
    }

    fn flag(&self) -> Result<bool> {
        match self.text()?.unwrap_or_default().to_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Ok(true),
            "false" | "no" | "n" | "off" | "" => Ok(false),
            _ => Err(self.invalid("true or false")),
        }
    }

    /// The key as the name of a registry. It becomes the name of a directory.
    fn registry(&self) -> Result<String> {
        let name = self.key.trim().to_lowercase();
        let name = name.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
        // containerd's own name for it.
        let name = if name == "_default" { WILDCARD } else { name };
        if name == WILDCARD || endpoint::is_host(name) {
            return Ok(name.to_owned());
        }
        Err(self.invalid("named by a host with an optional port, or \"*\""))
    }
}

/// The documents, with scalars as they were typed: YAML would read the password 0123 as 83. A section that is
/// repeated becomes a document of its own, since scripts append them and K3s adds them up.
fn documents(source: &str) -> Result<Vec<yaml::Read>> {
    let verbatim = |text: String| match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Node::Null,
        _ => Node::String(text),
    };
    let count = yaml::parse_all(source)?.len();
    let (mut parts, mut part, mut seen) = (Vec::new(), String::new(), Vec::new());
    for line in source.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')) {
        let section = ["mirrors:", "configs:"].into_iter().find(|section| line.starts_with(section));
        if line.starts_with("---") || section.is_some_and(|section| seen.contains(&section)) {
            parts.push(std::mem::take(&mut part));
            seen.clear();
        }
        seen.extend(section);
        part += line;
    }
    parts.push(part);
    match parts.iter().map(|part| yaml::parse_with(part, verbatim)).collect() {
        Ok(documents) => Ok(documents),
        // A directive, or an alias of an anchor in another part.
        Err(_) if count == 1 => Ok(vec![yaml::parse_with(source, verbatim)?]),
        Err(error) => Err(RegistriesError::Yaml(error)),
    }
}

impl Registries {
    pub(crate) fn parse(source: &str) -> Result<Registries> {
        let mut registries = Registries::default();
        for (document, duplicates) in documents(source)? {
            if duplicates.is_some() {
                registries.warnings.push("a key is there twice; the last one counts".to_owned());
            }
            let root = Field { path: String::new(), key: "", value: &document.into_value() };
            registries.read_each(root.entries()?, |registries, section| {
                match section.name().as_str() {
                    "mirrors" => registries.read_each(section.entries()?, Registries::read_mirror),
                    "configs" => registries.read_each(section.entries()?, Registries::read_config),
                    _ => registries.unknown(section),
                }
                Ok(())
            });
        }
        Ok(registries)
    }

    /// Warns of the fields that are invalid, and goes on.
    fn read_each(&mut self, fields: Vec<Field>, mut read: impl FnMut(&mut Registries, &Field) -> Result<()>) {
        for field in fields {
            if let Err(error) = read(self, &field) {
                self.warnings.push(format!("{error}; {} is ignored", field.path));
            }
        }
    }

    fn unknown(&mut self, field: &Field) {
        self.warnings.push(format!("{} is not a known key and is ignored", field.path));
    }

    fn read_mirror(&mut self, mirror: &Field) -> Result<()> {
        let registry = mirror.registry()?;
        let (mut endpoints, mut rules) = (Vec::new(), Vec::new());
        self.read_each(mirror.entries()?, |this, field| {
            match field.name().as_str() {
                "endpoint" | "endpoints" => {
                    this.read_each(field.items(), |this, item| this.read_endpoint(item, &mut endpoints))
                }
                "rewrite" => this.read_each(field.entries()?, |this, rule| this.read_rule(rule, &mut rules)),
                _ => this.unknown(field),
            }
            Ok(())
        });
        if endpoints.is_empty() && !rules.is_empty() {
            self.warnings.push(format!("{}.rewrite is ignored: it applies only to endpoints", mirror.path));
        }
        self.mirrors.insert(registry, Mirror { endpoints, rules: rules.into() });
        Ok(())
    }

    fn read_endpoint(&mut self, item: &Field, endpoints: &mut Vec<Endpoint>) -> Result<()> {
        let Some(text) = item.text()? else { return Ok(()) };
        let endpoint = Endpoint::parse(&text).ok_or_else(|| item.invalid("an http or https URL"))?;
        if text.contains('@') {
            self.warnings
                .push(format!("{} has credentials, which are ignored: put them into configs", item.path));
        }
        if endpoints.len() == MAX_ENDPOINTS {
            self.warnings.push(format!("{} is ignored: the limit is {MAX_ENDPOINTS} endpoints", item.path));
        } else if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
        Ok(())
    }

    fn read_rule(&mut self, field: &Field, rules: &mut Vec<Rule>) -> Result<()> {
        self.rules += 1;
        if self.rules > MAX_RULES {
            self.warnings.push(format!("{} is ignored: the limit is {MAX_RULES} rewrite rules", field.path));
            return Ok(());
        }
        let rule = Rule::new(field.key, field.text()?.unwrap_or_default());
        rules.push(rule.ok_or_else(|| field.invalid("a regular expression"))?);
        Ok(())
    }

    fn read_config(&mut self, config: &Field) -> Result<()> {
        let registry = config.registry()?;
        self.read_each(config.entries()?, |this, field| {
            match field.name().as_str() {
                "auth" if registry == WILDCARD => {
                    this.warnings
                        .push(format!("{} is ignored: credentials need the name of a host", field.path));
                }
                "auth" => {
                    let auth = this.read_auth(field)?;
                    // containerd looks credentials up by the host that it connects to.
                    let host = if registry == DOCKER_HUB { DOCKER_HUB_HOST } else { &registry };
                    this.auth.insert(host.to_owned(), auth);
                }
                "tls" => {
                    let tls = this.read_tls(field)?;
                    this.tls.insert(registry.clone(), tls);
                }
                _ => this.unknown(field),
            }
            Ok(())
        });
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
