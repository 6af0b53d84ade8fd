//! A pod template as it is stored. Upstream: `deploymentutil.EqualIgnoreHash`.
//!
//! A round trip through `PodTemplateSpec` drops nulls and fields that it does not know. That would change the
//! hash, and a ReplicaSet whose template differs from its Deployment's starts a rollout.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skiff_kube::Error;

use crate::util::hash::compute_hash;
use crate::util::template::comparable;

/// The label that keeps the pods of a Deployment's ReplicaSets apart.
pub(super) const POD_TEMPLATE_HASH: &str = "pod-template-hash";

/// A pod template of which only the labels are decoded.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredTemplate {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    metadata: Option<Metadata>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spec: Option<Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Metadata {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

impl StoredTemplate {
    /// The `spec.template` in the JSON of a Deployment or a ReplicaSet.
    pub(super) fn of(json: &[u8]) -> Result<StoredTemplate, Error> {
        #[derive(Deserialize)]
        struct Partial {
            spec: Option<Spec>,
        }
        #[derive(Deserialize)]
        struct Spec {
            template: Option<StoredTemplate>,
        }
        Ok(serde_json::from_slice::<Partial>(json)?.spec.and_then(|spec| spec.template).unwrap_or_default())
    }

    pub(super) fn hash(&self, collision_count: i32) -> Result<String, Error> {
        Ok(compute_hash(&serde_json::to_value(self)?, collision_count.into()))
    }

    pub(super) fn labels_mut(&mut self) -> &mut BTreeMap<String, String> {
        &mut self.metadata.get_or_insert_default().labels
    }

    /// Whether two templates are equal but for the label [`POD_TEMPLATE_HASH`], for the spelling of quantities, and
    /// for defaults that one lacks because an earlier release stored it.
    pub(super) fn is_equivalent(&self, other: &StoredTemplate) -> Result<bool, Error> {
        let comparable =
            |template| serde_json::from_value::<Self>(comparable(&serde_json::to_value(template)?));
        Ok(self.equal_ignore_hash(other) || comparable(self)?.equal_ignore_hash(&comparable(other)?))
    }

    /// Whether two templates are equal but for the label [`POD_TEMPLATE_HASH`].
    fn equal_ignore_hash(&self, other: &StoredTemplate) -> bool {
        let metadata = |template: &StoredTemplate| {
            let mut metadata = template.metadata.clone().unwrap_or_default();
            metadata.labels.remove(POD_TEMPLATE_HASH);
            metadata
        };
        self.spec == other.spec && metadata(self) == metadata(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"spec":{"template":{"metadata":{"creationTimestamp":null,"labels":{"b":"1","app":"web"}},
        "spec":{"containers":[{"name":"c","image":"i","ports":[{"containerPort":80}],"resources":{}}],"futureField":true}}}}"#;

    fn template(json: &str) -> StoredTemplate {
        StoredTemplate::of(json.as_bytes()).unwrap()
    }

    #[test]
    fn the_hash_is_that_of_earlier_releases() {
        assert_eq!(template(STORED).hash(0).unwrap(), "f64d58b8d");
        assert_eq!(template(STORED).hash(1).unwrap(), "848546d5d9");
    }

    #[test]
    fn only_the_hash_label_is_ignored() {
        let equals = |from, to| template(STORED).equal_ignore_hash(&template(&STORED.replace(from, to)));
        assert!(equals(r#""b":"1""#, r#""pod-template-hash":"x","b":"1""#));
        assert!(!equals(r#""b":"1""#, r#""b":"2""#));
        assert!(!equals(r#""labels""#, r#""annotations":{"a":"1"},"labels""#));
        assert!(!equals("true", "false"));
    }
}
