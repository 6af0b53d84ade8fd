//! The kinds of `helm.cattle.io/v1`. Upstream: `pkg/apis/helm.cattle.io/v1`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{HasStatus, IntOrString, NamespaceResourceScope, Object, Resource};

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct HelmChart {
    pub(crate) metadata: ObjectMeta,
    /// The controller never writes it.
    #[serde(skip_serializing)]
    pub(crate) spec: Spec,
    pub(crate) status: Option<Status>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub(crate) chart: String,
    pub(crate) chart_content: String,
    pub(crate) repo: String,
    pub(crate) version: String,
    #[serde(rename = "repoCA")]
    pub(crate) repo_ca: String,
    #[serde(rename = "repoCAConfigMap")]
    pub(crate) repo_ca_config_map: Reference,
    pub(crate) auth_secret: Reference,
    pub(crate) auth_pass_credentials: bool,
    pub(crate) docker_registry_secret: Reference,
    #[serde(rename = "insecureSkipTLSVerify")]
    pub(crate) insecure_skip_tls_verify: bool,
    #[serde(rename = "plainHTTP")]
    pub(crate) plain_http: bool,
    pub(crate) target_namespace: String,
    pub(crate) create_namespace: bool,
    pub(crate) take_ownership: bool,
    pub(crate) set: BTreeMap<String, IntOrString>,
    pub(crate) helm_version: String,
    pub(crate) timeout: String,
    pub(crate) driver: Driver,
    pub(crate) bootstrap: bool,
    pub(crate) job_image: String,
    pub(crate) back_off_limit: Option<i32>,
    /// Not checked by the schema, so decoded only where an error can be reported.
    pub(crate) pod_security_context: Option<Value>,
    pub(crate) security_context: Option<Value>,
    #[serde(flatten)]
    pub(crate) overridable: Overridable,
}

/// The fields that both kinds have.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Overridable {
    pub(crate) values: Value,
    pub(crate) values_content: String,
    pub(crate) values_secrets: Vec<SecretSpec>,
    pub(crate) failure_policy: Option<FailurePolicy>,
    pub(crate) server_side: Option<ServerSide>,
    pub(crate) force_conflicts: Option<bool>,
}

/// An object in the chart's namespace; none if the name is empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Reference {
    pub(crate) name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SecretSpec {
    pub(crate) name: String,
    pub(crate) keys: Vec<String>,
    pub(crate) ignore_updates: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FailurePolicy {
    Abort,
    #[default]
    Reinstall,
    Retry,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ServerSide {
    True,
    False,
    #[default]
    Auto,
}

/// Where helm stores a release's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Driver {
    #[default]
    Secret,
    ConfigMap,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub(crate) job_name: String,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) observed_generation: i64,
    /// The configuration that `failures` and the conditions are about.
    pub(crate) config_hash: String,
    pub(crate) failures: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Condition {
    pub(crate) r#type: String,
    pub(crate) status: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct HelmChartConfig {
    pub(crate) metadata: ObjectMeta,
    #[serde(skip_serializing)]
    pub(crate) spec: Overridable,
}

impl HelmChart {
    /// The namespace of its release.
    pub(crate) fn target_namespace(&self) -> &str {
        if self.spec.target_namespace.is_empty() { self.namespace() } else { &self.spec.target_namespace }
    }
}

impl HasStatus for HelmChart {
    type Status = Status;

    fn status(&self) -> Option<&Status> {
        self.status.as_ref()
    }

    fn set_status(&mut self, status: Status) {
        self.status = Some(status);
    }
}

macro_rules! kind {
    ($kind:ident, $plural:literal) => {
        impl Resource for $kind {
            const API_VERSION: &'static str = "helm.cattle.io/v1";
            const GROUP: &'static str = "helm.cattle.io";
            const KIND: &'static str = stringify!($kind);
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = NamespaceResourceScope;
        }

        skiff_kube::impl_metadata!($kind);

        impl Object for $kind {
            fn decode(json: &[u8]) -> Result<Self, serde_json::Error> {
                skiff_kube::decode(json)
            }

            fn encode(&self) -> Vec<u8> {
                serde_json::to_vec(self).unwrap_or_default()
            }
        }
    };
}

kind!(HelmChart, "helmcharts");
kind!(HelmChartConfig, "helmchartconfigs");
