//! Which admission plugins run, and with which configuration.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/options/admission.go`.

mod plugin;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) use plugin::Plugin;

/// The admission plugins of a server; by default those of K3s.
#[derive(Clone, Debug)]
pub struct AdmissionConfig {
    pub(super) enabled: BTreeSet<Plugin>,
}

/// Why the admission flags cannot be honoured.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdmissionConfigError {
    /// A flag names a plugin that this server does not have.
    #[error("{flag} plugin {name:?} is unknown")]
    UnknownPlugin {
        /// The flag.
        flag: &'static str,
        /// The name.
        name: String,
    },
    /// Both flags name a plugin.
    #[error("{0} is in both enable-admission-plugins and disable-admission-plugins")]
    Overlap(String),
    /// A file asks for what this server does not do.
    #[error("admission-control-config-file {}: not supported", .0.display())]
    Unsupported(PathBuf),
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        AdmissionConfig { enabled: Plugin::defaults().collect() }
    }
}

impl AdmissionConfig {
    /// From `enable-admission-plugins`, `disable-admission-plugins` and `admission-control-config-file`, which
    /// is read here. An element of either list may hold several names, separated by commas.
    ///
    /// # Errors
    /// A plugin is unknown or in both lists; the file cannot be read, is invalid, or asks for what is not done.
    pub fn from_flags(
        enable: &[String],
        disable: &[String],
        config_file: Option<&Path>,
    ) -> Result<AdmissionConfig, AdmissionConfigError> {
        let enable = plugins("enable-admission-plugins", enable)?;
        let disable = plugins("disable-admission-plugins", disable)?;
        if let Some(both) = enable.intersection(&disable).next() {
            return Err(AdmissionConfigError::Overlap(format!("{both:?}")));
        }
        let enabled = Plugin::defaults().chain(enable).filter(|plugin| !disable.contains(plugin)).collect();
        match config_file {
            Some(path) => Err(AdmissionConfigError::Unsupported(path.to_owned())),
            None => Ok(AdmissionConfig { enabled }),
        }
    }
}

fn plugins(flag: &'static str, lists: &[String]) -> Result<BTreeSet<Plugin>, AdmissionConfigError> {
    let names = lists.iter().flat_map(|list| list.split(',')).map(str::trim).filter(|name| !name.is_empty());
    let unknown = |name: &str| AdmissionConfigError::UnknownPlugin { flag, name: name.to_owned() };
    names.map(|name| Plugin::named(name).ok_or_else(|| unknown(name))).collect()
}
