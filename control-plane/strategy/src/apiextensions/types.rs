//! A CRD whose schemas stay JSON, and are read through [`Node`]. Decoding the deepest schema into `JSONSchemaProps`
//! takes more stack than a thread has, and the crates that compile a schema take JSON.

use std::ops::Deref;

use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use skiff_kube::apiextensions_apiserver::pkg::apis::apiextensions::v1;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Metadata, Resource};
use skiff_schema::validate::Node;

use crate::prelude::*;

/// A CustomResourceDefinition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Crd {
    /// `metadata`.
    pub metadata: ObjectMeta,
    /// `spec`.
    pub spec: CrdSpec,
    /// `status`.
    pub status: Option<v1::CustomResourceDefinitionStatus>,
}

/// A CustomResourceDefinitionSpec.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CrdSpec {
    /// The API group of its resources.
    pub group: String,
    /// The names that it asks for.
    pub names: v1::CustomResourceDefinitionNames,
    /// `Cluster` or `Namespaced`.
    pub scope: String,
    /// Its versions, served or not.
    pub versions: Option<Vec<CrdVersion>>,
    /// How objects are converted between versions.
    pub conversion: Option<v1::CustomResourceConversion>,
    /// A setting of `v1beta1` that `v1` rejects.
    pub preserve_unknown_fields: Option<bool>,
}

/// A CustomResourceDefinitionVersion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CrdVersion {
    /// Its schema.
    pub schema: Option<Validation>,
    /// Its other fields.
    #[serde(flatten)]
    pub fields: v1::CustomResourceDefinitionVersion,
}

/// A CustomResourceValidation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Validation {
    /// A `JSONSchemaProps`.
    #[serde(rename = "openAPIV3Schema")]
    pub open_api_v3_schema: Option<Value>,
}

impl CrdSpec {
    pub(super) fn schemas(&self) -> impl Iterator<Item = Node<'_>> {
        self.versions.items().iter().filter_map(CrdVersion::root)
    }
}

impl CrdVersion {
    /// Its `openAPIV3Schema`.
    pub fn root(&self) -> Option<Node<'_>> {
        self.schema.as_ref()?.open_api_v3_schema.as_ref().map(Node)
    }

    /// Whether it has the status subresource.
    pub fn has_status(&self) -> bool {
        self.subresources.as_ref().is_some_and(|subresources| subresources.status.is_some())
    }

    /// Its scale subresource.
    pub fn scale(&self) -> Option<&v1::CustomResourceSubresourceScale> {
        self.subresources.as_ref()?.scale.as_ref()
    }
}

impl Deref for CrdVersion {
    type Target = v1::CustomResourceDefinitionVersion;

    fn deref(&self) -> &Self::Target {
        &self.fields
    }
}

impl Resource for Crd {
    const API_VERSION: &'static str = v1::CustomResourceDefinition::API_VERSION;
    const GROUP: &'static str = v1::CustomResourceDefinition::GROUP;
    const KIND: &'static str = v1::CustomResourceDefinition::KIND;
    const VERSION: &'static str = v1::CustomResourceDefinition::VERSION;
    const URL_PATH_SEGMENT: &'static str = v1::CustomResourceDefinition::URL_PATH_SEGMENT;
    type Scope = <v1::CustomResourceDefinition as Resource>::Scope;
}

impl Metadata for Crd {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
