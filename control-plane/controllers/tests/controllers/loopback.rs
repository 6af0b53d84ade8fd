//! The loopback client and the controller loop of `skiff_kube`, on a real API server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use serde_json::json;
use skiff_kube::controller::{self, Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::ConfigMap;
use skiff_kube::events::Recorder;
use skiff_kube::informer::Informer;
use skiff_kube::{Api, Client, Lister, Loopback, LoopbackServer, ObjectKey, Selector};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::cluster::Cluster;

const TIMEOUT: Duration = Duration::from_secs(120);

/// A controller of ConfigMaps that does what their names say.
struct Faulty {
    maps: Lister<ConfigMap>,
    attempts: AtomicU32,
    reconciled: mpsc::UnboundedSender<(String, Instant)>,
}

#[async_trait]
impl Controller for Faulty {
    fn name(&self) -> &'static str {
        "faulty"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.maps.watch(|event| {
            let mut keys = event.keys();
            assert_ne!(keys[0].name, "a-panics-when-seen");
            keys.retain(|key| key.namespace == "default" && key.name != "kube-root-ca.crt");
            keys
        })]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        self.reconciled.send((key.name.clone(), Instant::now())).unwrap();
        if key.name == "writes-and-panics" {
            let attempt = self.attempts.fetch_add(1, Ordering::Relaxed).to_string();
            let map = self.maps.get_decoded(key)?.unwrap();
            context.modify(&self.maps, &map, |map| set(map, "attempt", &attempt)).await?;
            panic!("as the name says");
        }
        Ok(None)
    }
}

fn set(map: &mut ConfigMap, key: &str, value: &str) -> Result<(), skiff_kube::Error> {
    map.data.get_or_insert_default().insert(key.to_owned(), value.to_owned());
    Ok(())
}

async fn start(names: &[&str]) -> (Cluster, Arc<dyn Loopback>, Lister<ConfigMap>, Recorder) {
    let cluster = Cluster::idle().await;
    for name in names {
        cluster.create("", "configmaps", json!({ "metadata": { "name": name } })).await;
    }
    let client = cluster.server.clone().loopback("system:admin", "tests");
    (cluster, client.clone(), Lister::new(&client).unwrap(), Recorder::start(client, "tests", ""))
}

#[tokio::test]
async fn a_panic_is_retried_with_back_off_and_stops_no_other_object() {
    let (_cluster, client, maps, recorder) =
        start(&["a-panics-when-seen", "writes-and-panics", "well"]).await;
    let (reconciled, mut seen) = mpsc::unbounded_channel();
    tokio::spawn(controller::run(
        Arc::new(Faulty { maps, attempts: AtomicU32::new(0), reconciled }),
        client,
        recorder,
    ));
    let (mut retries, mut well) = (Vec::new(), 0);
    while retries.len() < 6 {
        match timeout(TIMEOUT, seen.recv()).await.unwrap().unwrap() {
            (name, _) if name == "well" => well += 1,
            (_, time) => retries.push(time),
        }
    }
    assert_eq!(well, 1, "the controller was not restarted");
    assert!(retries[5] - retries[4] >= Duration::from_millis(800), "{retries:?}");
}

#[tokio::test]
async fn a_stale_object_is_modified_again_but_never_its_replacement() {
    let (cluster, client, maps, recorder) = start(&["map"]).await;
    let (context, key) = (ReconcileContext::new(client, recorder), ObjectKey::new("default", "map"));
    let stale = context.get_live(&maps, &key).await.unwrap();
    context.modify(&maps, &stale, |map| set(map, "a", "1")).await.unwrap();
    let both = context.modify(&maps, &stale, |map| set(map, "b", "2")).await.unwrap();
    assert_eq!(json!(both.data), json!({ "a": "1", "b": "2" }));

    context.delete(&maps, &key, &Default::default()).await.unwrap();
    context.wait_for_cache().await.unwrap();
    assert!(maps.get(&key).is_none(), "the cache shows the deletion");
    cluster.create("", "configmaps", json!({ "metadata": { "name": "map" } })).await;
    assert!(context.modify(&maps, &both, |map| set(map, "c", "3")).await.unwrap_err().is_conflict());
    assert_eq!(context.get_live(&maps, &key).await.unwrap().data, None);
}

#[tokio::test]
async fn an_informer_lists_and_watches_through_the_loopback_client() {
    let (cluster, client, ..) = start(&["listed"]).await;
    let (sender, mut changed) = mpsc::unbounded_channel();
    let api = Api::<ConfigMap>::namespaced(&(client as Arc<dyn Client>), "default");
    let informer = Informer::start(api, Selector::default(), move |_| _ = sender.send(()));
    informer.wait_for_sync(TIMEOUT).await.unwrap();
    assert!(informer.get(&ObjectKey::new("default", "listed")).is_some());
    cluster.create("", "configmaps", json!({ "metadata": { "name": "watched" } })).await;
    while informer.get(&ObjectKey::new("default", "watched")).is_none() {
        timeout(TIMEOUT, changed.recv()).await.unwrap();
    }
}

#[tokio::test]
async fn a_selector_finds_the_same_with_and_without_an_index() {
    let (_cluster, client, maps, recorder) = start(&[]).await;
    let context = ReconcileContext::new(client, recorder);
    for (name, app, tier) in [("a", "web", "1"), ("b", "web", "2"), ("c", "db", "1")] {
        let map =
            json!({"metadata": {"namespace": "default", "name": name, "labels": {"app": app, "tier": tier}}});
        context.create(&maps, &serde_json::from_value::<ConfigMap>(map).unwrap()).await.unwrap();
    }
    context.wait_for_cache().await.unwrap();
    for (namespace, query, expected) in [
        ("default", "app=web,tier=1", "a"),
        ("default", "app=web", "ab"),
        ("default", "app in (web,other)", "ab"),
        ("", "app=web", "ab"),
        ("other", "app=web", ""),
    ] {
        let requirements = skiff_apimachinery::selector::labels::parse(query).unwrap();
        let found = maps.select(namespace, &skiff_kube::labels::Selector::from_requirements(requirements));
        assert_eq!(found.iter().map(|map| map.name()).collect::<String>(), expected, "{query}");
    }
}
