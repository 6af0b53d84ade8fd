//! Which admission plugins run, and with which configuration.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/options/admission.go`.

mod file;
mod plugin;
#[cfg(test)]
mod tests;
mod webhooks;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) use file::{ConfigKind, Invalid};
pub(super) use plugin::Plugin;

use super::event_rate_limit::EventRateLimitConfig;
use super::node_selector::PodNodeSelectorConfig;
use super::pod_security::PodSecurityConfig;
use super::resource_quota::ResourceQuotaConfig;
use super::toleration_restriction::PodTolerationRestrictionConfig;
use super::tolerations::TolerationSeconds;
use crate::auth::kubeconfig::WebhookUsers;

/// The admission plugins of a server; by default those of K3s.
#[derive(Clone, Debug)]
pub struct AdmissionConfig {
    pub(super) enabled: BTreeSet<Plugin>,
    pub(super) pod_security: PodSecurityConfig,
    pub(super) event_limits: EventRateLimitConfig,
    pub(super) quota: ResourceQuotaConfig,
    pub(super) node_selectors: PodNodeSelectorConfig,
    pub(super) tolerations: PodTolerationRestrictionConfig,
    pub(super) toleration_seconds: TolerationSeconds,
    pub(super) mutating_webhook_users: WebhookUsers,
    pub(super) validating_webhook_users: WebhookUsers,
}

/// Why the admission flags cannot be honoured.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdmissionConfigError {
    /// A flag names a plugin that Kubernetes does not have.
    #[error("{flag} plugin {name:?} is unknown")]
    UnknownPlugin {
        /// The flag.
        flag: &'static str,
        /// The name.
        name: String,
    },
    /// An enabled plugin is not supported by this server.
    #[error("enable-admission-plugins plugin {0} is not supported")]
    UnsupportedPlugin(String),
    /// Both flags name a plugin.
    #[error("{0} is in both enable-admission-plugins and disable-admission-plugins")]
    Overlap(String),
    /// The file, or one that it names, cannot be read.
    #[error("admission-control-config-file: cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// The file, or one that it references, is invalid or uses an unsupported setting.
    #[error("admission-control-config-file {}: {problem}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// Location and cause.
        problem: String,
    },
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        AdmissionConfig {
            enabled: Plugin::defaults().collect(),
            pod_security: PodSecurityConfig::default(),
            event_limits: EventRateLimitConfig::default(),
            quota: ResourceQuotaConfig::default(),
            node_selectors: PodNodeSelectorConfig::default(),
            tolerations: PodTolerationRestrictionConfig::default(),
            toleration_seconds: TolerationSeconds::default(),
            mutating_webhook_users: WebhookUsers::default(),
            validating_webhook_users: WebhookUsers::default(),
        }
    }
}

impl AdmissionConfig {
    /// From `enable-admission-plugins`, `disable-admission-plugins` and `admission-control-config-file`, which
    /// is read here. An element of either list may hold several names, separated by commas.
    ///
    /// # Errors
    /// A plugin is unknown or in both lists; the file is unreadable, invalid, or uses an unsupported setting.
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
        if let Some(unsupported) = enable.get(&Plugin::ImagePolicyWebhook) {
            return Err(AdmissionConfigError::UnsupportedPlugin(format!("{unsupported:?}")));
        }
        let enabled = Plugin::defaults().chain(enable).filter(|plugin| !disable.contains(plugin)).collect();
        let mut config = AdmissionConfig { enabled, ..AdmissionConfig::default() };
        if let Some(path) = config_file {
            config.configure(path)?;
        }
        if config.enabled.contains(&Plugin::EventRateLimit) && config.event_limits.is_empty() {
            config.event_limits = EventRateLimitConfig::fallback();
        }
        Ok(config)
    }

    /// Sets `default-not-ready-toleration-seconds` and `default-unreachable-toleration-seconds`; `None` is 300.
    pub fn set_default_toleration_seconds(&mut self, not_ready: Option<i64>, unreachable: Option<i64>) {
        self.toleration_seconds = TolerationSeconds { not_ready, unreachable };
    }

    fn configure(&mut self, path: &Path) -> Result<(), AdmissionConfigError> {
        for (plugin, section) in file::sections(path)? {
            if !self.enabled.contains(&plugin) {
                tracing::warn!(
                    ?plugin,
                    "admission-control-config-file configures a plugin that is not enabled; name it in \
                     enable-admission-plugins"
                );
                continue;
            }
            match plugin {
                Plugin::PodSecurity => self.pod_security = section.decode()?,
                Plugin::EventRateLimit => self.event_limits = section.decode()?,
                Plugin::ResourceQuota => self.quota = section.decode()?,
                Plugin::PodNodeSelector => self.node_selectors = section.decode()?,
                Plugin::PodTolerationRestriction => self.tolerations = section.decode()?,
                Plugin::MutatingAdmissionWebhook => self.mutating_webhook_users = webhooks::users(&section)?,
                Plugin::ValidatingAdmissionWebhook => {
                    self.validating_webhook_users = webhooks::users(&section)?
                }
                other => {
                    return Err(section.invalid(format!("a configuration of {other:?} is not supported")));
                }
            }
        }
        Ok(())
    }
}

fn plugins(flag: &'static str, lists: &[String]) -> Result<BTreeSet<Plugin>, AdmissionConfigError> {
    let names = lists.iter().flat_map(|list| list.split(',')).map(str::trim).filter(|name| !name.is_empty());
    let unknown = |name: &str| AdmissionConfigError::UnknownPlugin { flag, name: name.to_owned() };
    names.map(|name| Plugin::named(name).ok_or_else(|| unknown(name))).collect()
}
