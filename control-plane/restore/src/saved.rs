//! An object as it was.

use serde::Deserialize;
use serde_json::Value;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::metadata::Metadata;
use skiff_kube::{Object, ObjectKey, Resource};

use crate::Error;

/// An object as it was.
#[derive(Clone)]
pub struct Saved {
    pub(crate) resource: ApiResource,
    pub(crate) key: ObjectKey,
    pub(crate) metadata: Metadata,
    pub(crate) value: Value,
    /// The flags that select this version, for remedies.
    pub(crate) point: String,
}

impl Saved {
    /// An object of the resource with this plural name.
    ///
    /// # Errors
    /// It has no apiVersion, kind or name.
    pub fn new(plural: &str, value: Value) -> Result<Saved, Error> {
        let metadata =
            Metadata::deserialize(&value["metadata"]).ok().filter(|metadata| !metadata.name.is_empty());
        let (Some(api_version), Some(kind), Some(metadata)) =
            (value["apiVersion"].as_str(), value["kind"].as_str(), metadata)
        else {
            return Err(Error::Malformed(plural.to_owned()));
        };
        let key = ObjectKey::new(metadata.namespace.as_deref().unwrap_or_default(), &metadata.name);
        let resource = resource(api_version, kind, plural, !key.namespace.is_empty());
        Ok(Saved { resource, key, metadata, value, point: "--to-revision REVISION".to_owned() })
    }

    /// With the flags of `skiff history restore` that select this version, which remedies quote.
    #[must_use]
    pub fn selected_by(self, flags: &str) -> Saved {
        Saved { point: flags.to_owned(), ..self }
    }

    pub(crate) fn group_kind(&self) -> (&str, &str) {
        (&self.resource.group, &self.resource.kind)
    }

    pub(crate) fn is<K: Resource>(&self) -> bool {
        self.group_kind() == (K::GROUP, K::KIND)
    }

    pub(crate) fn is_crd(&self) -> bool {
        self.group_kind() == ("apiextensions.k8s.io", "CustomResourceDefinition")
    }

    /// For reading. What is written back is the JSON, so that no field is lost.
    pub(crate) fn typed<K: Object>(&self) -> Option<K> {
        if self.is::<K>() { decode(&self.value).ok() } else { None }
    }
}

pub(crate) fn decode<K: Object>(value: &Value) -> Result<K, skiff_kube::Error> {
    Ok(K::decode(value.to_string().as_bytes())?)
}

pub(crate) fn resource(api_version: &str, kind: &str, plural: &str, namespaced: bool) -> ApiResource {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    ApiResource {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: kind.to_owned(),
        plural: plural.to_owned(),
        namespaced,
        subresources: Vec::new(),
        selectable_fields: Vec::new(),
    }
}
