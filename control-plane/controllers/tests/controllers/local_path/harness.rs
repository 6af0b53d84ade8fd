//! A provisioner whose writes and requests to nodes can be stopped.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde_json::{Value, json};
use skiff_apiserver::engine::{Propagation, Target};
use skiff_kube::cache::WatchCache;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::metadata::MetadataWatch;
use skiff_kube::{ByteStream, Client, Error, KubeletClient, Loopback, LoopbackServer, Request, Written};
use skiff_local_path::{Sweeper, Volumes};
use skiff_local_path_provisioner::LocalPath;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::cluster::Cluster;

pub(super) const CLAIMS: &str = "persistentvolumeclaims";
pub(super) const VOLUMES: &str = "persistentvolumes";
pub(super) const CLASSES: (&str, &str) = ("storage.k8s.io", "storageclasses");
pub(super) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const TIMEOUT: Duration = Duration::from_secs(120);

/// The API server and the kubelets, as the provisioner sees them. The node `old` has no route, `hung` never
/// answers, and all others share one disk.
struct Peers {
    api: Arc<dyn Loopback>,
    volumes: Arc<Volumes>,
    steps_left: Mutex<Option<usize>>,
    stopped: Notify,
    resumed: Notify,
}

impl Peers {
    /// An action counts as two steps: before it, and after it.
    async fn in_two_steps<T>(&self, action: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let left = {
            let mut left = self.steps_left.lock().unwrap();
            let after = left.and_then(|left| left.checked_sub(2));
            std::mem::replace(&mut *left, after)
        };
        match left {
            Some(0) => {}
            Some(1) => drop(action.await),
            _ => return action.await,
        }
        self.stopped.notify_one();
        self.resumed.notified().await;
        Err(Error::Transport("connection reset".to_owned()))
    }
}

#[async_trait]
impl KubeletClient for Peers {
    async fn send(&self, node: &str, request: Request) -> Result<Bytes, Error> {
        match node {
            "old" => return Err(Error::from_response(405, b"405: Method Not Allowed")),
            "hung" => std::future::pending().await,
            _ => {}
        }
        let request = serde_json::from_slice(&request.body)?;
        self.in_two_steps(async { Ok(serde_json::to_vec(&self.volumes.handle(request).await)?.into()) }).await
    }
}

impl LoopbackServer for Peers {
    fn loopback(self: Arc<Self>, _: &str, _: &str) -> Arc<dyn Loopback> {
        self
    }
}

#[async_trait]
impl Client for Peers {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        self.api.send(request).await
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        self.api.watch(path).await
    }
}

#[async_trait]
impl Loopback for Peers {
    async fn write(&self, request: Request) -> Result<Written, Error> {
        self.in_two_steps(self.api.write(request)).await
    }

    fn watch_cache(&self, resource: &ApiResource) -> Result<Arc<dyn WatchCache>, Error> {
        self.api.watch_cache(resource)
    }

    fn watch_metadata(&self) -> Box<dyn MetadataWatch> {
        self.api.watch_metadata()
    }

    fn resource(&self, group: &str, plural: &str) -> Option<ApiResource> {
        self.api.resource(group, plural)
    }

    fn resource_for_group_kind(&self, group: &str, kind: &str) -> Option<ApiResource> {
        self.api.resource_for_group_kind(group, kind)
    }

    fn resource_for_kind(&self, api_version: &str, kind: &str) -> Option<ApiResource> {
        self.api.resource_for_kind(api_version, kind)
    }

    async fn wait_for_kind(&self, api_version: &str, kind: &str, timeout: Duration) -> Option<ApiResource> {
        self.api.wait_for_kind(api_version, kind, timeout).await
    }
}

/// A cluster with the class `plain` and the node `n1`.
pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    disk: tempfile::TempDir,
    peers: Arc<Peers>,
    stop: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
}

impl Fixture {
    pub(super) async fn start() -> Fixture {
        let (cluster, disk) = (Cluster::idle().await, tempfile::tempdir().unwrap());
        let peers = Arc::new(Peers {
            api: cluster.server.clone().unprivileged_loopback(
                "system:serviceaccount:kube-system:local-path-provisioner-service-account",
                "local-path-provisioner",
            ),
            volumes: Volumes::new(disk.path().join("records")),
            steps_left: Mutex::default(),
            stopped: Notify::new(),
            resumed: Notify::new(),
        });
        let mut fixture = Fixture { cluster, disk, peers, stop: watch::Sender::new(false), task: None };
        let target = fixture.config_map();
        let config_map = json!({ "metadata": { "name": target.name } });
        fixture.cluster.client.create(&target.resource, &target.namespace, config_map).await.unwrap();
        fixture.configure_base().await;
        fixture.class("plain", json!({})).await;
        fixture.resume(true).await;
        fixture
    }

    /// Kills the provisioner, and returns its successor.
    async fn kill(&mut self) -> LocalPath {
        if let Some(task) = self.task.take() {
            task.abort();
            assert!(task.await.unwrap_err().is_cancelled());
        }
        LocalPath::new(self.peers.clone(), self.peers.clone(), "a").unwrap()
    }

    pub(super) async fn disable(&mut self) {
        self.kill().await.run_disabled(self.stop.subscribe()).await;
    }

    /// Starts the monitor, as the start of a server does.
    pub(super) fn monitor(&self) {
        let local_path = LocalPath::new(self.peers.clone(), self.peers.clone(), "b").unwrap();
        tokio::spawn(local_path.monitor(self.stop.subscribe()));
    }

    /// Sweeps the node as if its disk were full.
    pub(super) async fn sweep(&self) {
        Sweeper::new(self.peers.volumes.clone(), |_, _| (u64::MAX, 0)).sweep().await;
    }

    /// Stops the provisioner after this many more steps.
    pub(super) fn stop_at(&self, step: usize) {
        *self.peers.steps_left.lock().unwrap() = Some(step);
    }

    pub(super) async fn stopped(&self) {
        tokio::time::timeout(TIMEOUT, self.peers.stopped.notified()).await.expect("the step is reached");
    }

    /// Replaces the provisioner, or fails the step at which it has stopped.
    pub(super) async fn resume(&mut self, kill: bool) {
        match kill {
            true => self.task = Some(tokio::spawn(self.kill().await.run(self.stop.subscribe()))),
            false => self.peers.resumed.notify_one(),
        }
    }

    pub(super) fn path(&self, below: &str) -> PathBuf {
        self.disk.path().join(below)
    }

    pub(super) fn base(&self) -> PathBuf {
        self.path("base")
    }

    /// Whether the node has no directory and no record.
    pub(super) fn is_clean(&self) -> bool {
        let is_empty =
            |below| std::fs::read_dir(self.path(below)).map_or(true, |mut all| all.next().is_none());
        is_empty("base") && is_empty("records")
    }

    fn config_map(&self) -> Target {
        Target::new(
            &self.cluster.client.resource("", "configmaps").unwrap(),
            "kube-system",
            "local-path-config",
        )
    }

    pub(super) async fn configure(&self, data: Value) {
        let (target, wanted) = (self.config_map(), data.clone());
        let edit = move |config_map: &mut Value| -> skiff_apiserver::error::Result<()> {
            config_map["data"] = data.clone();
            Ok(())
        };
        self.cluster.client.edit(&target, edit).await.unwrap();
        self.cluster
            .until_at(&target, |config_map| config_map.is_some_and(|found| found["data"] == wanted))
            .await;
    }

    pub(super) async fn configure_base(&self) {
        let nodes = json!([{ "node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": [self.base()] }]);
        self.configure(json!({ "config.json": json!({ "nodePathMap": nodes }).to_string() })).await;
    }

    pub(super) async fn class(&self, name: &str, mut class: Value) {
        class["metadata"]["name"] = json!(name);
        class["provisioner"] = json!("rancher.io/local-path");
        class["volumeBindingMode"] = json!("WaitForFirstConsumer");
        class["allowVolumeExpansion"] = json!(true);
        self.cluster.create(CLASSES.0, CLASSES.1, class).await;
    }

    /// Creates a claim as the scheduler and the PV controller pass it on.
    pub(super) async fn claim(&self, name: &str, class: &str, node: &str, mut claim: Value) -> Value {
        claim["metadata"]["name"] = json!(name);
        let annotations = &mut claim["metadata"]["annotations"];
        annotations[SELECTED_NODE] = json!(node);
        annotations["volume.kubernetes.io/storage-provisioner"] = json!("rancher.io/local-path");
        claim["spec"]["storageClassName"] = json!(class);
        let spec = claim["spec"].as_object_mut().unwrap();
        spec.entry("accessModes").or_insert(json!(["ReadWriteOnce"]));
        spec.entry("resources").or_insert(json!({ "requests": { "storage": "1Mi" } }));
        self.cluster.create("", CLAIMS, claim).await
    }

    /// Waits until a claim has its volume, and the provisioner is done with it.
    pub(super) async fn provisioned(&self, claim: &Value) -> Value {
        let volume = self.cluster.until(("", VOLUMES, &volume_name(claim)), |_| true).await;
        // The mark was written before the volume, but each kind has a cache of its own.
        let revision =
            volume["spec"]["claimRef"]["resourceVersion"].as_str().unwrap().parse::<i64>().unwrap();
        let is_done = |claim: &Value| {
            claim["metadata"]["resourceVersion"].as_str().unwrap().parse::<i64>().unwrap() > revision
                && !is_pending(claim)
        };
        self.cluster.until(("", CLAIMS, claim["metadata"]["name"].as_str().unwrap()), is_done).await;
        assert!(volume_path(&volume).is_dir());
        volume
    }

    /// Reads the datastore, not a cache.
    pub(super) async fn exists(&self, plural: &str, name: &str) -> bool {
        match self.peers.api.send(Request::get(format!("/api/v1/{plural}/{name}"))).await {
            Err(error) if error.is_not_found() => false,
            found => found.map(|_| true).unwrap(),
        }
    }

    async fn unprotect(&self, plural: &str, name: &str) {
        let unprotect = |object: &mut Value| {
            if let Some(finalizers) = object["metadata"]["finalizers"].as_array_mut() {
                finalizers.retain(|name| !name.as_str().unwrap().ends_with("-protection"));
            }
        };
        self.cluster.edit(("", plural, name), unprotect).await;
    }

    pub(super) async fn delete(&self, plural: &str, name: &str) {
        self.unprotect(plural, name).await;
        self.cluster.delete(("", plural, name), Propagation::Background).await;
    }

    pub(super) async fn delete_claim(&self, name: &str) {
        self.delete(CLAIMS, name).await;
    }

    pub(super) async fn release(&self, volume: &str) {
        self.unprotect(VOLUMES, volume).await;
        self.cluster.edit_status(("", VOLUMES, volume), |status| status["phase"] = json!("Released")).await;
    }

    /// Waits until a volume is gone. `Cluster::until_gone` sees only namespaced kinds.
    pub(super) async fn volume_gone(&self, name: &str) {
        self.cluster.until_at(&self.cluster.target(("", VOLUMES, name)), |volume| volume.is_none()).await;
    }

    pub(super) async fn event(&self, name: &str, reason: &str, part: &str) {
        let matches = |event: &Value| {
            event["involvedObject"]["name"] == name
                && event["reason"] == reason
                && event["message"].as_str().unwrap().contains(part)
        };
        self.cluster.until_all("", "events", |events| events.iter().any(matches)).await;
    }
}

pub(super) fn is_pending(claim: &Value) -> bool {
    claim["metadata"]["finalizers"].to_string().contains("local-path.skiff.io")
}

pub(super) fn volume_name(claim: &Value) -> String {
    format!("pvc-{}", claim["metadata"]["uid"].as_str().unwrap())
}

pub(super) fn volume_path(volume: &Value) -> PathBuf {
    let spec = &volume["spec"];
    spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str()).unwrap().into()
}
