//! A change of an object: what it was, what it is.

use std::sync::Arc;

use skiff_store::pb::mvccpb::Event;
use skiff_store::pb::mvccpb::event::EventType;

use crate::error::Error;
use crate::resource::Resource;
use crate::storage::Stored;

/// A change of an object.
#[derive(Debug, Clone)]
pub struct Change {
    /// The revision it happened at.
    pub revision: i64,
    /// The object before; none if it is new.
    pub before: Option<Arc<Stored>>,
    /// The object after; none if it was deleted.
    pub after: Option<Arc<Stored>>,
}

impl Change {
    /// From the store's event. The object before is in `before`, or else in the event. An object that cannot be
    /// read counts as absent; the error is about the new one.
    pub(super) fn read(
        resource: &Resource,
        event: &Event,
        before: Option<Arc<Stored>>,
    ) -> (Change, Option<Error>) {
        let read = |kv| Stored::read(resource, kv).map(Arc::new);
        let before = before.or_else(|| read(event.prev_kv.as_ref()?).ok());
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

    /// Bytes it keeps in memory, about.
    pub(super) fn bytes(&self) -> usize {
        let one = |object: &Option<Arc<Stored>>| object.as_ref().map_or(0, |object| object.bytes());
        one(&self.before) + one(&self.after) + size_of::<Change>()
    }
}
