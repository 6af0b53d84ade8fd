//! `skiff-restore` against the API server and the controllers. A list of objects stands for the history.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;
use skiff_kube::{ByteStream, Client, Error, Loopback, LoopbackServer, Method, ObjectKey, Request};
use skiff_restore::{Action, FIELD_MANAGER, Plan, Query, Saved, Step};

use crate::cluster::{Cluster, Place, controlled_by, pod, template, workload};

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";

/// Loses its connection after a number of writes.
struct Interrupted(Arc<dyn Loopback>, AtomicUsize);

#[async_trait]
impl Client for Interrupted {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        if request.method != Method::GET && self.1.fetch_sub(1, Ordering::SeqCst) == 0 {
            return Err(Error::Transport("connection reset".to_owned()));
        }
        self.0.send(request).await
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        self.0.watch(path).await
    }
}

fn client(cluster: &Cluster) -> Arc<dyn Loopback> {
    cluster.server.clone().loopback("system:admin", FIELD_MANAGER)
}

/// Namespaced objects are chosen; the others are there to be found.
async fn plan(cluster: &Cluster, history: &[Value], writes: usize) -> Plan {
    let plural = |object: &Value| format!("{}s", object["kind"].as_str().unwrap().to_lowercase());
    let saved = |object: &Value| Saved::new(&plural(object), object.clone()).unwrap();
    let chosen = history.iter().filter(|object| object["metadata"]["namespace"].is_string()).map(saved);
    let read = async |queries: Vec<Query>| -> Result<Vec<Saved>, Infallible> {
        let is_wanted = |object: &&Value| {
            queries.iter().any(|query| {
                query.resource.starts_with(&plural(object))
                    && query.name.as_deref() == object["metadata"]["name"].as_str()
            })
        };
        Ok(history.iter().filter(is_wanted).map(saved).collect())
    };
    let selection = skiff_restore::select(chosen.collect(), false, read).await.unwrap();
    let client = Arc::new(Interrupted(client(cluster), AtomicUsize::new(writes)));
    Plan::new(client, selection, &|_, _| {}).await.unwrap()
}

fn errors(steps: &[Step]) -> Vec<String> {
    steps
        .iter()
        .filter_map(|step| step.error.as_ref().map(|error| format!("{}: {error}", step.object())))
        .collect()
}

/// Restores without an error, and so that nothing is left to do.
async fn restore(cluster: &Cluster, history: &[Value]) -> Vec<Step> {
    let steps = plan(cluster, history, usize::MAX).await.apply(&|_, _| {}).await;
    assert_eq!(errors(&steps), [""; 0]);
    let again = plan(cluster, history, 0).await;
    let left: Vec<_> = again.steps().iter().filter(|step| step.writes()).map(Step::contents).collect();
    assert!(left.is_empty(), "{left:#?}");
    steps
}

fn notes(steps: &[Step], object: &str) -> String {
    steps.iter().find(|step| step.object() == object).unwrap().notes.join("; ")
}

/// Reads the datastore, not a cache. Null if there is no such object.
async fn get(cluster: &Cluster, (group, plural, name): Place<'_>) -> Value {
    let client = client(cluster);
    let request = client.resource(group, plural).unwrap().get(&ObjectKey::new("default", name), "");
    match client.send(request).await {
        Err(error) if error.is_not_found() => Value::Null,
        found => serde_json::from_slice(&found.unwrap()).unwrap(),
    }
}

async fn remove(cluster: &Cluster, place: Place<'_>) {
    cluster.delete(place, Propagation::Background).await;
    cluster.until_at(&cluster.target(place), |object| object.is_none()).await;
}

#[tokio::test]
async fn a_restore_that_is_interrupted_after_every_write_ends_with_owners_and_managers() {
    let cluster = Cluster::start().await;
    cluster.define_things().await;
    let crd = ("apiextensions.k8s.io", "customresourcedefinitions", "things.example.com");
    let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": { "name": "db" }, "spec": { "size": 1 } });
    let thing = cluster.create("example.com", "things", thing).await;
    let metadata = json!({ "name": "db", "ownerReferences": controlled_by(&thing) });
    let secret =
        cluster.create("", "secrets", json!({ "metadata": metadata, "data": { "key": "YQ==" } })).await;
    let account = cluster.create("", "serviceaccounts", json!({ "metadata": metadata })).await;
    let history = [thing.clone(), secret.clone(), account, get(&cluster, crd).await];
    remove(&cluster, ("example.com", "things", "db")).await;
    cluster.until_gone(("", "secrets", "db")).await;
    cluster.until_gone(("", "serviceaccounts", "db")).await;
    remove(&cluster, crd).await;

    let first = plan(&cluster, &history, 0).await;
    let order: Vec<String> = first.steps().iter().filter(|step| step.writes()).map(Step::object).collect();
    assert_eq!(
        order,
        [
            "customresourcedefinition.apiextensions.k8s.io/things.example.com",
            "secret/db",
            "thing.example.com/db"
        ]
    );
    assert_eq!(notes(first.steps(), "serviceaccount/db"), "controlled by Thing db");
    // Each object takes two writes, and the owner two more.
    for _ in 0..7 {
        let steps = plan(&cluster, &history, 1).await.apply(&|_, _| {}).await;
        assert!(!errors(&steps).is_empty());
    }
    restore(&cluster, &history).await;

    let owner = get(&cluster, ("example.com", "things", "db")).await;
    let restored = get(&cluster, ("", "secrets", "db")).await;
    assert_ne!(owner["metadata"]["uid"], thing["metadata"]["uid"]);
    assert_eq!(restored["metadata"]["ownerReferences"], controlled_by(&owner));
    assert_eq!(restored["data"], secret["data"]);
    assert_eq!(owner["metadata"]["managedFields"], thing["metadata"]["managedFields"]);
    assert!(get(&cluster, ("", "serviceaccounts", "db")).await.is_null());
}

#[tokio::test]
async fn a_custom_resource_returns_after_the_secrets_that_it_owned() {
    let cluster = Cluster::idle().await;
    let metadata = json!({ "namespace": "default", "name": "db", "uid": "1" });
    let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": metadata });
    let secrets = [("owned", controlled_by(&thing)), ("other", json!([]))].map(|(name, owners)| {
        let metadata =
            json!({ "namespace": "default", "name": name, "uid": name, "ownerReferences": owners });
        Saved::new("secrets", json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata })).unwrap()
    });
    let read = async |queries: Vec<Query>| -> Result<Vec<Saved>, Infallible> {
        Ok(queries.iter().filter(|query| query.resource == "secrets").flat_map(|_| secrets.clone()).collect())
    };
    let selection =
        skiff_restore::select(vec![Saved::new("things", thing).unwrap()], true, read).await.unwrap();
    let planned = Plan::new(client(&cluster), selection, &|_, _| {}).await.unwrap();
    let order: Vec<String> = planned.steps().iter().filter(|step| step.writes()).map(Step::object).collect();
    assert_eq!(order, ["secret/owned", "thing.example.com/db"]);
}

#[tokio::test]
async fn an_edit_is_undone_unless_the_object_changes_after_the_plan() {
    let (cluster, place) = (Cluster::idle().await, ("", "configmaps", "a"));
    let history = [cluster
        .create("", "configmaps", json!({ "metadata": { "name": "a" }, "data": { "k": "1" } }))
        .await];
    cluster.edit(place, |object| object["data"] = json!({ "other": "2" })).await;
    let stale = plan(&cluster, &history, usize::MAX).await;
    cluster.edit(place, |object| object["data"]["other"] = json!("3")).await;
    assert_eq!(
        errors(&stale.apply(&|_, _| {}).await),
        ["configmap/a: it has changed since the plan was made"]
    );
    assert_eq!(get(&cluster, place).await["data"], json!({ "other": "3" }));

    assert_eq!(restore(&cluster, &history).await[0].action, Action::Update);
    let restored = get(&cluster, place).await;
    assert_eq!(restored["data"], json!({ "k": "1" }));
    assert_eq!(restored["metadata"]["uid"], history[0]["metadata"]["uid"]);
}

#[tokio::test]
async fn services_keep_the_addresses_that_are_free() {
    let cluster = Cluster::idle().await;
    let service = |name: &str, ip: &str, port: u16| {
        let spec =
            json!({ "type": "NodePort", "clusterIP": ip, "ports": [{ "port": 80, "nodePort": port }] });
        json!({ "metadata": { "name": name }, "spec": spec })
    };
    let mut history = Vec::new();
    for (name, ip, port) in
        [("a", "10.43.0.21", 30_001), ("b", "10.43.0.22", 30_002), ("c", "10.43.0.23", 30_003)]
    {
        history.push(cluster.create("", "services", service(name, ip, port)).await);
        remove(&cluster, ("", "services", name)).await;
    }
    history[2]["spec"]["clusterIP"] = json!("10.96.0.23");
    history[2]["spec"]["clusterIPs"] = json!(["10.96.0.23"]);
    cluster.create("", "services", service("new", "10.43.0.21", 30_002)).await;

    let steps = restore(&cluster, &history).await;
    assert_eq!(notes(&steps, "service/a"), "gets a new cluster IP: default/new has 10.43.0.21");
    assert_eq!(notes(&steps, "service/b"), "gets another node port: default/new has 30002");
    assert!(notes(&steps, "service/c").starts_with("got a new cluster IP: "));
    assert_eq!(get(&cluster, ("", "services", "a")).await["spec"]["ports"][0]["nodePort"], 30_001);
    assert_eq!(get(&cluster, ("", "services", "b")).await["spec"]["clusterIP"], "10.43.0.22");
    assert_eq!(get(&cluster, ("", "services", "c")).await["spec"]["ports"][0]["nodePort"], 30_003);
}

fn claim(name: &str) -> Value {
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Mi" } } });
    json!({ "metadata": { "name": name }, "spec": spec })
}

#[tokio::test]
async fn claims_get_their_volumes_back_or_are_said_to_be_empty() {
    let (cluster, mut history) = (Cluster::start().await, Vec::new());
    let is_bound = |object: &Value| object["status"]["phase"] == "Bound";
    for (name, policy) in [("released", "Retain"), ("removed", "Retain"), ("reclaimed", "Delete")] {
        let spec = json!({
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Mi" },
            "persistentVolumeReclaimPolicy": policy, "csi": { "driver": "example.com", "volumeHandle": name },
        });
        cluster.create("", VOLUMES, json!({ "metadata": { "name": name }, "spec": spec })).await;
        cluster.create("", CLAIMS, claim(name)).await;
        history.push(cluster.until(("", CLAIMS, name), is_bound).await);
        history.push(cluster.until(("", VOLUMES, name), is_bound).await);
        remove(&cluster, ("", CLAIMS, name)).await;
        cluster.until(("", VOLUMES, name), |volume| volume["status"]["phase"] == "Released").await;
    }
    remove(&cluster, ("", VOLUMES, "removed")).await;
    remove(&cluster, ("", VOLUMES, "reclaimed")).await;

    let steps = restore(&cluster, &history).await;
    for name in ["released", "removed"] {
        assert_eq!(cluster.until(("", CLAIMS, name), is_bound).await["spec"]["volumeName"], name);
    }
    assert_eq!(
        notes(&steps, "persistentvolumeclaim/reclaimed"),
        "comes back empty: its volume has lost its data"
    );
    let short: Vec<String> = steps.iter().filter(|step| step.problem().is_some()).map(Step::object).collect();
    assert_eq!(short, ["persistentvolume/reclaimed"]);
    assert!(get(&cluster, ("", CLAIMS, "reclaimed")).await["spec"]["volumeName"].is_null());
    assert!(get(&cluster, ("", VOLUMES, "reclaimed")).await.is_null());
}

#[tokio::test]
async fn a_stateful_set_waits_for_its_claim_and_finished_pods_do_not_run_again() {
    let cluster = Cluster::idle().await;
    let mut set = workload("db", "image");
    set["spec"]["volumeClaimTemplates"] = json!([claim("data")]);
    let mut job = json!({ "metadata": { "name": "job" }, "spec": { "template": template("job", "image") } });
    job["spec"]["template"]["spec"]["restartPolicy"] = json!("Never");
    let mut history = vec![
        cluster.create("", CLAIMS, claim("valid")).await,
        cluster.create("", "pods", pod("done", "done", "image")).await,
        cluster.create("apps", "statefulsets", set).await,
        cluster.create("batch", "jobs", job).await,
    ];
    for place in [("", "pods", "done"), ("apps", "statefulsets", "db"), ("batch", "jobs", "job")] {
        remove(&cluster, place).await;
    }
    history[0]["metadata"]["name"] = json!("data-db-0");
    history[0]["spec"]["accessModes"] = json!([]);
    history[1]["status"]["phase"] = json!("Succeeded");

    let steps = plan(&cluster, &history, usize::MAX).await.apply(&|_, _| {}).await;
    let failed = errors(&steps);
    assert!(
        failed.len() == 2 && failed[1].starts_with("statefulset.apps/db: it would replace"),
        "{failed:?}"
    );
    assert_eq!(notes(&steps, "pod/done"), "had finished, and would run again");
    assert!(get(&cluster, ("apps", "statefulsets", "db")).await.is_null());
    let job = get(&cluster, ("batch", "jobs", "job")).await;
    assert_eq!(
        job["spec"]["selector"]["matchLabels"]["batch.kubernetes.io/controller-uid"],
        job["metadata"]["uid"]
    );
}
