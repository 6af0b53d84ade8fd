//! The kind Cluster. Upstream: `pkg/apis/k3k.io/v1beta1`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_kube::core::{
    Affinity, EnvVar, KeyToPath, PodSecurityContext, ResourceRequirements, SecretReference, SecurityContext,
};
use skiff_kube::meta::{Condition, ObjectMeta};
use skiff_kube::{Quantity, ResourceList};

use super::Invalid;

type Labels = BTreeMap<String, String>;

/// A cluster whose servers are pods.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Cluster {
    /// Its metadata.
    pub metadata: ObjectMeta,
    /// See [`Cluster::spec`].
    pub spec: Value,
    /// Its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<ClusterStatus>,
}

impl Cluster {
    /// A cluster to create.
    ///
    /// # Errors
    /// The spec cannot be encoded.
    pub fn new(metadata: ObjectMeta, spec: &ClusterSpec) -> Result<Cluster, serde_json::Error> {
        let mut spec = serde_json::to_value(spec)?;
        // The CRD's defaults apply to what is left out.
        let default = serde_json::to_value(ClusterSpec::default())?;
        if let Value::Object(fields) = &mut spec {
            fields.retain(|name, value| *value != default[name]);
        }
        Ok(Cluster { metadata, spec, status: None })
    }

    /// Its spec.
    ///
    /// # Errors
    /// A field is unknown or has the wrong type.
    pub fn spec(&self) -> Result<ClusterSpec, Invalid> {
        super::parse(&self.spec)
    }
}

/// Where an inner cluster's pods run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// In its namespace on the host, through a virtual kubelet.
    #[default]
    Shared,
    /// On nodes that are privileged pods.
    Virtual,
    /// On machines outside the host. Refused.
    Hcp,
}

impl Mode {
    /// As the API spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Mode::Shared => "shared",
            Mode::Virtual => "virtual",
            Mode::Hcp => "hcp",
        }
    }
}

/// What a Cluster asks for. The CRD describes each field.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct ClusterSpec {
    pub version: String,
    pub mode: Mode,
    pub servers: u32,
    pub agents: u32,
    #[serde(rename = "clusterCIDR")]
    pub cluster_cidr: String,
    #[serde(rename = "serviceCIDR")]
    pub service_cidr: String,
    #[serde(rename = "clusterDNS")]
    pub cluster_dns: String,
    pub persistence: Persistence,
    pub expose: Expose,
    pub node_selector: Labels,
    pub priority_class: String,
    pub token_secret_ref: Option<SecretReference>,
    #[serde(rename = "tlsSANs")]
    pub tls_sans: Vec<String>,
    pub server_args: Vec<String>,
    pub agent_args: Vec<String>,
    pub server_envs: Vec<EnvVar>,
    pub agent_envs: Vec<EnvVar>,
    pub addons: Vec<Addon>,
    pub server_limit: ResourceList,
    pub worker_limit: ResourceList,
    pub server_resources: Option<ResourceRequirements>,
    pub worker_resources: Option<ResourceRequirements>,
    pub server_affinity: Option<Affinity>,
    pub agent_affinity: Option<Affinity>,
    pub mirror_host_nodes: bool,
    #[serde(rename = "customCAs")]
    pub custom_cas: Option<CustomCas>,
    pub sync: SyncConfig,
    pub secret_mounts: Vec<SecretMount>,
    pub pod_security_context: Option<PodSecurityContext>,
    pub security_context: Option<SecurityContext>,
    pub runtime_class_name: Option<String>,
    pub host_users: Option<bool>,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        ClusterSpec {
            version: String::new(),
            mode: Mode::Shared,
            servers: 1,
            agents: 0,
            cluster_cidr: String::new(),
            service_cidr: String::new(),
            cluster_dns: String::new(),
            persistence: Persistence::default(),
            expose: Expose::default(),
            node_selector: Labels::new(),
            priority_class: String::new(),
            token_secret_ref: None,
            tls_sans: Vec::new(),
            server_args: Vec::new(),
            agent_args: Vec::new(),
            server_envs: Vec::new(),
            agent_envs: Vec::new(),
            addons: Vec::new(),
            server_limit: ResourceList::new(),
            worker_limit: ResourceList::new(),
            server_resources: None,
            worker_resources: None,
            server_affinity: None,
            agent_affinity: None,
            mirror_host_nodes: false,
            custom_cas: None,
            sync: SyncConfig::default(),
            secret_mounts: Vec::new(),
            pod_security_context: None,
            security_context: None,
            runtime_class_name: None,
            host_users: None,
        }
    }
}

/// Where the servers keep their data.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct Persistence {
    #[serde(rename = "type")]
    pub kind: PersistenceType,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_class_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_request_size: Option<Quantity>,
}

/// See [`Persistence`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum PersistenceType {
    /// On a claim for each.
    #[default]
    Dynamic,
    /// In an emptyDir, which ends with the pod.
    Ephemeral,
}

/// How the API server is reached from outside the host; by one way at most.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct Expose {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress: Option<IngressConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<Ports>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_port: Option<Ports>,
    pub annotations: Labels,
}

/// The Ingress of the API server.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct IngressConfig {
    pub annotations: Labels,
    pub ingress_class_name: String,
}

/// The ports of a NodePort or LoadBalancer Service.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct Ports {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_port: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_port: Option<i32>,
}

/// A Secret whose keys are manifests.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct Addon {
    pub secret_namespace: String,
    pub secret_ref: String,
}

/// CAs in place of generated ones.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CustomCas {
    /// True by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// By the names of [`crate::credentials::SOURCES`].
    pub sources: BTreeMap<String, CredentialSource>,
}

/// A Secret with `tls.crt` and `tls.key`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CredentialSource {
    /// Its name.
    pub secret_name: String,
}

/// A Secret to mount in servers or agents.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct SecretMount {
    pub name: String,
    pub secret_name: String,
    pub items: Option<Vec<KeyToPath>>,
    pub default_mode: Option<i32>,
    pub optional: Option<bool>,
    pub mount_path: String,
    pub sub_path: String,
    pub role: String,
}

/// What shared mode copies between the clusters.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct SyncConfig {
    pub services: OnByDefault,
    pub config_maps: OnByDefault,
    pub secrets: OnByDefault,
    pub persistent_volume_claims: OnByDefault,
    pub ingresses: OffByDefault,
    pub priority_classes: OffByDefault,
    pub storage_classes: OffByDefault,
}

/// A kind that is copied unless it is turned off.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct OnByDefault {
    pub(crate) enabled: bool,
    selector: Labels,
}

impl Default for OnByDefault {
    fn default() -> Self {
        OnByDefault { enabled: true, selector: Labels::new() }
    }
}

impl OnByDefault {
    pub(crate) fn selects(&self, object: &ObjectMeta) -> bool {
        self.enabled && matches(&self.selector, object)
    }
}

/// A kind that is copied if asked.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct OffByDefault {
    pub(crate) enabled: bool,
    selector: Labels,
    /// Of Ingresses alone.
    #[serde(rename = "disableTLSSecretTranslation")]
    pub(crate) disable_tls_secret_translation: bool,
}

impl OffByDefault {
    pub(crate) fn selects(&self, object: &ObjectMeta) -> bool {
        self.enabled && matches(&self.selector, object)
    }
}

pub(crate) fn matches(selector: &Labels, object: &ObjectMeta) -> bool {
    skiff_kube::labels::Selector::from_set(selector).matches_set(object.labels.as_ref())
}

/// What the controller reports. The CRD describes each field.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
#[non_exhaustive]
pub struct ClusterStatus {
    pub phase: Phase,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conditions: Option<Vec<Condition>>,
    pub version: String,
    pub host_version: String,
    #[serde(rename = "clusterCIDR")]
    pub cluster_cidr: String,
    #[serde(rename = "serviceCIDR")]
    pub service_cidr: String,
    #[serde(rename = "clusterDNS")]
    pub cluster_dns: String,
    #[serde(rename = "tlsSANs")]
    pub tls_sans: Vec<String>,
    pub policy_name: String,
}

/// The state of a Cluster in one word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub enum Phase {
    /// Its policy is missing or does not allow it.
    Pending,
    /// Its pods are starting, or a step failed and is retried.
    Provisioning,
    /// All its pods are ready.
    Ready,
    /// Its spec is refused.
    Failed,
    /// It is being deleted.
    Terminating,
    /// The controller has not seen it.
    #[default]
    Unknown,
}

/// The condition that says why a Cluster has its phase.
pub const READY: &str = "Ready";
/// The condition that names fields whose value is not followed as written.
pub const SPEC_WARNING: &str = "SpecWarning";
