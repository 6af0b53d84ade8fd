//! The newest watch events in protobuf, which all watchers share. They are not kept on the objects, which would then
//! take twice the memory for as long as they exist.
//!
//! Upstream: `cachingObject` in `k8s.io/apiserver/pkg/storage/cacher`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Cache;
use crate::error::Result;
use crate::storage::Stored;

/// Limits for one resource.
const MAX_BYTES: usize = 512 << 10;
const MAX_EVENTS: usize = 256;

/// Frames by revision, event type and object key.
#[derive(Default)]
pub(super) struct ProtobufEvents {
    frames: BTreeMap<(i64, &'static str, String), Bytes>,
    bytes: usize,
}

impl Cache {
    /// The frame of an event with the whole object; `encode` makes it unless another watcher has.
    pub(crate) fn protobuf_event(
        &self,
        revision: i64,
        kind: &'static str,
        object: &Stored,
        encode: impl FnOnce() -> Result<Vec<u8>>,
    ) -> Result<Bytes> {
        let key = (revision, kind, [object.namespace(), object.name()].join("/"));
        if let Some(frame) = self.protobuf_events.lock().frames.get(&key) {
            return Ok(frame.clone());
        }
        let frame = Bytes::from(encode()?.into_boxed_slice());
        let mut events = self.protobuf_events.lock();
        let replaced = events.frames.insert(key, frame.clone()).map_or(0, |old| old.len());
        events.bytes = events.bytes + frame.len() - replaced;
        while (events.bytes > MAX_BYTES || events.frames.len() > MAX_EVENTS)
            && let Some((_, oldest)) = events.frames.pop_first()
        {
            events.bytes -= oldest.len();
        }
        Ok(frame)
    }
}
