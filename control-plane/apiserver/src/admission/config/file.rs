//! The `AdmissionConfiguration` file, and the files that it names. Decoding is strict: a misspelt field would
//! leave a cluster unprotected.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/config.go`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_apimachinery::json::remove_nulls;
use skiff_schema::decode::Document;

use super::{AdmissionConfigError, Plugin};

const MAX_FILE_BYTES: usize = 1 << 20;

/// A kind of configuration.
pub(in crate::admission) trait ConfigKind: DeserializeOwned {
    /// Each `apiVersion` with its `kind`, the preferred first; empty for an unversioned format.
    const VERSIONS: &'static [(&'static str, &'static str)];

    /// Checks what the field types cannot.
    fn check(&self) -> Result<(), Invalid> {
        Ok(())
    }
}

/// A configuration field with an invalid value.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {why}")]
pub(in crate::admission) struct Invalid {
    field: String,
    why: String,
}

impl Invalid {
    pub(in crate::admission) fn new(field: impl Into<String>, why: impl Into<String>) -> Invalid {
        Invalid { field: field.into(), why: why.into() }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AdmissionConfiguration {
    #[serde(default)]
    plugins: Vec<PluginConfiguration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginConfiguration {
    name: String,
    #[serde(default)]
    path: PathBuf,
    configuration: Option<Value>,
}

impl ConfigKind for AdmissionConfiguration {
    const VERSIONS: &'static [(&'static str, &'static str)] = &[
        ("apiserver.config.k8s.io/v1", "AdmissionConfiguration"),
        ("apiserver.k8s.io/v1alpha1", "AdmissionConfiguration"),
    ];
}

/// An undecoded configuration and its source.
pub(super) struct Section {
    path: PathBuf,
    /// The message prefix: the plugin's name, for a configuration within the main file.
    prefix: String,
    value: Value,
}

/// The configuration of each plugin that has one.
pub(super) fn sections(path: &Path) -> Result<BTreeMap<Plugin, Section>, AdmissionConfigError> {
    let file = Section::read(path)?;
    // The format from before `AdmissionConfiguration`.
    if file.value.get("podNodeSelectorPluginConfig").is_some() {
        return Ok([(Plugin::PodNodeSelector, file)].into());
    }
    let mut sections = BTreeMap::new();
    for PluginConfiguration { name, path: own, configuration } in
        file.decode::<AdmissionConfiguration>()?.plugins
    {
        let plugin =
            Plugin::named(&name).ok_or_else(|| file.invalid(format!("plugin {name:?} is unknown")))?;
        let section = match (configuration, own.as_os_str().is_empty()) {
            (None, true) => continue,
            (None, false) => Section::read(&path.parent().unwrap_or(path).join(own))?,
            (Some(value), alone) => {
                if !alone {
                    tracing::warn!(
                        ?plugin,
                        "admission-control-config-file: `configuration` overrides `path`"
                    );
                }
                Section { path: path.to_owned(), prefix: format!("{name}: "), value }
            }
        };
        if sections.insert(plugin, section).is_some() {
            return Err(file.invalid(format!("plugin {name} is configured twice")));
        }
    }
    Ok(sections)
}

impl Section {
    fn read(path: &Path) -> Result<Section, AdmissionConfigError> {
        let mut section = Section { path: path.to_owned(), prefix: String::new(), value: Value::Null };
        let text =
            skiff_apimachinery::text::read(path, MAX_FILE_BYTES).map_err(|error| match error.kind() {
                ErrorKind::FileTooLarge | ErrorKind::InvalidData => section.invalid(error),
                _ => AdmissionConfigError::Read { path: path.to_owned(), error },
            })?;
        let documents = Document::parse_all(&text).map_err(|error| section.invalid(error))?;
        let [document] = <[Document; 1]>::try_from(documents)
            .map_err(|all| section.invalid(format!("must hold one YAML document, not {}", all.len())))?;
        if let Some(duplicates) = document.duplicates() {
            return Err(section.invalid(duplicates));
        }
        section.value = document.into_value();
        remove_nulls(&mut section.value);
        Ok(section)
    }

    pub(super) fn invalid(&self, problem: impl Display) -> AdmissionConfigError {
        AdmissionConfigError::Invalid {
            path: self.path.clone(),
            problem: format!("{}{problem}", self.prefix),
        }
    }

    pub(super) fn decode<T: ConfigKind>(&self) -> Result<T, AdmissionConfigError> {
        let mut fields =
            self.value.as_object().cloned().ok_or_else(|| self.invalid("must be a YAML mapping"))?;
        let [api_version, kind] =
            ["apiVersion", "kind"].map(|field| fields.shift_remove(field).unwrap_or_default());
        if let Some((preferred, its_kind)) = T::VERSIONS.first()
            && !T::VERSIONS.iter().any(|known| api_version == known.0 && kind == known.1)
        {
            let expected = format!("expected apiVersion {preferred} and kind {its_kind}");
            return Err(self.invalid(format!("{expected}, found {api_version} and {kind}")));
        }
        let config: T =
            serde_path_to_error::deserialize(Value::Object(fields)).map_err(|error| self.invalid(error))?;
        config.check().map_err(|invalid| self.invalid(invalid))?;
        Ok(config)
    }
}
