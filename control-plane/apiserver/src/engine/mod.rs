//! The generic registry: one implementation of the verbs for all resources.
//!
//! * `read`: get and list.
//! * `create`, `update`, `delete`, `delete_collection`: writes, conditional on the revision that was read.
//! * `persist`: the serialization and the transaction of a write.
//! * `change`: replacement, patches and server-side apply.
//! * `subresource`: the fields that each subresource reads and writes.
//! * `metadata`: the system fields of ObjectMeta.
//! * `storage_version`: conversion between served and storage versions.
//! * `struct_size`: the limit on lists of large structs.
//! * `unreadable`: stored objects that cannot be decoded.
//! * `event_ttl`: the expiry of Events.
//! * `service_allocator`: the ClusterIP allocator and the NodePort allocator.
//! * `listers`: the engine as admission plugins and authenticators see it.
//!
//! A write passes mutating admission, then validation, then validating admission. Authorization is in `auth`, and
//! encoding in `http`.
//!
//! Upstream: `k8s.io/apiserver/pkg/registry/generic/registry`.

mod change;
mod create;
mod delete;
mod delete_collection;
mod event_ttl;
mod listers;
mod metadata;
mod persist;
mod read;
mod service_allocator;
mod storage_version;
mod struct_size;
mod subresource;
mod unreadable;
mod update;

use serde_json::Value;
use skiff_apimachinery::value::{equal, get};
use skiff_schema::protobuf;
use skiff_strategy::Decoded;

pub use change::Change;
pub use delete::{DeleteOptions, Deleted, FOREGROUND, ORPHAN, Propagation};
pub(crate) use persist::{Persisted, ResponseForm};
pub(crate) use read::parse_version;
pub use read::{ListQuery, Listed, ResourceVersionMatch};
pub(crate) use service_allocator::ServiceAllocator;
pub use service_allocator::{Network, Ranges};
pub use storage_version::{served, stored};
pub(crate) use subresource::check_kind;
pub(crate) use update::check_namespace;

use crate::admission::Chain;
use crate::cache::Caches;
use crate::error::{Error, Result};
pub use crate::request::{RequestContext, Target};
use crate::resource::{Resource, SubresourceKind};
use crate::scheme::normalize_in_place;
use crate::storage::Storage;
use event_ttl::EventLeases;

#[doc(hidden)]
pub use self::{RequestContext as Writer, ResourceVersionMatch as Version};

/// Attempts of a write that keeps conflicting.
const MAX_CONFLICT_RETRIES: usize = 32;

/// Implements the verbs of every stored resource. Upstream: `registry.Store`.
pub struct Engine {
    pub(crate) storage: Storage,
    pub(crate) caches: Caches,
    admission: Chain,
    leases: EventLeases,
    services: Option<ServiceAllocator>,
}

impl Engine {
    /// An engine over `storage` whose writes pass `admission`.
    pub(crate) fn new(
        storage: Storage,
        caches: Caches,
        admission: Chain,
        services: Option<ServiceAllocator>,
    ) -> Engine {
        Engine { storage, caches, admission, leases: EventLeases::default(), services }
    }

    /// The lease for a new value: events have a TTL, other objects get 0.
    async fn lease(&self, resource: &Resource) -> Result<i64> {
        match resource.builtin() {
            "Event" => self.leases.current(&self.storage).await,
            _ => Ok(0),
        }
    }
}

/// The storage prefix of a resource; 405 if it is not persisted.
fn storage_prefix(resource: &Resource) -> Result<&str> {
    let storage = resource.storage.as_ref().ok_or_else(Error::method_not_allowed)?;
    Ok(&storage.prefix)
}

/// Sets the fields that the server owns, and puts the object in the form that is compared and stored. Returns the
/// structs for [`validate`]: until then, only the allocator of Services may change the object.
fn prepare(ctx: &RequestContext, target: &Target, new: &mut Value, old: Option<&Value>) -> Result<Decoded> {
    let (resource, subresource) = (&target.resource, target.part.as_ref().map(|part| part.part));
    let schema = resource.schema()?;
    let (has_changed, mut decoded) =
        resource.prepare_write(new, old, subresource, &|warning| ctx.warn(warning));
    let mut is_outdated = has_changed && normalize_in_place(new, &schema)?;
    if resource.custom.is_none() {
        is_outdated |= protobuf::canonicalize(new, &schema);
    }
    // Neither scheduling nor the pruning in a status update is a change that `observedGeneration` follows.
    if let Some(old) = old
        && resource.strategy.counted
        && !matches!(subresource, Some(SubresourceKind::Binding | SubresourceKind::Status))
    {
        is_outdated |= metadata::update_generation(new, old)?;
    }
    if is_outdated || resource.builtin() == "Service" {
        decoded.invalidate();
    }
    Ok(decoded)
}

/// Validates a write and records its warnings; 422 if it is invalid.
fn validate(
    ctx: &RequestContext,
    target: &Target,
    new: &Value,
    old: Option<&Value>,
    decoded: Decoded,
) -> Result<()> {
    let subresource = target.part.as_ref().map(|part| part.part);
    let validated = target.resource.validate_write(new, old, subresource, decoded);
    if !validated.causes.is_empty() {
        return Err(match target.resource.builtin() {
            // Events of both groups are validated as the core kind.
            "Event" => Error::invalid_kind("", "Event", &target.name, &validated.causes),
            _ => Error::invalid(&target.resource, &target.name, &validated.causes),
        });
    }
    validated.warnings.into_iter().for_each(|warning| ctx.warn(warning));
    Ok(())
}

/// Whether two objects are semantically equal.
fn is_same(one: &Value, other: &Value) -> bool {
    // Most writes change the status or the metadata, which are smaller than the spec.
    is_equal_except(&one["metadata"], &other["metadata"], &["resourceVersion", "managedFields"])
        && equal(&one["status"], &other["status"])
        && is_equal_except(one, other, &["metadata"])
        && has_same_managers(one, other)
}

/// Whether managedFields are equal but for their times, and the order that follows from those.
fn has_same_managers(one: &Value, other: &Value) -> bool {
    fn sorted(entries: &[Value]) -> Vec<&Value> {
        let identity = ["manager", "operation", "apiVersion", "subresource"];
        let mut entries: Vec<&Value> = entries.iter().collect();
        entries.sort_by(|a, b| identity.map(|key| a[key].as_str()).cmp(&identity.map(|key| b[key].as_str())));
        entries
    }
    match (one["metadata"].get("managedFields"), other["metadata"].get("managedFields")) {
        (Some(Value::Array(one)), Some(Value::Array(other))) if one.len() == other.len() => sorted(one)
            .into_iter()
            .zip(sorted(other))
            .all(|(one, other)| is_equal_except(one, other, &["time"])),
        (one, other) => one == other,
    }
}

/// Whether two JSON objects are equal in all other fields.
fn is_equal_except(one: &Value, other: &Value, ignored: &[&str]) -> bool {
    let (Some(one), Some(other)) = (one.as_object(), other.as_object()) else { return one == other };
    let counts = |name: &&String| !ignored.contains(&name.as_str());
    one.keys().filter(counts).count() == other.keys().filter(counts).count()
        && one
            .iter()
            .filter(|(name, _)| counts(name))
            .all(|(name, value)| get(other, name).is_some_and(|other| equal(value, other)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::is_same;
    use crate::object::essence;

    #[test]
    fn objects_are_the_same_if_their_essence_is() {
        let objects = [
            json!({"metadata": {}}),
            json!({"metadata": {"resourceVersion": "1"}}),
            json!({"metadata": {}, "status": null}),
            json!({"metadata": {}, "spec": {}}),
            json!({"metadata": {"managedFields": [{"manager": "a"}]}}),
            json!({"metadata": {"managedFields": [{"manager": "a", "fieldsV1": {}}]}}),
            json!({"metadata": {"managedFields": [{"manager": "a", "time": "1"}, {"manager": "b"}]}}),
            json!({"metadata": {"managedFields": [{"manager": "b"}, {"manager": "a", "time": "2"}]}}),
        ];
        for one in &objects {
            for other in &objects {
                assert_eq!(is_same(one, other), essence(one) == essence(other), "{one} {other}");
            }
        }
    }
}
