//! The last step of a creation or update: one serialization for storage, the watch cache and the response.
//!
//! Upstream: `Create` and `GuaranteedUpdate` in `k8s.io/apiserver/pkg/storage/etcd3`.

use std::borrow::Cow;

use serde_json::Value;
use skiff_store_api::pb::mvccpb::KeyValue;

use super::event_ttl::is_lease_gone;
use super::{Engine, Target, storage_prefix, subresource};
use crate::error::Result;
use crate::object;
use crate::storage::{Outcome, Serialized};

/// What the caller of a write reads of its result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseForm {
    Object,
    /// Only its JSON and its revision. The tree is then freed before the transaction, while it is in the CPU's cache.
    Json,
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
    /// Stores the result of [`stored`](super::stored) in place of `current`. For `is_canonical` see
    /// [`Resource::is_canonical`](crate::resource::Resource::is_canonical).
    pub(super) async fn persist(
        &self,
        target: &Target,
        stored: Value,
        current: Option<&KeyValue>,
        is_canonical: bool,
        form: ResponseForm,
    ) -> Result<Attempt> {
        let resource = &target.resource;
        let lease = self.lease(resource).await?;
        let (text, is_response) = match self.caches.to_storage_version(resource, &stored).await? {
            Cow::Borrowed(same) => (Serialized::new(same)?, resource.is_plain() && !target.is_scale()),
            Cow::Owned(converted) => (Serialized::new(&converted)?, false),
        };
        let (at, replaced_bytes) = current.map_or((0, 0), |kv| (kv.mod_revision, kv.value.len()));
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
        let revision = match outcome? {
            Outcome::Done(revision) => revision,
            Outcome::Changed(now) => return Ok(Attempt::Conflict(now)),
        };
        if let Some(registration) = registration {
            registration.keep();
        }
        let text = is_response.then_some((text, revision));
        let object = match stored {
            Some(stored) => Persisted::new(target, stored, Some(revision))?.object,
            None => Value::Null,
        };
        Ok(Attempt::Done(Persisted { object, text }))
    }
}
