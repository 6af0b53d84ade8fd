//! What a watch client sees, however far it lags.

use std::sync::Arc;

use futures::FutureExt;
use serde_json::json;
use skiff_store_api::Store;
use skiff_store_api::StoreExt;
use skiff_store_api::pb::etcdserverpb::CompactionRequest;

use super::*;
use crate::resource::Registry;
use crate::storage::Outcome;
use crate::testing;
use crate::webhook::WebhookClient;

struct Subject {
    store: Arc<dyn Store>,
    storage: Storage,
    caches: Caches,
}

fn subject() -> Subject {
    let store = testing::store();
    let storage = Storage::new(store.clone());
    let webhook_client =
        Arc::new(WebhookClient::new(&Registry::builtin(), Default::default(), Default::default()).unwrap());
    Subject { store, caches: Caches::new(storage.clone(), webhook_client, watch::channel(false).1), storage }
}

impl Subject {
    /// The cache, which starts filling on first use.
    fn cache(&self) -> Arc<Cache> {
        self.caches.of(Registry::builtin().get("", "v1", "configmaps").unwrap()).unwrap()
    }

    async fn put(&self, name: &str, at: i64, size: usize) -> i64 {
        let object = json!({"metadata": {"name": name, "namespace": "a"}, "data": {"k": "x".repeat(size)}});
        match self.storage.put("configmaps", &format!("a/{name}"), at, object.to_string().into(), 0).await {
            Ok(Outcome::Done(revision)) => revision,
            other => panic!("{other:?}"),
        }
    }
}

/// The names and revisions of all changes up to a revision.
async fn changes(watcher: &mut CacheWatcher, upto: i64) -> Vec<(String, i64)> {
    let mut told = Vec::new();
    loop {
        let batch = watcher.next().await.unwrap();
        for change in batch.changes {
            let object = change.after.as_ref().or(change.before.as_ref()).unwrap();
            told.push((object.name().to_owned(), change.revision));
        }
        if batch.revision >= upto {
            return told;
        }
    }
}

#[tokio::test]
async fn a_client_that_lags_behind_loses_nothing() {
    let subject = subject();
    let first = subject.put("a", 0, 1).await;
    let (objects, _) = subject.cache().objects("").await.unwrap();
    assert_eq!(objects.len(), 1);
    let mut slow = subject.cache().watch(first);
    let mut expected = Vec::new();
    // More than the cache retains: each change holds two objects.
    for number in 0..12 {
        let name = format!("big-{number}");
        let revision = subject.put(&name, 0, 1 << 20).await;
        expected.push((name, revision));
    }
    let last = expected.last().unwrap().1;
    let mut wait = subject.cache().watch(last - 1);
    changes(&mut wait, last).await;
    assert!(subject.cache().state.lock().oldest > first, "the cache forgot nothing: the test is too small");
    assert_eq!(changes(&mut slow, last).await, expected);
}

#[tokio::test]
async fn a_cache_without_progress_is_current_only_while_its_resource_is_unchanged() {
    let subject = subject();
    let (cache, revision) = (subject.cache(), subject.put("a", 0, 1).await);
    cache.wait_until_current().await.unwrap();
    assert_eq!(cache.all().len(), 1);
    subject.caches.0.caches.lock()["/v1/configmaps"].1.abort();
    subject.storage.put("secrets", "a/a", 0, "{}".into(), 0).await.unwrap();
    assert!(cache.matches_storage().await.unwrap());
    subject.storage.delete("configmaps", "a/a", revision).await.unwrap();
    assert!(!cache.matches_storage().await.unwrap());
    subject.put("b", 0, 1).await;
    assert_eq!(cache.wait_until_current().await.unwrap_err().code(), 504);
}

#[tokio::test]
async fn a_cache_is_as_new_as_the_store_or_does_not_answer() {
    let subject = subject();
    let (cache, put) = (subject.cache(), async |place: &str, name: &str, value: &str| {
        subject.storage.put(place, name, 0, value.into(), 0).await.unwrap();
        subject.storage.revision().await.unwrap()
    });
    cache.objects("").await.unwrap();
    for number in 0..100 {
        let name = format!("{}/{number}", ["a", "b"][number % 2]);
        put("configmaps", &name, r#"{"metadata": {"name": "x"}}"#).await;
        // Writes to other resources produce no event in this cache.
        let revision = put("secrets", &name, "{}").await;
        // On a busy machine it may give up, and is never older.
        let (objects, known) = loop {
            if let Some(found) = cache.since(revision, "a").await {
                break found;
            }
        };
        assert_eq!((objects.len(), known), (number / 2 + 1, revision));
    }
    let revision = put("configmaps", "c/broken", "this is no object").await;
    assert!(cache.since(revision, "").await.is_none(), "somebody has to be told of what cannot be read");
}

#[tokio::test]
async fn history_that_is_gone_is_said_to_be_gone() {
    let subject = subject();
    let first = subject.put("a", 0, 1).await;
    let second = subject.put("a", first, 1).await;
    let third = subject.put("a", second, 1).await;
    subject.store.compact(CompactionRequest { revision: third, physical: true }).await.unwrap();
    subject.cache().objects("").await.unwrap();
    let error = subject.cache().watch(first).next().await.unwrap_err();
    assert_eq!((error.code(), error.reason()), (410, "Expired"));
}

#[tokio::test]
async fn a_watch_on_one_name_sleeps_through_other_changes() {
    let subject = subject();
    let (start, cache) = (subject.put("mine", 0, 1).await, subject.cache());
    cache.wait_for_revision(start).await.unwrap();
    let mut watcher = IndexedWatcher::new(cache.clone(), start, Some((0, "mine")));
    assert!(watcher.next().now_or_never().is_none());
    let other = subject.put("other", 0, 1).await;
    cache.wait_for_revision(other).await.unwrap();
    assert!(watcher.next().now_or_never().is_none());

    let mine = subject.put("mine", start, 2).await;
    let batch = watcher.next().await.unwrap();
    assert_eq!(batch.changes.iter().map(|change| change.revision).collect::<Vec<_>>(), [mine]);

    assert!(watcher.next().now_or_never().is_none());
    let other = subject.put("other", other, 2).await;
    cache.wait_for_revision(other).await.unwrap();
    watcher.request_progress();
    let bookmark = watcher.next().await.unwrap();
    assert_eq!((bookmark.changes.len(), bookmark.revision), (0, other));

    let mut second = IndexedWatcher::new(cache.clone(), other, Some((0, "second")));
    assert!(watcher.next().now_or_never().is_none() && second.next().now_or_never().is_none());
    drop(second);
    assert_eq!(cache.state.lock().triggers.count(), 1);
    subject.caches.forget(&cache.resource);
    assert_eq!(watcher.next().await.unwrap_err().code(), 410);
}

#[tokio::test]
async fn pods_are_indexed_by_their_node() {
    let subject = subject();
    let put = async |name: &str, node: &str, at: i64| {
        let pod = json!({"metadata": {"name": name, "namespace": "a"}, "spec": {"nodeName": node, "containers": []}});
        match subject.storage.put("pods", &format!("a/{name}"), at, pod.to_string().into(), 0).await {
            Ok(Outcome::Done(revision)) => revision,
            other => panic!("{other:?}"),
        }
    };
    let (bound, pending) = (put("q", "n1", 0).await, put("p", "", 0).await);
    let cache = subject.caches.of(Registry::builtin().get("", "v1", "pods").unwrap()).unwrap();
    let names = |node: &str| cache.on_node(node).iter().map(|pod| pod.name()).collect::<String>();
    cache.wait_for_revision(pending).await.unwrap();
    assert_eq!([names("n1"), names("")], ["q", ""]);
    cache.wait_for_revision(put("p", "n1", pending).await).await.unwrap();
    assert_eq!(names("n1"), "pq");
    cache.wait_for_revision(put("q", "n2", bound).await).await.unwrap();
    assert_eq!([names("n1"), names("n2")], ["p", "q"]);
    for (lookup, count) in [(Lookup::Key("a/p"), 1), (Lookup::Key("b/p"), 0), (Lookup::Node("n2"), 1)] {
        assert_eq!(cache.look_up(1, lookup).await.unwrap().0.len(), count);
    }
}

#[tokio::test]
async fn a_protobuf_event_is_encoded_once_until_it_is_evicted() {
    let subject = subject();
    let cache = subject.cache();
    let object = Stored::new(&cache.resource, json!({"metadata": {"name": "a"}}), 1).unwrap();
    let event = |revision: i64, kind: &'static str, byte: u8| {
        cache.protobuf_event(revision, kind, &object, || Ok(vec![byte; 200 << 10])).unwrap()[0]
    };
    assert_eq!([event(1, "ADDED", 1), event(1, "ADDED", 2), event(1, "DELETED", 3)], [1, 1, 3]);
    assert_eq!([event(2, "ADDED", 4), event(1, "ADDED", 5)], [4, 5]);
}

#[tokio::test]
async fn a_watch_loses_nothing_when_another_resource_takes_the_history() {
    let subject = subject();
    let pods = subject.caches.of(Registry::builtin().get("", "v1", "pods").unwrap()).unwrap();
    let (_, start) = pods.objects("").await.unwrap();
    subject.storage.put("pods", "a/p", 0, r#"{"metadata": {"name": "p"}}"#.into(), 0).await.unwrap();
    let created = subject.storage.revision().await.unwrap();
    pods.wait_for_revision(created).await.unwrap();
    subject.cache().wait_for_revision(1).await.unwrap();
    for number in 0..20 {
        let revision = subject.put(&number.to_string(), 0, watch_cache::history_budget() / 16).await;
        subject.cache().wait_for_revision(revision).await.unwrap();
    }
    assert_eq!(pods.state.lock().oldest, created);
    assert_eq!(changes(&mut pods.watch(start), created).await, [("p".to_owned(), created)]);
}
