//! The object, subresource or collection that a request names.

use std::sync::Arc;

use skiff_schema::Schema;

use crate::error::{Error, Result};
use crate::resource::{Registry, Resource, Subresource};
use crate::scheme::schema;

/// An object, one of its subresources, or a collection.
#[derive(Debug, Clone)]
pub struct Target {
    /// Its resource.
    pub resource: Arc<Resource>,
    /// Its namespace; empty for none.
    pub namespace: String,
    /// Its name; empty for a collection.
    pub name: String,
    /// The subresource, if any.
    pub part: Option<Subresource>,
}

impl Target {
    /// An object; `namespace` is empty if it is cluster-scoped.
    #[must_use]
    pub fn new(resource: &Arc<Resource>, namespace: &str, name: &str) -> Target {
        Target {
            resource: resource.clone(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            part: None,
        }
    }

    /// An object of a built-in resource in version `v1`.
    pub(crate) fn builtin(
        registry: &Registry,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Target> {
        let resource = registry.get(group, "v1", plural).ok_or_else(Error::unknown_resource)?;
        Ok(Target::new(resource, namespace, name))
    }

    /// The named subresource; the object itself if the resource has no such subresource.
    #[must_use]
    pub fn with_subresource(self, part: &str) -> Target {
        Target { part: self.resource.subresource(part).cloned(), ..self }
    }

    /// The schema of a request body.
    ///
    /// # Errors
    /// 500 if there is none.
    pub fn schema(&self) -> Result<Arc<Schema>> {
        match self.part.as_ref().and_then(|part| part.part.kind()) {
            Some((group, version, kind)) => schema(group, version, kind).cloned(),
            None => self.resource.schema(),
        }
    }

    /// The key relative to the resource's storage prefix.
    #[must_use]
    pub fn key(&self) -> String {
        self.resource.key(&self.namespace, &self.name)
    }
}

// Former names.
impl Target {
    #[doc(hidden)]
    #[must_use]
    pub fn below(self, name: &str) -> Target {
        self.with_subresource(name)
    }
}
