//! The last step of a creation or update: one serialization for storage, the watch cache and the response.
//!
//! Upstream: `Create` and `GuaranteedUpdate` in `k8s.io/apiserver/pkg/storage/etcd3`.

use serde_json::Value;
use skiff_store_api::pb::mvccpb::KeyValue;

use super::event_ttl::is_lease_gone;
use super::{Engine, Target, storage_prefix, subresource};
use crate::error::{Error, Result};
use crate::object;
use crate::storage::{Outcome, Serialized};

/// What the caller of a write reads of its result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseForm {
    Object,
    /// Only its JSON and its revision. The tree is then freed before the transaction, while it is in the CPU's cache.
    Json,
}

/// How an object is stored.
#[derive(Clone, Copy)]
pub(super) struct PersistOptions {
    /// See [`Resource::is_canonical`](crate::resource::Resource::is_canonical).
    pub(super) is_canonical: bool,
    /// It comes from an apply, which would be void without its managedFields.
    pub(super) is_applied: bool,
    pub(super) form: ResponseForm,
}

/// The response to a write.
pub(crate) struct Persisted {
    /// May be null for [`ResponseForm::Json`].
    pub(crate) object: Value,
    /// The stored text and its revision, if they are that object.
    text: Option<(Serialized, i64)>,
}

impl Persisted {
    /// For an object in the storage version.
    pub(super) fn new(target: &Target, stored: Value, revision: Option<i64>) -> Result<Persisted> {
        Ok(target.view_owned(subresource::to_response(&target.resource, stored, revision)?).into())
    }

    /// Its resourceVersion; 0 if it has none.
    pub(crate) fn revision(&self) -> i64 {
        match &self.text {
            Some((_, revision)) => *revision,
            None => object::text(&self.object, "metadata.resourceVersion").parse().unwrap_or(0),
        }
    }

    pub(crate) fn to_json(&self) -> Result<Vec<u8>> {
        match &self.text {
            Some((text, revision)) => Ok(text.at(*revision)),
            None => object::to_json(&self.object),
        }
    }
}

impl From<Value> for Persisted {
    fn from(object: Value) -> Persisted {
        Persisted { object, text: None }
    }
}

/// The result of one attempt to write.
pub(super) enum Attempt {
    Done(Persisted),
    /// With the current key-value.
    Conflict(Option<KeyValue>),
}

impl Engine {
    /// The response that [`Engine::persist`] would give.
    pub(super) async fn dry_run(
        &self,
        target: &Target,
        stored: Value,
        revision: Option<i64>,
    ) -> Result<Persisted> {
        let stored = self.convert_and_prune(target, stored).await?;
        self.respond(target, stored, revision).await
    }

    /// Converts an object to the storage version, and prunes it by that. One that is stored with other fields already,
    /// as by an earlier release, keeps them.
    async fn convert_and_prune(&self, target: &Target, object: Value) -> Result<Value> {
        let resource = &target.resource;
        let mut converted = self.caches.to_storage_version(resource, object).await?;
        if let Some(custom) = &resource.custom
            && !resource.is_storage_version()
            && custom.has_unknown_fields(&converted)
        {
            let current = Box::pin(self.storage.get(storage_prefix(resource)?, &target.key(), true)).await?;
            let current = current.and_then(|kv| serde_json::from_slice(&kv.value).ok());
            if !current.is_some_and(|current| custom.has_unknown_fields(&current)) {
                custom.prune_converted(&mut converted);
            }
        }
        Ok(converted)
    }

    async fn respond(&self, target: &Target, stored: Value, revision: Option<i64>) -> Result<Persisted> {
        Persisted::new(target, self.caches.read_back(&target.resource, stored).await?, revision)
    }

    /// Whether storage has this very text at a revision, under the current encryption key.
    async fn is_stored(&self, target: &Target, text: &Serialized, revision: i64) -> Result<bool> {
        let (prefix, key) = (storage_prefix(&target.resource)?, target.key());
        let found = self.storage.get(prefix, &key, true).await?;
        Ok(found.is_some_and(|kv| kv.mod_revision == revision && kv.value == *text.json())
            && !self.storage.is_stale(prefix, &key).await?)
    }

    /// Stores the result of [`stored`](super::stored) in place of `current`. An object that is too large for the
    /// datastore loses its managedFields, unless it is applied.
    pub(super) async fn persist(
        &self,
        target: &Target,
        stored: Value,
        current: Option<&KeyValue>,
        options: PersistOptions,
    ) -> Result<Attempt> {
        let PersistOptions { is_canonical, is_applied, form } = options;
        let resource = &target.resource;
        let lease = self.lease(resource).await?;
        let is_converted = resource.custom.is_some() && !resource.is_storage_version();
        let has_defaults = resource.custom.as_ref().is_some_and(|custom| custom.has_defaults);
        let is_response = resource.is_plain() && !is_converted && !has_defaults && !target.is_scale();
        let stored = self.convert_and_prune(target, stored).await?;
        let text = Serialized::new(&stored)?;
        let (at, replaced_bytes) = current.map_or((0, 0), |kv| (kv.mod_revision, kv.value.len()));
        // The storage version may lack all that an update has changed.
        if is_converted && current.is_some() && self.is_stored(target, &text, at).await? {
            return self.respond(target, stored, Some(at)).await.map(Attempt::Done);
        }
        self.caches.check_capacity(&target.namespace, text.json().len().saturating_sub(replaced_bytes))?;
        let registration = if is_canonical { self.caches.register(resource, &stored, &text) } else { None };
        let stored = (form == ResponseForm::Object || !is_response).then_some(stored);
        let (prefix, key) = (storage_prefix(resource)?, target.key());
        let mut outcome = self.storage.put(prefix, &key, at, text.json().to_vec(), lease).await;
        if outcome.as_ref().is_err_and(is_lease_gone) {
            self.leases.forget(lease).await;
            let lease = self.lease(resource).await?;
            outcome = self.storage.put(prefix, &key, at, text.json().to_vec(), lease).await;
        }
        if !is_applied
            && let Err(error) = &outcome
            && error.code() == 413
        {
            drop(registration);
            let mut stored =
                stored.map_or_else(|| serde_json::from_slice(text.json()), Ok).map_err(Error::internal)?;
            return match object::metadata(&mut stored)?.shift_remove("managedFields") {
                Some(_) => Box::pin(self.persist(target, stored, current, options)).await,
                None => Err(error.clone()),
            };
        }
        let revision = match outcome? {
            Outcome::Done(revision) => revision,
            Outcome::Changed(now) => return Ok(Attempt::Conflict(now)),
        };
        if let Some(registration) = registration {
            registration.keep();
        }
        let text = is_response.then_some((text, revision));
        let object = match stored {
            Some(stored) => self.respond(target, stored, Some(revision)).await?.object,
            None => Value::Null,
        };
        Ok(Attempt::Done(Persisted { object, text }))
    }
}
