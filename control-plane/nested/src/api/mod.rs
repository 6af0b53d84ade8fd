//! The kinds of `k3k.io/v1beta1`. Their CRDs are in the chart, `deploy/charts/skiff-clusters`.
//!
//! A spec is kept as JSON until it is reconciled: the CRDs do not check embedded Kubernetes types, and one object
//! that could not be decoded would stop the informer of all.

mod cluster;
mod policy;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_kube::api::networking;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{ClusterResourceScope, NamespaceResourceScope, Object, Resource};

pub use self::cluster::*;
pub use self::policy::*;

/// Why a spec is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("spec.{field}: {why}")]
pub struct Invalid {
    /// Its path below `spec`.
    pub field: String,
    /// The cause.
    pub why: String,
}

impl Invalid {
    pub(crate) fn new(field: impl Into<String>, why: impl Into<String>) -> Invalid {
        Invalid { field: field.into(), why: why.into() }
    }
}

/// Decodes a spec; a field that its struct would drop is an error.
fn parse<T: DeserializeOwned + Serialize + Default>(spec: &Value) -> Result<T, Invalid> {
    if spec.is_null() {
        return Ok(T::default());
    }
    let parsed: T = serde_path_to_error::deserialize(spec)
        .map_err(|error| Invalid::new(error.path().to_string(), error.inner().to_string()))?;
    match dropped_field(spec, &serde_json::to_value(&parsed).unwrap_or_default()) {
        Some(field) => Err(Invalid::new(field.trim_start_matches('.'), "unknown field")),
        None => Ok(parsed),
    }
}

/// The JSON parser has bounded the depth.
fn dropped_field(given: &Value, kept: &Value) -> Option<String> {
    match (given, kept) {
        (Value::Object(given), Value::Object(kept)) => given
            .iter()
            .filter(|(_, value)| !value.is_null())
            .find_map(|(name, value)| match kept.get(name) {
                Some(kept) => dropped_field(value, kept).map(|below| format!(".{name}{below}")),
                None => Some(format!(".{name}")),
            }),
        (Value::Array(given), Value::Array(kept)) => {
            let mut items = given.iter().zip(kept).enumerate();
            items.find_map(|(at, (given, kept))| {
                dropped_field(given, kept).map(|below| format!("[{at}]{below}"))
            })
        }
        _ => None,
    }
}

/// An Ingress, as an [`Object`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Ingress {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: networking::v1::IngressSpec,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<networking::v1::IngressStatus>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WithTypeMeta<'a, T> {
    api_version: &'static str,
    kind: &'static str,
    #[serde(flatten)]
    object: &'a T,
}

macro_rules! kind {
    ($kind:ident, $group:literal, $version:literal, $plural:literal, $scope:ty) => {
        impl Resource for $kind {
            const API_VERSION: &'static str = concat!($group, "/", $version);
            const GROUP: &'static str = $group;
            const KIND: &'static str = stringify!($kind);
            const VERSION: &'static str = $version;
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = $scope;
        }

        skiff_kube::impl_metadata!($kind);

        impl Object for $kind {
            fn decode(json: &[u8]) -> Result<Self, serde_json::Error> {
                skiff_kube::decode(json)
            }

            fn encode(&self) -> Vec<u8> {
                let typed = WithTypeMeta { api_version: Self::API_VERSION, kind: Self::KIND, object: self };
                // All keys are strings, so nothing can fail.
                serde_json::to_vec(&typed).unwrap_or_default()
            }
        }
    };
}

kind!(Cluster, "k3k.io", "v1beta1", "clusters", NamespaceResourceScope);
kind!(VirtualClusterPolicy, "k3k.io", "v1beta1", "virtualclusterpolicies", ClusterResourceScope);
kind!(Ingress, "networking.k8s.io", "v1", "ingresses", NamespaceResourceScope);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refusal(spec: Value) -> String {
        parse::<ClusterSpec>(&spec).unwrap_err().to_string()
    }

    #[test]
    fn a_field_that_would_be_dropped_is_named() {
        let affinity = json!({"serverAffinity": {"nodeAfinity": {}}});
        assert_eq!(refusal(affinity), "spec.serverAffinity.nodeAfinity: unknown field");
        let variables = json!({"serverEnvs": [{"name": "A"}, {"name": "B", "valu": "1"}]});
        assert_eq!(refusal(variables), "spec.serverEnvs[1].valu: unknown field");
        assert!(refusal(json!({"servers": "three"})).starts_with("spec.servers: invalid type"));
    }

    #[test]
    fn an_empty_spec_has_k3ks_defaults() {
        for spec in
            [Value::Null, json!({"sync": {"services": {}}, "persistence": {}, "tokenSecretRef": null})]
        {
            let spec: ClusterSpec = parse(&spec).unwrap();
            assert_eq!((spec.mode, spec.servers, spec.agents), (Mode::Shared, 1, 0));
            assert_eq!(spec.persistence.kind, PersistenceType::Dynamic);
            assert!(spec.sync.services.enabled && spec.sync.secrets.enabled);
            assert!(!spec.sync.ingresses.enabled && !spec.sync.storage_classes.enabled);
        }
    }

    #[test]
    fn a_quantity_may_be_a_number() {
        let spec: ClusterSpec = parse(&json!({"serverLimit": {"cpu": 2, "memory": "1Gi"}})).unwrap();
        assert_eq!(spec.server_limit["cpu"].0, "2");
    }
}
