//! A watch event, with the previous and the new object.
//!
//! Upstream: `watchCacheEvent`.

use std::sync::Arc;

use skiff_store_api::pb::mvccpb::Event;
use skiff_store_api::pb::mvccpb::event::EventType;

use crate::error::Error;
use crate::resource::Resource;
use crate::storage::Stored;

/// A watch event.
#[derive(Debug, Clone)]
pub struct Change {
    /// The revision of the write.
    pub revision: i64,
    /// The previous object; `None` for a creation.
    pub before: Option<Arc<Stored>>,
    /// The new object; `None` for a deletion.
    pub after: Option<Arc<Stored>>,
}

impl Change {
    /// Decodes a storage event. The previous object is `before`, or else the event's `prev_kv`. An unreadable
    /// object counts as absent; the returned error concerns the new one.
    pub(super) fn read(
        resource: &Resource,
        event: &Event,
        before: Option<Arc<Stored>>,
    ) -> (Change, Option<Error>) {
        let before = before.or_else(|| Stored::read(resource, event.prev_kv.as_ref()?).ok().map(Arc::new));
        let read = |kv| Stored::read_after(resource, kv, before.as_deref()).map(Arc::new);
        let (after, error) = match event.kv.as_ref().filter(|_| event.r#type() == EventType::Put).map(read) {
            Some(Ok(after)) => (Some(after), None),
            Some(Err(error)) => (None, Some(error)),
            None => (None, None),
        };
        (Change { revision: event.kv.as_ref().map_or(0, |kv| kv.mod_revision), before, after }, error)
    }

    /// Whether there is an object on neither side.
    pub(super) fn is_empty(&self) -> bool {
        self.before.is_none() && self.after.is_none()
    }

    /// Approximate memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let one = |object: &Option<Arc<Stored>>| object.as_ref().map_or(0, |object| object.bytes());
        one(&self.before) + one(&self.after) + size_of::<Change>()
    }
}
