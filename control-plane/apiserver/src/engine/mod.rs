//! What is done with objects, the same way for all resources.
//!
//! * `read`: get and list.
//! * `create`, `update`, `delete`, `collection`: writes. Each reads the object, decides on the
//!   new one, and writes it only if the object is still the one that was read.
//! * `change`: what an update makes of an object: a replacement, a patch, an application.
//! * `part`: what of an object a subresource shows and writes.
//! * `metadata`: what the server alone sets.
//! * `form`: between the version that a client uses and the one that is kept.
//! * `unreadable`: stored objects that cannot be read.
//! * `leases`: how events end by themselves.
//! * `services`: addresses and ports of services.
//!
//! Not here: who asks and whether he may (`auth`), and how an answer is written
//! (`http`).

mod change;
mod create;
mod delete;
mod delete_collection;
mod event_ttl;
mod listers;
mod metadata;
mod read;
mod service_allocator;
mod storage_version;
mod subresource;
mod unreadable;
mod update;

use serde_json::Value;

pub use change::Change;
pub use delete::{DeleteOptions, Deleted, FOREGROUND, ORPHAN, Propagation};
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
use crate::resource::Resource;
use crate::storage::Storage;
use event_ttl::EventLeases;

#[doc(hidden)]
pub use self::{RequestContext as Writer, ResourceVersionMatch as Version};

/// How often a write is tried again because somebody else was faster.
const MAX_CONFLICT_RETRIES: usize = 32;

/// Works on objects.
pub struct Engine {
    pub(crate) storage: Storage,
    pub(crate) caches: Caches,
    admission: Chain,
    leases: EventLeases,
    services: Option<ServiceAllocator>,
}

impl Engine {
    /// Over a store, with what every write has to pass.
    pub(crate) fn new(
        storage: Storage,
        caches: Caches,
        admission: Chain,
        services: Option<ServiceAllocator>,
    ) -> Engine {
        Engine { storage, caches, admission, leases: EventLeases::default(), services }
    }

    /// How long what is kept of a resource lives: events end by themselves.
    async fn lease(&self, resource: &Resource) -> Result<i64> {
        match resource.builtin() {
            "Event" => self.leases.current(&self.storage).await,
            _ => Ok(0),
        }
    }
}

/// Where the objects of a resource are kept.
fn storage_prefix(resource: &Resource) -> Result<&str> {
    let storage = resource.storage.as_ref().ok_or_else(Error::method_not_allowed)?;
    Ok(&storage.prefix)
}

/// Whether two objects are the same to clients.
fn is_same(one: &Value, other: &Value) -> bool {
    crate::object::essence(one) == crate::object::essence(other)
}
