//! KubeSchedulerConfiguration. Upstream: `pkg/scheduler/apis/config`.

mod extender;
mod profile;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use skiff_apimachinery::{text, yaml};

pub(crate) use self::extender::ExtenderSpec;
pub(crate) use self::profile::{Plugin, Profile};
use crate::SCHEDULER_NAME;
use crate::extender::Extender;
use crate::queue::PodBackoff;

const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const KIND: &str = "KubeSchedulerConfiguration";
const MAX_BYTES: usize = 1 << 20;

/// Why the scheduler's configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// It cannot be read.
    #[error("cannot read the file: {0}")]
    Read(#[from] std::io::Error),
    /// It is no YAML.
    #[error(transparent)]
    Yaml(#[from] yaml::YamlError),
    /// The path of a field, and what is wrong with it.
    #[error("{0}: {1}")]
    Field(String, String),
}

/// The scheduler's profiles and extenders.
pub struct Config {
    /// By `schedulerName`.
    pub(crate) profiles: BTreeMap<String, Profile>,
    pub(crate) extenders: Vec<Extender>,
    pub(crate) backoff: PodBackoff,
    percentage_of_nodes: i64,
    /// As the file has them.
    given_profiles: Option<Value>,
}

impl Default for Config {
    fn default() -> Config {
        let profiles = [(SCHEDULER_NAME.to_owned(), Profile::default())].into();
        Config {
            profiles,
            extenders: Vec::new(),
            backoff: PodBackoff::default(),
            percentage_of_nodes: 0,
            given_profiles: None,
        }
    }
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").field("profiles", &self.profiles.keys()).finish_non_exhaustive()
    }
}

/// An object of the file. The fields that are not taken from it have no effect.
struct Section {
    /// Empty, or with a final dot.
    path: String,
    fields: Map<String, Value>,
}

impl Section {
    fn invalid(&self, name: &str, problem: impl ToString) -> ConfigError {
        ConfigError::Field(format!("{}{name}", self.path), problem.to_string())
    }

    fn require(&self, holds: bool, name: &str, problem: &str) -> Result<(), ConfigError> {
        if holds { Ok(()) } else { Err(self.invalid(name, problem)) }
    }

    fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, ConfigError> {
        match self.fields.remove(name) {
            None | Some(Value::Null) => Ok(T::default()),
            Some(value) => serde_json::from_value(value).map_err(|error| self.invalid(name, error)),
        }
    }

    fn number(&mut self, name: &str, [min, max]: [i64; 2], default: i64) -> Result<i64, ConfigError> {
        let number = self.take::<Option<i64>>(name)?.unwrap_or(default);
        self.require((min..=max).contains(&number), name, &format!("must be between {min} and {max}"))?;
        Ok(number)
    }

    fn section(&mut self, name: &str) -> Result<Section, ConfigError> {
        Ok(Section { path: format!("{}{name}.", self.path), fields: self.take(name)? })
    }

    fn sections(&mut self, name: &str) -> Result<Vec<Section>, ConfigError> {
        let items = self.take::<Vec<Map<String, Value>>>(name)?.into_iter().enumerate();
        Ok(items
            .map(|(index, fields)| Section { path: format!("{}{name}[{index}].", self.path), fields })
            .collect())
    }

    fn finish(self, ignored: &mut Vec<String>) {
        ignored.extend(self.fields.keys().map(|name| format!("{}{name}", self.path)));
    }
}

impl Config {
    /// Reads a file; also returns the paths of its fields that have no effect. Blocks.
    pub fn read(path: &Path) -> Result<(Config, Vec<String>), ConfigError> {
        Config::parse(&text::read(path, MAX_BYTES)?)
    }

    /// Whether it schedules the pods that name no scheduler.
    pub fn has_default_profile(&self) -> bool {
        self.profiles.contains_key(SCHEDULER_NAME)
    }

    /// What `/configz` shows. It leaves out the extenders, which may have passwords and keys.
    pub fn configz(&self) -> Value {
        let profiles =
            self.given_profiles.clone().unwrap_or_else(|| json!([{ "schedulerName": SCHEDULER_NAME }]));
        json!({
            "apiVersion": API_VERSION,
            "kind": KIND,
            "percentageOfNodesToScore": self.percentage_of_nodes,
            "podInitialBackoffSeconds": self.backoff.initial.as_secs(),
            "podMaxBackoffSeconds": self.backoff.max.as_secs(),
            "profiles": profiles,
        })
    }

    /// [`Config::read`], from the file's text.
    pub fn parse(text: &str) -> Result<(Config, Vec<String>), ConfigError> {
        let fields = yaml::parse(text)?.0.into_value().as_object().cloned().unwrap_or_default();
        let (mut file, mut ignored) = (Section { path: String::new(), fields }, Vec::new());
        for (name, expected) in [("apiVersion", API_VERSION), ("kind", KIND)] {
            let found: String = file.take(name)?;
            file.require(found == expected, name, &format!("must be {expected}"))?;
        }
        // Under K3s every file needs one; this scheduler is in the API server's process.
        let mut connection = file.section("clientConnection")?;
        connection.take::<String>("kubeconfig")?;
        connection.finish(&mut ignored);
        let initial = file.number("podInitialBackoffSeconds", [1, i32::MAX.into()], 1)?;
        let max = file.number("podMaxBackoffSeconds", [initial, i32::MAX.into()], 10)?;
        let [initial, max] = [initial, max].map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
        let percentage = file.number("percentageOfNodesToScore", [0, 100], 0)?;

        let extenders =
            file.sections("extenders")?.into_iter().map(|section| extender::read(section, &mut ignored));
        let extenders = extenders.collect::<Result<Vec<_>, _>>()?;
        let binders = extenders.iter().filter(|extender| !extender.spec.bind_verb.is_empty());
        file.require(binders.count() < 2, "extenders", "only one may have a bindVerb")?;
        let managed = extenders.iter().flat_map(|extender| &extender.spec.managed_resources);
        let uncounted: Vec<_> = managed
            .filter(|resource| resource.ignored_by_scheduler)
            .map(|resource| resource.name.clone())
            .collect();

        let given_profiles = file.fields.get("profiles").cloned();
        let (mut sections, mut profiles) = (file.sections("profiles")?, BTreeMap::new());
        if sections.is_empty() {
            sections.push(file.section("profiles")?);
        }
        for mut section in sections {
            let name =
                section.take::<Option<String>>("schedulerName")?.unwrap_or_else(|| SCHEDULER_NAME.to_owned());
            section.require(
                !name.is_empty() && !profiles.contains_key(&name),
                "schedulerName",
                "must be set and unique",
            )?;
            let mut profile = Profile::read(section, percentage, &mut ignored)?;
            profile.resources.ignored.extend_from_slice(&uncounted);
            profiles.insert(name, profile);
        }
        file.finish(&mut ignored);
        Ok((
            Config {
                profiles,
                extenders,
                backoff: PodBackoff { initial, max },
                percentage_of_nodes: percentage,
                given_profiles,
            },
            ignored,
        ))
    }
}
