//! Admission attributes: the write that plugins see, and common queries on it.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/attributes.go`.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{MutableAttributes, Operation};
use crate::auth::AuthorizerAttributes;
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::request::{RequestContext, Target};
use crate::resource::{Registry, Resource, SubresourceKind};
use crate::storage::Stored;

/// The lists of a pod's spec that hold containers.
pub(super) const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];
/// Maximum problems listed in a denial.
const MAX_PROBLEMS: usize = 100;

/// A validated write, in the validating phase. Upstream: `admission.Attributes`.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Attributes<'a> {
    /// The request's user and options.
    pub writer: &'a RequestContext,
    /// The object or subresource.
    pub target: &'a Target,
    /// The operation.
    pub operation: Operation,
    /// The new object; `None` for a deletion. For `scale`, `binding`, `eviction` and `token` it is
    /// of the subresource's kind.
    pub object: Option<&'a Value>,
    /// The old object; `None` for a creation.
    pub old: Option<&'a Value>,
}

impl<'a> Attributes<'a> {
    pub(super) fn part(&self) -> Option<SubresourceKind> {
        part(self.target)
    }

    /// The object, if one of this built-in kind is created or updated, other than by a subresource.
    pub(super) fn written(&self, kind: &str) -> Option<&'a Value> {
        self.object.filter(|_| is_whole(self.target, kind))
    }

    /// The same if it is created.
    pub(super) fn created(&self, kind: &str) -> Option<&'a Value> {
        self.written(kind).filter(|_| self.operation == Operation::Create)
    }

    /// The authorizer attributes for another verb by the same user on the same object.
    pub(super) fn authorizer_attributes(&self, verb: &'a str) -> AuthorizerAttributes<'a> {
        AuthorizerAttributes {
            group: &self.target.resource.group,
            resource: &self.target.resource.plural,
            subresource: self.target.part.as_ref().map_or("", |part| part.name),
            namespace: &self.target.namespace,
            name: &self.target.name,
            ..AuthorizerAttributes::of(&self.writer.user, verb)
        }
    }
}

impl<'a> MutableAttributes<'a> {
    /// A read-only view of the write.
    pub(crate) fn attributes(&self) -> Attributes<'_> {
        let MutableAttributes { writer, target, operation, old, .. } = *self;
        Attributes { writer, target, operation, object: self.object.as_deref(), old }
    }

    /// The same write, for the next plugin.
    pub(super) fn reborrow(&mut self) -> MutableAttributes<'_> {
        MutableAttributes { object: self.object.as_deref_mut(), ..*self }
    }

    /// As [`Attributes::written`].
    pub(super) fn written(self, kind: &str) -> Option<&'a mut Value> {
        let matches = is_whole(self.target, kind);
        self.object.filter(|_| matches)
    }

    /// As [`Attributes::created`].
    pub(super) fn created(self, kind: &str) -> Option<&'a mut Value> {
        let matches = self.operation == Operation::Create;
        self.written(kind).filter(|_| matches)
    }
}

fn is_whole(target: &Target, kind: &str) -> bool {
    target.part.is_none() && target.resource.builtin() == kind
}

pub(super) fn part(target: &Target) -> Option<SubresourceKind> {
    target.part.as_ref().map(|subresource| subresource.part)
}

/// The 403 of a plugin.
pub(super) fn forbidden(target: &Target, why: impl Display) -> Error {
    Error::forbidden(&target.resource, &target.name, why)
}

/// Several problems in one message, as upstream's `errors.Aggregate` writes them.
pub(super) fn aggregate(problems: impl IntoIterator<Item = String>) -> Option<String> {
    let mut seen = HashSet::new();
    let distinct = problems.into_iter().filter(|problem| seen.insert(problem.clone()));
    match distinct.take(MAX_PROBLEMS).collect::<Vec<_>>().as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        many => Some(format!("[{}]", many.join(", "))),
    }
}

/// The items of a list that may be absent.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The mutable version; unlike indexing, it adds no field.
pub(super) fn items_mut<'a>(
    owner: &'a mut Value,
    list: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    owner.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Appends to a list that may be absent.
pub(super) fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = Value::Array(vec![item]),
    }
}

/// Decodes the fields of a stored object that a plugin reads; the rest of its text is skipped.
pub(super) fn project<T: DeserializeOwned>(stored: &Stored) -> Result<T> {
    serde_json::from_slice(stored.json()).map_err(Error::internal)
}

/// Reads the cluster-scoped objects of a built-in resource by name.
pub(super) struct Getter(pub(super) Arc<Resource>);

impl Getter {
    pub(super) fn new(registry: &Registry, group: &str, plural: &str) -> Result<Getter> {
        registry.get(group, "v1", plural).cloned().map(Getter).ok_or_else(Error::unknown_resource)
    }

    /// 404 if it does not exist.
    pub(super) async fn get(&self, listers: &dyn Listers, name: &str) -> Result<Arc<Stored>> {
        let target = Target::new(&self.0, "", name);
        match listers.get_shared(&target, true).await {
            // This server may lag behind the one that created it.
            Err(error) if error.is_not_found() => listers.get_shared(&target, false).await,
            found => found,
        }
    }

    pub(super) async fn find(&self, listers: &dyn Listers, name: &str) -> Result<Option<Arc<Stored>>> {
        match self.get(listers, name).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }
}
