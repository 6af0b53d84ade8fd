//! The seam for an aggregated API that this process serves itself: read-only resources whose objects are computed
//! on request. `http::in_process` has their handlers.
//!
//! Upstream: `rest.Getter`, `rest.Lister` and `rest.TableConvertor` of `k8s.io/apiserver/pkg/registry/rest`.

use std::fmt;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use serde_json::Value;
use skiff_kube::ObjectKey;
use skiff_kube::cache::RawObject;
use skiff_schema::{Gvk, Schema, openapi};

use crate::error::{Error, Result};
use crate::resource::{Registry, Resource, Strategy};

const VERBS: [&str; 2] = ["get", "list"];

/// The name and the format of a Table's column; its cells are strings.
pub type TableColumn = (&'static str, &'static str);

/// Whether a list's selectors match the name, namespace and labels of a cached object.
pub type Predicate<'a> = &'a (dyn Fn(&dyn RawObject) -> bool + Sync);

/// A resource with the verbs get and list. Requests are authorized and audited before they reach it.
#[async_trait]
pub trait Storage: Send + Sync {
    /// The kind of its objects.
    fn kind(&self) -> &'static str;
    /// Its name in URLs.
    fn plural(&self) -> &'static str;
    /// Whether it is namespace-scoped.
    fn is_namespaced(&self) -> bool;
    /// The OpenAPI v3 schema of its objects, as a CRD would have it.
    fn schema(&self) -> Value;
    /// The columns of its Table, after the name.
    fn columns(&self) -> &'static [TableColumn];
    /// One object.
    async fn get(&self, key: &ObjectKey) -> Result<Box<dyn Item>>;
    /// The selected objects of a namespace, or of all for an empty one, by namespace and name.
    async fn list(&self, namespace: &str, selects: Predicate<'_>) -> Result<Vec<Box<dyn Item>>>;
}

/// An object of a [`Storage`].
pub trait Item: Send + Sync {
    /// Its JSON, without `apiVersion` and `kind`.
    fn to_json(&self) -> Result<Value>;
    /// Its protobuf message, without the envelope.
    fn to_protobuf(&self) -> Vec<u8>;
    /// A cell for each of [`Storage::columns`].
    fn cells(&self) -> Vec<String>;
}

/// The resources of one group and version.
pub(crate) struct InProcessApi {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) registry: Registry,
    storages: Vec<(&'static str, Weak<dyn Storage>)>,
}

impl InProcessApi {
    pub(crate) fn new(group: &str, version: &str, storages: &[Arc<dyn Storage>]) -> InProcessApi {
        let resource = |storage: &Arc<dyn Storage>| Resource {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: storage.kind().to_owned(),
            plural: storage.plural().to_owned(),
            singular: String::new(),
            short_names: Vec::new(),
            categories: Vec::new(),
            namespaced: storage.is_namespaced(),
            verbs: VERBS.into(),
            subresources: Vec::new(),
            storage: None,
            fields: Vec::new(),
            columns: &[],
            strategy: Strategy::PLAIN,
            custom: None,
        };
        InProcessApi {
            group: group.to_owned(),
            version: version.to_owned(),
            registry: Registry::new(storages.iter().map(resource).map(Arc::new).collect()),
            storages: storages.iter().map(|storage| (storage.plural(), Arc::downgrade(storage))).collect(),
        }
    }

    /// # Errors
    /// 503 once its owner has dropped it.
    pub(crate) fn storage(&self, resource: &Resource) -> Result<Arc<dyn Storage>> {
        let found = self.storages.iter().find(|(plural, _)| *plural == resource.plural);
        let storage = found.and_then(|(_, storage)| storage.upgrade());
        storage.ok_or_else(|| Error::from_code(503, "service unavailable"))
    }

    /// Its OpenAPI v3 document.
    pub(crate) fn openapi(&self) -> Result<Value> {
        let describe = |resource: &Arc<Resource>| {
            let gvk = Gvk::new(&self.group, &self.version, &resource.kind);
            let schema = Schema::custom(gvk, &self.storage(resource)?.schema()).map_err(Error::internal)?;
            Ok(openapi::Resource {
                name: resource.plural.clone(),
                namespaced: resource.namespaced,
                verbs: VERBS.map(str::to_owned).into(),
                schema: Arc::new(schema),
            })
        };
        let resources = self.registry.iter().map(describe).collect::<Result<Vec<_>>>()?;
        Ok(openapi::v3(&self.group, &self.version, &resources))
    }
}

impl PartialEq for InProcessApi {
    fn eq(&self, other: &InProcessApi) -> bool {
        std::ptr::eq(self, other)
    }
}

impl fmt::Debug for InProcessApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.group, self.version)
    }
}
