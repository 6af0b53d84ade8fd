//! Resources as data: what the server serves, and how they differ from each other.
//!
//! * [`Resource`]: one resource of one group and version.
//! * `table`: the built-in ones.
//! * [`Registry`]: finds them by path.
//! * [`Connector`]: the subresources that lead to a node.
//! * `custom`: those that users define.
//! * `columns`: what `kubectl get` prints.
//! * `strategy`: the few things that single resources do in their own way.
//!
//! A resource without rules of its own is one line of the table.

pub mod columns;
mod connect;
mod crd;
mod registry;
pub mod strategy;
mod table;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use serde_json::Value;
use skiff_schema::Schema;
use skiff_status::{AsGroupResource, GroupResource};

pub use columns::{Cell, Column};
pub use connect::Connector;
pub(crate) use crd::{CLEANUP, Conversion, resources as custom_resources};
pub use crd::{Custom, Scale};
pub use registry::Registry;
pub use strategy::{Names, Strategy};

use crate::error::{Cause, Result};

#[doc(hidden)]
pub use self::SubresourceKind as Part;

/// What can be done with a resource, in the order of discovery.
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
    /// Its name in paths.
    pub plural: String,
    /// Its name for one.
    pub singular: String,
    /// Other names that kubectl takes.
    pub short_names: Vec<String>,
    /// Groups of resources that it is in, as `all`.
    pub categories: Vec<String>,
    /// Its objects lie in namespaces.
    pub namespaced: bool,
    /// What can be done with it.
    pub verbs: Vec<&'static str>,
    /// What there is below its objects.
    pub subresources: Vec<Subresource>,
    /// Where its objects are kept; none where there are none to keep.
    pub storage: Option<Storage>,
    /// What else a field selector may name.
    pub fields: Vec<SelectableField>,
    /// What `kubectl get` prints, the name excepted.
    pub columns: &'static [Column],
    /// What it does in its own way.
    pub strategy: Strategy,
    /// What its definition says, where users have defined it.
    pub custom: Option<Arc<Custom>>,
}

/// Where objects are kept. Resources of several versions, or groups, may share a place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storage {
    /// Below `/registry/`, as upstream has it.
    pub prefix: String,
    /// The `apiVersion` that is written.
    pub api_version: String,
}

/// What there is below an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subresource {
    /// Its name in paths.
    pub name: &'static str,
    /// What it does.
    pub part: SubresourceKind,
}

/// What a subresource shows or does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubresourceKind {
    /// The object, of which `status` alone is written.
    Status,
    /// Its number of replicas.
    Scale,
    /// The finalizers of a namespace.
    Finalize,
    /// The conditions by which a certificate is approved.
    Approval,
    /// Containers for a look into a running pod.
    EphemeralContainers,
    /// The resources of running containers.
    Resize,
    /// Gives a pod to a node.
    Binding,
    /// Deletes a pod if that does not break a budget.
    Eviction,
    /// Makes a token for a service account.
    Token,
}

impl SubresourceKind {
    /// What can be done with it, in the order of discovery.
    #[must_use]
    pub fn verbs(self) -> &'static [&'static str] {
        match self {
            SubresourceKind::Binding | SubresourceKind::Eviction | SubresourceKind::Token => &["create"],
            SubresourceKind::Finalize => &["update"],
            _ => &["get", "patch", "update"],
        }
    }

    /// The group, version and kind of what it takes, where that is not the resource's own.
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

/// A field that selectors may name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectableField {
    /// What selectors call it.
    pub name: Cow<'static, str>,
    /// Where it is; of several places, with `|` between them, the first that says something.
    pub path: Cow<'static, str>,
    /// What counts where it is not there.
    pub default: &'static str,
}

impl Resource {
    /// The kind of a built-in resource. Custom ones may be called the same and are something
    /// else.
    #[must_use]
    pub fn builtin(&self) -> &str {
        if self.custom.is_some() { "" } else { &self.kind }
    }

    /// What its objects look like.
    ///
    /// # Errors
    /// 500: there is no schema.
    pub fn schema(&self) -> Result<Arc<Schema>> {
        match &self.custom {
            Some(custom) => Ok(custom.schema.clone()),
            None => crate::scheme::schema(&self.group, &self.version, &self.kind).cloned(),
        }
    }

    /// Fills in what a client left out of an object.
    pub fn set_defaults(&self, object: &mut Value) {
        match &self.custom {
            Some(custom) => custom.schema.fill_defaults(object),
            None => strategy::apply_defaults(&self.kind, object),
        }
    }

    /// Finds what is wrong with an object; the one before is given where there was one.
    #[must_use]
    pub fn validate(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        let defaulted = old.filter(|_| strategy::has_pods(self.builtin())).map(|old| self.defaulted(old));
        let old = defaulted.as_ref().or(old);
        let mut causes = (self.strategy.validate)(object, old);
        if let Some(old) = old.filter(|_| !causes.is_empty()) {
            // What was wrong before may stay: else nobody could take away its finalizers.
            let before = (self.strategy.validate)(old, None);
            let before: HashSet<_> = before.iter().map(|cause| (&cause.field, &cause.message)).collect();
            causes.retain(|cause| !before.contains(&(&cause.field, &cause.message)));
        }
        causes.extend(self.custom.iter().flat_map(|custom| custom.validate(object, old)));
        causes
    }

    /// Finds what must not be written through a subresource.
    #[must_use]
    pub fn validate_subresource(&self, part: SubresourceKind, object: &Value, old: &Value) -> Vec<Cause> {
        match part {
            SubresourceKind::Scale if self.custom.is_none() => strategy::replicas(object),
            SubresourceKind::EphemeralContainers => {
                strategy::validate_ephemeral_containers(object, &self.defaulted(old))
            }
            SubresourceKind::Resize => strategy::validate_resize(object, &self.defaulted(old)),
            _ => Vec::new(),
        }
    }

    /// An object as it would be written now: when it was, less may have been filled in.
    fn defaulted(&self, old: &Value) -> Value {
        let mut defaulted = old.clone();
        self.set_defaults(&mut defaulted);
        let normalize = self.schema().and_then(|schema| crate::scheme::normalize(defaulted.clone(), &schema));
        normalize.unwrap_or(defaulted)
    }

    /// Whether objects are served as they are kept.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        match &self.custom {
            Some(custom) => !custom.has_defaults,
            None => self.strategy.conversion.is_none(),
        }
    }

    /// `pods`, `deployments.apps`: as it is called in messages.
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

    /// Its subresource of a name.
    #[must_use]
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|subresource| subresource.name == name)
    }

    /// Whether it has a status of its own, which clients write apart from the rest.
    #[must_use]
    pub fn has_status(&self) -> bool {
        self.subresource("status").is_some()
    }

    /// Whether its version is the one in which its objects are kept.
    #[must_use]
    pub fn is_storage_version(&self) -> bool {
        self.storage.as_ref().is_some_and(|storage| storage.api_version == self.api_version())
    }

    /// The key of an object, below the prefix of its storage.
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
