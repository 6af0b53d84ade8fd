//! API resources as data: what is served, and how the resources differ.
//!
//! * [`Resource`]: one resource of one group and version.
//! * `table`: the built-in resources.
//! * [`Registry`]: looks them up.
//! * [`Connector`]: the subresources that connect to a node.
//! * `crd`, `pruning`: custom resources.
//! * `columns`: printer columns.
//! * `strategy`: defaulting, validation and other resource-specific behaviour.
//!
//! A resource without behaviour of its own is one row of the table.
//!
//! Upstream: `pkg/registry`.

mod behavior;
pub mod columns;
mod connect;
pub(crate) mod crd;
mod pruning;
mod registry;
mod runtime_config;
pub mod strategy;
mod table;

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::Value;
use skiff_schema::Schema;
use skiff_status::{AsGroupResource, GroupResource};

pub use columns::{Cell, Column};
pub use connect::Connector;
pub(crate) use crd::Conversion;
pub use crd::{Custom, Scale};
pub use registry::Registry;
pub use runtime_config::RuntimeConfig;
pub use strategy::{Names, Strategy};

use crate::error::{Cause, Result};

#[doc(hidden)]
pub use self::SubresourceKind as Part;

/// The standard verbs, in discovery order.
pub const ALL_VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// A resource of a group and version.
#[derive(Debug, Clone)]
pub struct Resource {
    /// Its group; empty for the core one.
    pub group: String,
    /// Its version.
    pub version: String,
    /// The kind of its objects.
    pub kind: String,
    /// Its plural name, as in URLs.
    pub plural: String,
    /// Its singular name.
    pub singular: String,
    /// Its short names.
    pub short_names: Vec<String>,
    /// Its categories, such as `all`.
    pub categories: Vec<String>,
    /// Whether it is namespace-scoped.
    pub namespaced: bool,
    /// Its verbs.
    pub verbs: Vec<&'static str>,
    /// Its subresources.
    pub subresources: Vec<Subresource>,
    /// Where it is stored; `None` if it is not persisted.
    pub storage: Option<Storage>,
    /// Its selectable fields besides name and namespace.
    pub fields: Vec<SelectableField>,
    /// Its printer columns besides the name.
    pub columns: &'static [Column],
    /// Its REST strategy.
    pub strategy: Strategy,
    /// Its CRD version, for a custom resource.
    pub custom: Option<Arc<Custom>>,
}

/// Where a resource is stored. Several versions or groups may share a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storage {
    /// The key prefix under `/registry/`, as upstream's.
    pub prefix: String,
    /// The storage version.
    pub api_version: String,
}

/// A subresource, such as `status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subresource {
    /// Its name in URLs.
    pub name: &'static str,
    /// Its semantics.
    pub part: SubresourceKind,
}

/// The semantics of a subresource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubresourceKind {
    /// `status`: writes only the object's status.
    Status,
    /// `scale`: the number of replicas.
    Scale,
    /// `finalize`: a Namespace's `spec.finalizers`.
    Finalize,
    /// `approval`: the conditions of a CertificateSigningRequest.
    Approval,
    /// `ephemeralcontainers` of a pod.
    EphemeralContainers,
    /// `resize`: the resources of a running pod.
    Resize,
    /// `binding`: assigns a pod to a node.
    Binding,
    /// `eviction`: deletes a pod within its PodDisruptionBudget.
    Eviction,
    /// `token`: a TokenRequest for a ServiceAccount.
    Token,
}

impl SubresourceKind {
    /// Its verbs, in discovery order.
    #[must_use]
    pub fn verbs(self) -> &'static [&'static str] {
        match self {
            SubresourceKind::Binding | SubresourceKind::Eviction | SubresourceKind::Token => &["create"],
            SubresourceKind::Finalize => &["update"],
            _ => &["get", "patch", "update"],
        }
    }

    /// The group, version and kind of its body, if not those of the resource.
    #[must_use]
    pub fn kind(self) -> Option<(&'static str, &'static str, &'static str)> {
        match self {
            SubresourceKind::Scale => Some(("autoscaling", "v1", "Scale")),
            SubresourceKind::Binding => Some(("", "v1", "Binding")),
            SubresourceKind::Eviction => Some(("policy", "v1", "Eviction")),
            SubresourceKind::Token => Some(("authentication.k8s.io", "v1", "TokenRequest")),
            _ => None,
        }
    }
}

/// A field that field selectors support.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectableField {
    /// Its name in selectors.
    pub name: Cow<'static, str>,
    /// Its path in the object. With alternatives separated by `|`, the first non-empty one counts.
    pub path: Cow<'static, str>,
    /// Its value when absent.
    pub default: &'static str,
}

impl Resource {
    /// The kind of a built-in resource; empty for a custom resource, which may reuse a built-in kind's name.
    #[must_use]
    pub fn builtin(&self) -> &str {
        if self.custom.is_some() { "" } else { &self.kind }
    }

    /// The schema of its objects.
    ///
    /// # Errors
    /// 500 if there is none.
    pub fn schema(&self) -> Result<Arc<Schema>> {
        match &self.custom {
            Some(custom) => Ok(custom.schema.clone()),
            None => crate::scheme::schema(&self.group, &self.version, &self.kind).cloned(),
        }
    }

    /// Whether objects that were read from storage can be served as they are.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.strategy.conversion.is_none()
    }

    /// The group-qualified name used in messages: `pods`, `deployments.apps`.
    #[must_use]
    pub fn qualified(&self) -> String {
        match self.group.as_str() {
            "" => self.plural.clone(),
            group => format!("{}.{group}", self.plural),
        }
    }

    /// `v1`, `apps/v1`.
    #[must_use]
    pub fn api_version(&self) -> String {
        match self.group.as_str() {
            "" => self.version.clone(),
            group => format!("{group}/{}", self.version),
        }
    }

    /// Looks up a subresource by name.
    #[must_use]
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|subresource| subresource.name == name)
    }

    /// Whether it has a `status` subresource.
    #[must_use]
    pub fn has_status(&self) -> bool {
        self.subresource("status").is_some()
    }

    /// Whether this version is the storage version.
    #[must_use]
    pub fn is_storage_version(&self) -> bool {
        self.storage.as_ref().is_some_and(|storage| storage.api_version == self.api_version())
    }

    /// The key of an object, relative to the storage prefix.
    #[must_use]
    pub fn key(&self, namespace: &str, name: &str) -> String {
        match self.namespaced {
            true => format!("{namespace}/{name}"),
            false => name.to_owned(),
        }
    }
}

impl AsGroupResource for Resource {
    fn group_resource(&self) -> GroupResource<'_> {
        GroupResource { group: &self.group, resource: &self.plural, kind: &self.kind }
    }
}

// Former names.
impl Resource {
    #[doc(hidden)]
    pub fn complete(&self, object: &mut Value) {
        self.set_defaults(object);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn check(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        self.validate(object, old)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn check_below(&self, kind: SubresourceKind, object: &Value, old: &Value) -> Vec<Cause> {
        self.validate_subresource(kind, object, old)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_as_kept(&self) -> bool {
        self.is_storage_version()
    }
}
