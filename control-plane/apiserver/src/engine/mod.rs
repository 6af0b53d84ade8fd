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
//! Not here: who asks and whether he may ([`crate::auth`]), and how an answer is written
//! ([`crate::http`]).

mod change;
mod collection;
mod create;
mod delete;
mod form;
mod leases;
mod metadata;
mod part;
mod read;
mod services;
mod unreadable;
mod update;

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use skiff_apimachinery::limits;
use skiff_schema::decode::Document;
use skiff_schema::{FieldValidation, Schema, Schemas};

pub use change::Change;
pub use delete::{DeleteOptions, Deleted, FOREGROUND, ORPHAN, Propagation};
pub use form::{served, stored};
pub(crate) use metadata::uid;
pub use part::Target;
pub(crate) use part::check_kind;
pub(crate) use read::parse_version;
pub use read::{ListQuery, Listed, Version};
pub(crate) use services::Services;
pub use services::{Network, Ranges};
pub(crate) use update::check_namespace;

use crate::admission::Chain;
use crate::auth::User;
use crate::cache::Caches;
use crate::error::{Error, Result};
use crate::resource::Resource;
use crate::storage::Storage;
use leases::Leases;

/// How often a write is tried again because somebody else was faster.
const MAX_TRIES: usize = 32;

/// Works on objects.
pub struct Engine {
    pub(crate) storage: Storage,
    pub(crate) caches: Caches,
    admission: Chain,
    leases: Leases,
    services: Option<Services>,
}

/// Who writes, and how he wants it.
#[derive(Debug)]
pub struct Writer {
    /// Who asks.
    pub user: User,
    /// Under which name his fields are managed.
    pub manager: String,
    /// Everything is checked, and nothing written.
    pub dry_run: bool,
    /// What is done about unknown fields.
    pub validation: FieldValidation,
    /// What the client is to be told beside the answer.
    pub warnings: Mutex<Vec<String>>,
}

impl Writer {
    /// The server itself.
    #[must_use]
    pub fn server() -> Writer {
        Writer {
            user: User::server(),
            manager: "skiff".to_owned(),
            dry_run: false,
            validation: FieldValidation::Strict,
            warnings: Mutex::default(),
        }
    }

    /// The same, who only wants to see what would come of it.
    #[must_use]
    pub fn dry(&self) -> Writer {
        Writer {
            user: self.user.clone(),
            manager: self.manager.clone(),
            dry_run: true,
            validation: self.validation,
            warnings: Mutex::default(),
        }
    }

    /// Adds a warning; so many are enough.
    pub fn warn(&self, warning: impl Into<String>) {
        const MAX_WARNINGS: usize = 50;
        let mut warnings = self.warnings.lock();
        if warnings.len() < MAX_WARNINGS {
            warnings.push(limits::truncated(warning.into(), limits::CAUSE_BYTES));
        }
    }
}

impl Engine {
    /// Over a store, with what every write has to pass.
    pub(crate) fn new(
        storage: Storage,
        caches: Caches,
        admission: Chain,
        services: Option<Services>,
    ) -> Engine {
        Engine { storage, caches, admission, leases: Leases::default(), services }
    }

    /// How long what is kept of a resource lives: events end by themselves.
    async fn lease(&self, resource: &Resource) -> Result<i64> {
        match resource.builtin() {
            "Event" => self.leases.current(&self.storage).await,
            _ => Ok(0),
        }
    }
}

/// The schema of a kind.
///
/// # Errors
/// 500: there is none.
pub(crate) fn schema(group: &str, version: &str, kind: &str) -> Result<&'static Arc<Schema>> {
    let schema = Schemas::builtin().get(group, version, kind);
    schema.ok_or_else(|| Error::internal(format!("no schema is known for {kind} in {group}/{version}")))
}

/// An object as its schema writes it: what is always there is there, in the usual order, and
/// amounts and times have their usual form. Two that mean the same are equal then.
pub(crate) fn normal(object: Value, schema: &Schema) -> Result<Value> {
    let decoded = Document::of(object).decode(schema, FieldValidation::Ignore);
    decoded.map(|(object, _)| object).map_err(|error| Error::bad_request(error.to_string()))
}

/// Where the objects of a resource are kept.
fn place(resource: &Resource) -> Result<&str> {
    let storage = resource.storage.as_ref().ok_or_else(Error::method_not_allowed)?;
    Ok(&storage.prefix)
}

/// Whether two objects are the same to clients.
fn is_same(one: &Value, other: &Value) -> bool {
    crate::object::essence(one) == crate::object::essence(other)
}
