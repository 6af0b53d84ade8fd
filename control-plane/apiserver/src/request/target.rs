//! The object, subresource or collection that a request names.

use std::sync::Arc;

use skiff_schema::Schema;

use crate::error::{Error, Result};
use crate::resource::{Registry, Resource, Subresource};
use crate::scheme::schema;

/// An object, or something below it.
#[derive(Debug, Clone)]
pub struct Target {
    /// Of which resource it is.
    pub resource: Arc<Resource>,
    /// Its namespace; empty for none.
    pub namespace: String,
    /// Its name; empty where a collection is meant.
    pub name: String,
    /// What there is below it.
    pub part: Option<Subresource>,
}

impl Target {
    /// An object; its namespace is empty where it has none.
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

    /// What there is below the object by this name; the object itself where the resource has no
    /// such part.
    #[must_use]
    pub fn with_subresource(self, part: &str) -> Target {
        Target { part: self.resource.subresource(part).cloned(), ..self }
    }

    /// What the body of a request is.
    ///
    /// # Errors
    /// 500: it has no schema.
    pub fn schema(&self) -> Result<Arc<Schema>> {
        match self.part.as_ref().and_then(|part| part.part.kind()) {
            Some((group, version, kind)) => schema(group, version, kind).cloned(),
            None => self.resource.schema(),
        }
    }

    /// The key below the resource's place.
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
