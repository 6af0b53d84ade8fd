//! The kind VirtualClusterPolicy. Upstream: `pkg/apis/k3k.io/v1beta1`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_kube::core::{Affinity, LimitRangeSpec, ResourceQuotaSpec, SecurityContext};
use skiff_kube::meta::{Condition, ObjectMeta};

use super::{Invalid, Mode, SyncConfig};

/// The limits of the clusters in the namespaces that name it in [`crate::names::POLICY_LABEL`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct VirtualClusterPolicy {
    /// Its metadata.
    pub metadata: ObjectMeta,
    /// See [`VirtualClusterPolicy::spec`].
    pub spec: Value,
    /// Its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<PolicyStatus>,
}

impl VirtualClusterPolicy {
    /// A policy to create.
    pub fn new(metadata: ObjectMeta, allowed_mode: Mode) -> VirtualClusterPolicy {
        VirtualClusterPolicy {
            metadata,
            spec: serde_json::json!({"allowedMode": allowed_mode}),
            status: None,
        }
    }

    /// Its spec.
    ///
    /// # Errors
    /// A field is unknown or has the wrong type.
    pub fn spec(&self) -> Result<PolicySpec, Invalid> {
        super::parse(&self.spec)
    }
}

/// What a policy asks for. The CRD describes each field.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct PolicySpec {
    pub allowed_mode: Mode,
    pub quota: Option<ResourceQuotaSpec>,
    pub limit: Option<LimitRangeSpec>,
    pub pod_security_admission_level: Option<Level>,
    pub disable_network_policy: bool,
    pub default_node_selector: BTreeMap<String, String>,
    pub default_priority_class: String,
    pub default_server_affinity: Option<Affinity>,
    pub default_agent_affinity: Option<Affinity>,
    pub sync: SyncConfig,
    pub runtime_class_name: Option<String>,
    pub security_context: Option<SecurityContext>,
    pub host_users: Option<bool>,
}

/// A level of the Pod Security Standards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)]
pub enum Level {
    Privileged,
    /// That of shared mode's pods where no policy names one.
    #[default]
    Baseline,
    Restricted,
}

impl Level {
    /// As the API spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        }
    }
}

/// What the controller reports of a policy.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct PolicyStatus {
    /// The generation that was checked.
    pub observed_generation: i64,
    /// `Ready`, which is false if the spec is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<Vec<Condition>>,
}
