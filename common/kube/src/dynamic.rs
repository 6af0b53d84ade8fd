//! Resources that are known only at run time, and the requests for any resource.
//!
//! Upstream: `client-go/dynamic` and `metav1.APIResource`.

use serde_json::Value;

use crate::meta::DeleteOptions;
use crate::typed::{JSON, collection_path, escape};
use crate::{Error, Method, ObjectKey, Patch, Request};

/// A resource in one version, as discovery describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiResource {
    /// Its API group; empty for the core group.
    pub group: String,
    /// Its version.
    pub version: String,
    /// The kind of its objects.
    pub kind: String,
    /// Its name in paths.
    pub plural: String,
    /// Whether its objects are namespaced.
    pub namespaced: bool,
    /// The names of its subresources.
    pub subresources: Vec<&'static str>,
    /// The fields that a field selector can name, besides name and namespace.
    pub selectable_fields: Vec<String>,
}

impl ApiResource {
    /// The `apiVersion` of its objects.
    pub fn api_version(&self) -> String {
        match self.group.as_str() {
            "" => self.version.clone(),
            group => format!("{group}/{}", self.version),
        }
    }

    /// Its name with its group, such as `deployments.apps`.
    pub fn qualified_name(&self) -> String {
        match self.group.as_str() {
            "" => self.plural.clone(),
            group => format!("{}.{group}", self.plural),
        }
    }

    fn collection(&self, namespace: &str) -> String {
        collection_path(&self.api_version(), if self.namespaced { namespace } else { "" }, &self.plural)
    }

    fn path(&self, key: &ObjectKey, subresource: &str) -> String {
        let path = format!("{}/{}", self.collection(&key.namespace), escape(&key.name));
        if subresource.is_empty() { path } else { format!("{path}/{subresource}") }
    }

    /// The request that reads an object, or a subresource of it.
    pub fn get(&self, key: &ObjectKey, subresource: &str) -> Request {
        Request::get(self.path(key, subresource))
    }

    /// The request that creates an object from its JSON.
    pub fn create(&self, namespace: &str, body: Vec<u8>) -> Request {
        Request { method: Method::POST, path: self.collection(namespace), content_type: JSON, body }
    }

    /// The request that posts to a subresource, such as `binding`.
    pub fn create_subresource(&self, key: &ObjectKey, subresource: &str, body: Vec<u8>) -> Request {
        Request { method: Method::POST, path: self.path(key, subresource), content_type: JSON, body }
    }

    /// The request that patches an object, or a subresource of it.
    pub fn patch(&self, key: &ObjectKey, subresource: &str, patch: &Patch) -> Request {
        patch.request(self.path(key, subresource))
    }

    /// The request for a forced server-side apply.
    pub fn apply(&self, key: &ObjectKey, field_manager: &str, configuration: &Value) -> Request {
        Request {
            method: Method::PATCH,
            path: format!("{}?force=true&fieldManager={}", self.path(key, ""), escape(field_manager)),
            content_type: "application/apply-patch+yaml",
            body: configuration.to_string().into_bytes(),
        }
    }

    /// The request that deletes an object.
    pub fn delete(&self, key: &ObjectKey, options: &DeleteOptions) -> Result<Request, Error> {
        let body = serde_json::to_vec(options)?;
        Ok(Request { method: Method::DELETE, path: self.path(key, ""), content_type: JSON, body })
    }
}
