//! Decodes the datastore's history for watchers that have fallen behind their cache. A few large writes put all
//! watchers of a resource behind at once, so they share that work, and it leaves the async workers.
//!
//! Upstream ends such watches, and their clients list again.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use skiff_store_api::pb::mvccpb::Event;
use tokio::sync::Mutex;

use super::Change;
use super::cacher::LARGE_BYTES;
use crate::error::{Error, Result};
use crate::resource::Resource;

/// The large changes that are remembered. Watchers take turns, and so stay close to each other.
const RECENT: usize = 4;

/// The latest large changes that were decoded, with their keys. It exists while a watcher is behind.
#[derive(Default)]
pub(super) struct Replay(Arc<Mutex<VecDeque<Decoded>>>);

type Decoded = (Bytes, Arc<Change>);

impl Replay {
    /// Run it as a task: a caller that stops polling would keep its turn.
    pub(super) async fn decode(
        self: Arc<Self>,
        resource: Arc<Resource>,
        events: Vec<Event>,
    ) -> Result<Vec<Arc<Change>>> {
        let mut changes = Vec::with_capacity(events.len());
        for event in events {
            let is_large = event.kv.iter().chain(&event.prev_kv).any(|kv| kv.value.len() > LARGE_BYTES);
            changes.push(match is_large {
                true => self.decode_large(resource.clone(), event).await?,
                false => Arc::new(Change::read(&resource, &event, None).0),
            });
        }
        changes.retain(|change| !change.is_empty());
        Ok(changes)
    }

    async fn decode_large(&self, resource: Arc<Resource>, event: Event) -> Result<Arc<Change>> {
        let (key, revision) =
            event.kv.as_ref().map(|kv| (kv.key.clone(), kv.mod_revision)).unwrap_or_default();
        let mut recent = self.0.clone().lock_owned().await;
        if let Some(change) = find(&recent, &key, revision) {
            return Ok(change.clone());
        }
        let decode = move || {
            let before =
                event.prev_kv.as_ref().and_then(|kv| find(&recent, &key, kv.mod_revision)?.after.clone());
            let change = Arc::new(Change::read(&resource, &event, before).0);
            recent.truncate(RECENT - 1);
            recent.push_front((key, change.clone()));
            change
        };
        tokio::task::spawn_blocking(decode).await.map_err(Error::internal)
    }
}

fn find<'a>(recent: &'a VecDeque<Decoded>, key: &Bytes, revision: i64) -> Option<&'a Arc<Change>> {
    recent
        .iter()
        .find(|(known, change)| known == key && change.revision == revision)
        .map(|(_, change)| change)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use serde_json::json;
    use skiff_store_api::pb::mvccpb::KeyValue;

    use super::*;
    use crate::cache::watch_cache::State;
    use crate::request::Target;
    use crate::resource::Registry;

    fn config_maps() -> Arc<Resource> {
        Target::builtin(&Registry::builtin(), "", "configmaps", "a", "m").unwrap().resource
    }

    fn update(name: &str, revision: i64, bytes: usize) -> Event {
        let data = json!({"k": "x".repeat(bytes)});
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
        let kv =
            KeyValue { key: name.to_owned().into(), value: map.to_string().into(), ..KeyValue::default() };
        let at = |mod_revision| Some(KeyValue { mod_revision, ..kv.clone() });
        Event { kv: at(revision), prev_kv: at(revision - 1), ..Event::default() }
    }

    #[tokio::test]
    async fn watchers_that_are_behind_decode_a_large_object_once() {
        let events =
            [("a", 2), ("b", 2), ("a", 3)].map(|(name, revision)| update(name, revision, LARGE_BYTES));
        let replay = Arc::new(Replay::default());
        let decode = || replay.clone().decode(config_maps(), events.to_vec());
        let (one, other) = tokio::try_join!(decode(), decode()).unwrap();
        assert!((0..3).all(|index| Arc::ptr_eq(&one[index], &other[index])));
        assert!(!Arc::ptr_eq(&one[0], &one[1]));
        assert!(Arc::ptr_eq(one[0].after.as_ref().unwrap(), one[2].before.as_ref().unwrap()));
    }

    #[test]
    fn two_changes_of_any_size_put_no_watcher_behind() {
        let (mut state, large) =
            (State::default(), Change::read(&config_maps(), &update("a", 2, 5 << 20), None).0);
        for (revision, oldest) in [(1, 0), (2, 0), (3, 1)] {
            state.advance(
                vec![("a".to_owned(), Change { revision, ..large.clone() })],
                revision,
                Instant::now(),
            );
            assert_eq!(state.oldest, oldest);
        }
    }
}
