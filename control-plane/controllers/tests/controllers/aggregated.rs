//! Garbage collection across an aggregated API, which a second cluster stands for.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;
use skiff_kube::cache::WatchCache;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::metadata::MetadataWatch;
use skiff_kube::{ByteStream, Client, Error, Loopback, LoopbackServer, Request, Written};
use tokio::sync::watch;

use crate::cluster::{Cluster, condition, controlled_by};

const NEW_GRAPH: &str = "a metadata watch";

struct Aggregator {
    local: Arc<dyn Loopback>,
    backend: Arc<dyn Loopback>,
    /// Whether new requests to the backend get 404.
    is_down: AtomicBool,
    /// What was asked for meanwhile.
    seen_while_down: watch::Sender<Vec<String>>,
}

impl Aggregator {
    fn manage(cluster: &Cluster, backend: &Cluster) -> Arc<Aggregator> {
        let client = |cluster: &Cluster| cluster.server.clone().loopback("system:admin", "tests");
        let aggregator = Arc::new(Aggregator {
            local: client(cluster),
            backend: client(backend),
            is_down: false.into(),
            seen_while_down: watch::Sender::new(Vec::new()),
        });
        cluster.manage_through(&aggregator, "a", |manager| manager);
        aggregator
    }

    fn route(&self, path: &str) -> &dyn Loopback {
        if self.is_down.load(Ordering::Relaxed) {
            self.seen_while_down.send_modify(|seen| seen.push(path.to_owned()));
            return &*self.local;
        }
        if path.starts_with("/apis/example.com/") { &*self.backend } else { &*self.local }
    }

    async fn until_seen(&self, part: &str, times: usize) {
        let mut seen = self.seen_while_down.subscribe();
        let wait = seen.wait_for(|seen| seen.iter().filter(|path| path.contains(part)).count() >= times);
        drop(tokio::time::timeout(Duration::from_secs(120), wait).await.expect(part).unwrap());
    }
}

impl LoopbackServer for Aggregator {
    fn loopback(self: Arc<Self>, _user: &str, _field_manager: &str) -> Arc<dyn Loopback> {
        self
    }
}

#[async_trait]
impl Client for Aggregator {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        Ok(self.write(request).await?.body)
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        self.route(&path).watch(path).await
    }
}

#[async_trait]
impl Loopback for Aggregator {
    async fn write(&self, request: Request) -> Result<Written, Error> {
        self.route(&request.path).write(request).await
    }

    fn watch_cache(&self, resource: &ApiResource) -> Result<Arc<dyn WatchCache>, Error> {
        self.local.watch_cache(resource)
    }

    fn watch_metadata(&self) -> Box<dyn MetadataWatch> {
        self.route(NEW_GRAPH).watch_metadata()
    }

    fn resource(&self, group: &str, plural: &str) -> Option<ApiResource> {
        self.local.resource(group, plural)
    }

    fn resource_for_group_kind(&self, group: &str, kind: &str) -> Option<ApiResource> {
        self.local.resource_for_group_kind(group, kind)
    }

    fn resource_for_kind(&self, api_version: &str, kind: &str) -> Option<ApiResource> {
        self.local.resource_for_kind(api_version, kind)
    }

    async fn wait_for_kind(&self, api_version: &str, kind: &str, timeout: Duration) -> Option<ApiResource> {
        self.local.wait_for_kind(api_version, kind, timeout).await
    }
}

/// Its APIService stays Available without a Service, since the server does not check a terminating one.
async fn register(cluster: &Cluster) {
    let place = ("apiregistration.k8s.io", "apiservices", "v1.example.com");
    let spec = json!({
        "group": "example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
        "service": { "namespace": "default", "name": "missing" },
    });
    let metadata = json!({ "name": place.2, "finalizers": ["example.com/hold"] });
    cluster.create(place.0, place.1, json!({ "metadata": metadata, "spec": spec })).await;
    cluster.until(place, |service| condition(service, "Available")["status"] == "False").await;
    cluster.delete(place, Propagation::Background).await;
    cluster.edit_status(place, |status| status["conditions"][0]["status"] = json!("True")).await;
}

#[tokio::test]
async fn aggregated_objects_are_owners_and_dependents() {
    let (cluster, backend) = (Cluster::idle().await, Cluster::idle().await);
    backend.define_things().await;
    register(&cluster).await;
    let metadata = |name: &str, owner: Option<&Value>| json!({ "name": name, "ownerReferences": owner.map(controlled_by) });
    let map = async |name: &str, owner: Option<&Value>| {
        cluster.create("", "configmaps", json!({ "metadata": metadata(name, owner) })).await
    };
    let thing = async |name: &str, owner: &Value| {
        let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": metadata(name, Some(owner)) });
        backend.create("example.com", "things", thing).await
    };
    let kept = thing("kept", &map("parent", None).await).await;
    map("kept", Some(&kept)).await;
    cluster.delete(("", "configmaps", "parent"), Propagation::Orphan).await;
    Aggregator::manage(&cluster, &backend);
    backend
        .until(("example.com", "things", "kept"), |thing| thing["metadata"]["ownerReferences"].is_null())
        .await;

    for propagation in [Propagation::Background, Propagation::Foreground] {
        let middle = thing("middle", &map("root", None).await).await;
        map("leaf", Some(&middle)).await;
        cluster.delete(("", "configmaps", "root"), propagation).await;
        cluster.until_gone(("", "configmaps", "leaf")).await;
        backend.until_gone(("example.com", "things", "middle")).await;
        cluster.until_gone(("", "configmaps", "root")).await;
    }
    cluster.client.get(&cluster.target(("", "configmaps", "kept"))).await.unwrap();
}

#[tokio::test]
async fn nothing_is_collected_for_an_outage_or_an_unserved_version() {
    let (cluster, backend) = (Cluster::idle().await, Cluster::idle().await);
    backend.define_things().await;
    register(&cluster).await;
    let absent = |api_version: &str| json!([{ "apiVersion": api_version, "kind": "Thing", "name": "absent", "uid": "u" }]);
    let map = async |name: &str, owners: Value| {
        cluster
            .create("", "configmaps", json!({ "metadata": { "name": name, "ownerReferences": owners } }))
            .await
    };
    map("unserved", absent("example.com/v2")).await;
    let parent = map("parent", Value::Null).await;
    for (name, owners) in [("kept", controlled_by(&parent)), ("listed-last", absent("example.com/v1"))] {
        let metadata = json!({ "name": name, "ownerReferences": owners });
        let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": metadata });
        backend.create("example.com", "things", thing).await;
    }
    let aggregator = Aggregator::manage(&cluster, &backend);
    backend.until_gone(("example.com", "things", "listed-last")).await;

    aggregator.is_down.store(true, Ordering::Relaxed);
    let (group, plural) = ("apiextensions.k8s.io", "customresourcedefinitions");
    let mut crd = backend.client.get(&backend.target((group, plural, "things.example.com"))).await.unwrap();
    crd["spec"]["group"] = json!("example.org");
    cluster
        .create(group, plural, json!({ "metadata": { "name": "things.example.org" }, "spec": crd["spec"] }))
        .await;
    aggregator.until_seen(NEW_GRAPH, 1).await;
    map("dangling", absent("example.com/v1")).await;
    cluster.delete(("", "configmaps", "parent"), Propagation::Orphan).await;
    for (asked, waiting) in [("things/kept", "parent"), ("things/absent", "dangling")] {
        aggregator.until_seen(asked, 2).await;
        cluster.client.get(&cluster.target(("", "configmaps", waiting))).await.unwrap();
    }

    aggregator.is_down.store(false, Ordering::Relaxed);
    cluster.until_gone(("", "configmaps", "parent")).await;
    cluster.until_gone(("", "configmaps", "dangling")).await;
    let kept = backend.client.get(&backend.target(("example.com", "things", "kept"))).await.unwrap();
    assert!(kept["metadata"]["ownerReferences"].is_null());
    cluster.client.get(&cluster.target(("", "configmaps", "unserved"))).await.unwrap();
}
