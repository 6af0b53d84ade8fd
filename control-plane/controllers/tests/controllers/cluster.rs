//! An API server with all controllers, and what tests ask of it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::admission::AdmissionConfig;
use skiff_apiserver::auth::ServiceKeys;
use skiff_apiserver::engine::{DeleteOptions, Propagation, Target};
use skiff_apiserver::error::Result;
use skiff_apiserver::storage::Keys;
use skiff_apiserver::{ApiServer, Client, Config, Options, Ranges};
use skiff_controllers::{Component, Manager, NodeLifecycleConfig};
use skiff_kube::LoopbackServer;
use skiff_store::StoreExt;
use skiff_store::clock::SystemClock;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_store::pb::etcdserverpb::PutRequest;
use tokio::sync::watch;

use crate::audit_log::AuditLog;
use crate::node;

/// Only what hangs takes so long.
const PATIENCE: Duration = Duration::from_secs(120);

/// A cluster of one server and one node.
pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) server: Arc<ApiServer>,
    pub(crate) audit_log: AuditLog,
    store: Arc<LocalStore>,
    _stop: watch::Sender<bool>,
    /// Whoever drops one stops what it is for.
    managers: Mutex<Vec<watch::Sender<bool>>>,
}

/// Where an object is: its resource, and its name in the namespace `default`.
pub(crate) type Place<'a> = (&'a str, &'a str, &'a str);

impl Cluster {
    /// One whose controllers run.
    pub(crate) async fn start() -> Cluster {
        let cluster = Cluster::idle().await;
        cluster.manage("a");
        cluster
    }

    /// One without controllers.
    pub(crate) async fn idle() -> Cluster {
        Cluster::idle_with(Config::default()).await
    }

    /// The same with settings of the API server, except those of admission.
    pub(crate) async fn idle_with(mut config: Config) -> Cluster {
        // It asks more of the controllers' roles.
        let plugins = ["OwnerReferencesPermissionEnforcement".to_owned()];
        config.admission = AdmissionConfig::from_flags(&plugins, &[], None).unwrap();
        let audit_log = AuditLog::default();
        let clock = Arc::new(SystemClock::default());
        let store = LocalStore::open(Arc::new(MemEngine::new()), LocalConfig::default(), clock).unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let (stop, stopping) = watch::channel(false);
        let options = Options {
            store: store.clone(),
            keys: ServiceKeys { signing: key.serialize_pem(), checking: vec![key.public_key_pem()] },
            encryption: Keys::default(),
            audit: Some(audit_log.backend()),
            authorities: "the authorities".to_owned(),
            proxy: None,
            issuer: "https://kubernetes.default.svc".to_owned(),
            address: "127.0.0.1:6443".to_owned(),
            reached: None,
            ranges: Some(Ranges { network: "10.43.0.0/16".parse().unwrap(), ports: 30_000..=32_767 }),
            seats: skiff_apiserver::SEATS,
            version: "0".to_owned(),
            stop: stopping,
        };
        let server = ApiServer::with_config(options, config).unwrap();
        server.prepare().await;
        let running = server.clone();
        tokio::spawn(async move { running.run().await });
        let client = Client::new(server.clone(), "system:admin", "tests");
        let cluster = Cluster { client, server, audit_log, store, _stop: stop, managers: Mutex::default() };
        // Without it no pod can be made.
        cluster.until(("", "serviceaccounts", "default"), |_| true).await;
        cluster.add_node("n1").await;
        tokio::spawn(node::run(cluster.client.clone()));
        cluster
    }

    /// Starts the controllers of another server; answers how to stop them.
    pub(crate) fn manage(&self, identity: &str) -> watch::Sender<bool> {
        self.manage_as(identity, |manager| manager)
    }

    /// The same with more than what all tests need.
    pub(crate) fn manage_as(
        &self,
        identity: &str,
        complete: impl Fn(Manager) -> Manager,
    ) -> watch::Sender<bool> {
        self.manage_through(&self.server, identity, complete)
    }

    /// The same with the loopback clients of a stand-in for the server.
    pub(crate) fn manage_through(
        &self,
        server: &Arc<impl LoopbackServer>,
        identity: &str,
        complete: impl Fn(Manager) -> Manager,
    ) -> watch::Sender<bool> {
        let (stop, stopping) = watch::channel(false);
        self.managers.lock().unwrap().push(stop.clone());
        for component in [Component::Controllers, Component::Scheduler] {
            // The tests' nodes send no heartbeats.
            let mut nodes = NodeLifecycleConfig::default();
            nodes.monitor_grace_period = Duration::from_secs(86_400);
            let manager = Manager::new(server.clone(), component, identity).unwrap();
            let manager = complete(manager.with_node_lifecycle_config(nodes));
            let stopping = stopping.clone();
            tokio::spawn(async move { manager.run(stopping).await });
        }
        stop
    }

    /// A node that is well, and has room for ten processors' worth of pods.
    pub(crate) async fn add_node(&self, name: &str) {
        let node = json!({
            "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } },
            "status": {
                "allocatable": { "cpu": "10", "memory": "10Gi", "pods": "110" },
                "conditions": [{ "type": "Ready", "status": "True" }],
            },
        });
        self.create("", "nodes", node).await;
        // As the node controller would, which may not run yet.
        self.edit(("", "nodes", name), |node| node["spec"]["taints"] = Value::Null).await;
    }

    pub(crate) fn target(&self, (group, plural, name): Place<'_>) -> Target {
        let resource = self.client.resource(group, plural).unwrap();
        let namespace = if resource.namespaced { "default" } else { "" };
        Target::new(&resource, namespace, name)
    }

    pub(crate) async fn create(&self, group: &str, plural: &str, object: Value) -> Value {
        let target = self.target((group, plural, ""));
        self.seen(&target, self.client.create(&target.resource, &target.namespace, object).await.unwrap())
            .await
    }

    /// Waits until everybody here can see what was written.
    async fn seen(&self, target: &Target, written: Value) -> Value {
        let revision = written["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
        self.client.cache(&target.resource).unwrap().reaches(revision).await.unwrap();
        written
    }

    pub(crate) async fn edit(
        &self,
        place: Place<'_>,
        edit: impl Fn(&mut Value) + Send + Sync + 'static,
    ) -> Value {
        let edit = move |object: &mut Value| -> Result<()> {
            edit(object);
            Ok(())
        };
        let target = self.target(place);
        self.seen(&target, self.client.edit(&target, edit).await.unwrap()).await
    }

    pub(crate) async fn edit_status(
        &self,
        place: Place<'_>,
        edit: impl Fn(&mut Value) + Send + Sync + 'static,
    ) -> Value {
        let edit = move |object: &mut Value| -> Result<()> {
            edit(&mut object["status"]);
            Ok(())
        };
        let target = self.target(place).below("status");
        self.seen(&target, self.client.edit(&target, edit).await.unwrap()).await
    }

    /// Puts an object into the datastore as it is, as an earlier release may have left it.
    pub(crate) async fn store(&self, place: Place<'_>, object: &Value) {
        let key = format!("/registry/{}/default/{}", place.1, place.2);
        self.store_bytes(&key, object.to_string().into()).await;
        self.until(place, |_| true).await;
    }

    pub(crate) async fn store_bytes(&self, key: &str, value: Vec<u8>) {
        let put = PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() };
        self.store.put(put).await.unwrap();
    }

    /// Defines the resource `things.example.com`, which has a scale subresource.
    pub(crate) async fn define_things(&self) {
        let place = ("apiextensions.k8s.io", "customresourcedefinitions", "things.example.com");
        let version = json!({
            "name": "v1", "served": true, "storage": true,
            "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
            "subresources": { "scale": { "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas" } },
        });
        let names = json!({ "plural": "things", "kind": "Thing" });
        let spec =
            json!({ "group": "example.com", "scope": "Namespaced", "names": names, "versions": [version] });
        self.create(place.0, place.1, json!({ "metadata": { "name": place.2 }, "spec": spec })).await;
        self.until(place, |crd| condition(crd, "Established")["status"] == "True").await;
    }

    /// Waits for an event with a reason about the object of a name.
    pub(crate) async fn until_event(&self, name: &str, reason: &str) -> Value {
        let is = |event: &Value| event["involvedObject"]["name"] == name && event["reason"] == reason;
        self.until_all("", "events", |events| events.iter().any(is)).await.into_iter().find(is).unwrap()
    }

    pub(crate) async fn delete(&self, place: Place<'_>, propagation: Propagation) {
        let options = DeleteOptions { propagation: Some(propagation), ..DeleteOptions::default() };
        let target = self.target(place);
        let deleted = self.client.delete(&target, &options).await.unwrap();
        self.client.cache(&target.resource).unwrap().reaches(deleted.revision).await.unwrap();
    }

    /// All objects of a resource in the namespace `default`.
    pub(crate) async fn list(&self, group: &str, plural: &str) -> Vec<Value> {
        let cache = self.client.cache(&self.client.resource(group, plural).unwrap()).unwrap();
        cache.objects("").await.unwrap();
        cache.within("default").iter().map(|object| object.value().unwrap()).collect()
    }

    /// Waits until all objects of a resource together are as they should be.
    pub(crate) async fn until_all(
        &self,
        group: &str,
        plural: &str,
        is: impl Fn(&[Value]) -> bool,
    ) -> Vec<Value> {
        let cache = self.client.cache(&self.client.resource(group, plural).unwrap()).unwrap();
        let (_, revision) = cache.objects("").await.unwrap();
        let mut changes = cache.follow(revision);
        let waits = async {
            loop {
                let all = self.list(group, plural).await;
                if is(&all) {
                    return all;
                }
                changes.next().await.unwrap();
            }
        };
        match tokio::time::timeout(PATIENCE, waits).await {
            Ok(all) => all,
            Err(_) => panic!("in vain for {plural}: {:#?}", self.list(group, plural).await),
        }
    }

    /// Waits until an object is there, and as it should be.
    pub(crate) async fn until(&self, place: Place<'_>, is: impl Fn(&Value) -> bool) -> Value {
        let found = self.until_at(&self.target(place), |object| object.is_some_and(&is)).await;
        found.expect("it is there")
    }

    /// Waits until what is at a place of any namespace is as it should be, or not there.
    pub(crate) async fn until_at(
        &self,
        target: &Target,
        is: impl Fn(Option<&Value>) -> bool,
    ) -> Option<Value> {
        let cache = self.client.cache(&target.resource).unwrap();
        let (_, revision) = cache.objects("").await.unwrap();
        let mut changes = cache.follow(revision);
        let waits = async {
            loop {
                let object = cache.known(&target.key()).map(|object| object.value().unwrap());
                if is(object.as_ref()) {
                    return object;
                }
                changes.next().await.unwrap();
            }
        };
        match tokio::time::timeout(PATIENCE, waits).await {
            Ok(object) => object,
            Err(_) => panic!("in vain for {}: {:#?}", target.key(), cache.known(&target.key())),
        }
    }

    /// Waits until an object is gone.
    pub(crate) async fn until_gone(&self, place: Place<'_>) {
        let (group, plural, name) = place;
        self.until_all(group, plural, |all| all.iter().all(|object| object["metadata"]["name"] != name))
            .await;
    }
}

/// What makes a pod with this label.
pub(crate) fn template(app: &str, image: &str) -> Value {
    json!({
        "metadata": { "labels": { "app": app } },
        "spec": { "containers": [{ "name": "c", "image": image, "ports": [{ "name": "web", "containerPort": 80 }] }] },
    })
}

/// The names of objects.
pub(crate) fn names(objects: &[Value]) -> Vec<&str> {
    objects.iter().map(|object| object["metadata"]["name"].as_str().unwrap()).collect()
}

/// A pod with the label `app`.
pub(crate) fn pod(name: &str, app: &str, image: &str) -> Value {
    let mut pod = template(app, image);
    pod["metadata"]["name"] = name.into();
    pod
}

/// A Deployment, ReplicaSet, StatefulSet or DaemonSet whose pods have its name in the label `app`.
pub(crate) fn workload(name: &str, image: &str) -> Value {
    let spec = json!({ "selector": { "matchLabels": { "app": name } }, "template": template(name, image) });
    json!({ "metadata": { "name": name }, "spec": spec })
}

/// The ownerReferences of an object that `owner` controls.
pub(crate) fn controlled_by(owner: &Value) -> Value {
    json!([{
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": true, "blockOwnerDeletion": true,
        "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"],
    }])
}

/// An object's condition of a type, or null.
pub(crate) fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == type_).unwrap_or_default()
}

/// Whether an object's controller has seen its spec.
pub(crate) fn is_observed(object: &Value) -> bool {
    object["status"]["observedGeneration"] == object["metadata"]["generation"]
}
