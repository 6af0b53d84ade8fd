//! The configuration of the two webhook plugins.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/webhook/config`.

use std::path::PathBuf;

use serde::Deserialize;

use super::file::Section;
use super::{AdmissionConfigError, ConfigKind};
use crate::auth::kubeconfig::WebhookUsers;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct WebhookAdmission {
    kube_config_file: PathBuf,
}

impl ConfigKind for WebhookAdmission {
    const VERSIONS: &'static [(&'static str, &'static str)] = &[
        ("apiserver.config.k8s.io/v1", "WebhookAdmissionConfiguration"),
        ("apiserver.config.k8s.io/v1alpha1", "WebhookAdmission"),
    ];
}

pub(super) fn users(section: &Section) -> Result<WebhookUsers, AdmissionConfigError> {
    match section.decode::<WebhookAdmission>()?.kube_config_file {
        path if path.as_os_str().is_empty() => Ok(WebhookUsers::default()),
        path if path.is_relative() => Err(section.invalid("kubeConfigFile must be an absolute path")),
        path => WebhookUsers::load(&path).map_err(|error| section.invalid(error)),
    }
}
