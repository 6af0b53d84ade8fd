//! The manifests directory takes what K3s's takes.

use serde_json::{Value, json};
use skiff_apiserver::Client;

use crate::addons::{addon_event, deploy};
use crate::cluster::{Cluster, Place, template, workload};

const DEPLOYMENT: Place<'_> = ("apps", "deployments", "a");
const JOB: Place<'_> = ("batch", "jobs", "a");

struct Fixture(Cluster, tempfile::TempDir);

impl Fixture {
    async fn start() -> Fixture {
        Fixture(Cluster::idle().await, tempfile::tempdir().unwrap())
    }

    /// Starts the deploy controller with these objects in one file.
    async fn deploy(&self, objects: &[&Value]) {
        let text: String = objects.iter().map(|object| format!("---\n{object}\n")).collect();
        std::fs::write(self.1.path().join("app.yaml"), text).unwrap();
        deploy(&self.0, self.1.path(), &[]).await;
    }

    async fn get(&self, place: Place<'_>) -> Value {
        self.0.client.get(&self.0.target(place)).await.unwrap()
    }

    async fn uid(&self, place: Place<'_>) -> Value {
        self.get(place).await["metadata"]["uid"].take()
    }
}

fn object(api_version: &str, kind: &str, mut fields: Value) -> Value {
    (fields["apiVersion"], fields["kind"]) = (api_version.into(), kind.into());
    fields["metadata"]["name"] = "a".into();
    fields
}

fn job(image: &str) -> Value {
    let mut job = object("batch/v1", "Job", json!({ "spec": { "template": template("a", image) } }));
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    job
}

fn container(workload: &mut Value) -> &mut Value {
    &mut workload["spec"]["template"]["spec"]["containers"][0]
}

#[tokio::test]
async fn stray_fields_are_dropped_and_named() {
    let fixture = Fixture::start().await;
    let mut deployment = object("apps/v1", "Deployment", workload("a", "i"));
    container(&mut deployment)["securityContext"] = json!({ "runAsUser": 1, "fsGroup": 1 });
    deployment["metadata"]["annotations"] = json!({ "scrape": true, "port": "80" });
    let custom =
        object("k3s.cattle.io/v1", "Addon", json!({ "spec": { "source": "x", "sauce": "hunter2" } }));
    let namespace = object("v1", "Namespace", json!({ "metadata": { "namespace": "b" } }));
    fixture.deploy(&[&deployment, &custom, &namespace]).await;
    let mut stored = fixture.get(DEPLOYMENT).await;
    assert_eq!(container(&mut stored)["securityContext"], json!({ "runAsUser": 1 }));
    assert_eq!(stored["metadata"]["annotations"]["port"], "80");
    assert_eq!(fixture.get(("k3s.cattle.io", "addons", "a")).await["spec"], json!({ "source": "x" }));
    fixture.get(("", "namespaces", "a")).await;
    let message = addon_event(&fixture.0, "app", "IgnoredField").await["message"].to_string();
    for field in ["containers[0].securityContext.fsGroup", "annotations[scrape]", "spec.sauce"] {
        assert!(message.contains(field) && !message.contains("hunter2"), "{message}");
    }
}

#[tokio::test]
async fn the_last_file_of_an_object_counts_and_the_other_is_named() {
    let fixture = Fixture::start().await;
    let config_map = |value: &str| object("v1", "ConfigMap", json!({ "data": { "key": value } }));
    std::fs::write(fixture.1.path().join("app-config.yaml"), config_map("first").to_string()).unwrap();
    fixture.deploy(&[&config_map("last")]).await;
    let message = addon_event(&fixture.0, "app", "OverwrittenObject").await["message"].to_string();
    assert!(message.contains("app-config.yaml: ConfigMap default/a"), "{message}");
    assert_eq!(fixture.get(("", "configmaps", "a")).await["data"]["key"], "last");
}

#[tokio::test]
async fn repeated_entries_are_kept_in_order_beside_those_of_others() {
    let fixture = Fixture::start().await;
    let env = |text: &str| -> Value {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| json!({ "name": name, "value": value })).collect()
    };
    let (mut deployment, mut job) = (object("apps/v1", "Deployment", workload("a", "i")), job("i"));
    container(&mut deployment)["env"] = env("A=1 B=$(A) A=2 C=3");
    container(&mut job)["ports"] = json!([{ "name": "a", "containerPort": 80 }, { "name": "b", "containerPort": 80, "protocol": "TCP" }]);
    fixture.deploy(&[&deployment, &job]).await;
    let mut created = fixture.get(JOB).await;
    assert_eq!(container(&mut created)["ports"][1]["name"], "b");
    let edit = move |deployment: &mut Value| {
        container(deployment)["env"] = env("OTHER=0 A=1 B=$(A) A=2 C=3");
        deployment["spec"]["replicas"] = 5.into();
    };
    let edited = fixture.0.edit(DEPLOYMENT, edit).await;
    fixture.deploy(&[&deployment, &job]).await;
    assert_eq!(fixture.get(DEPLOYMENT).await, edited, "a restart changes nothing");
    for text in ["A=1 A=4 B=5 B=6", "A=7", "A=7 D=8 D=9", "E=1"] {
        container(&mut deployment)["env"] = env(text);
        fixture.deploy(&[&deployment, &job]).await;
        let mut stored = fixture.get(DEPLOYMENT).await;
        assert_eq!(container(&mut stored)["env"], env(&format!("OTHER=0 {text}")));
        assert_eq!(stored["spec"]["replicas"], 5);
    }
    assert_eq!(fixture.get(JOB).await, created);
}

#[tokio::test]
async fn only_the_kinds_that_k3s_replaces_are_replaced_and_only_by_a_valid_object() {
    let fixture = Fixture::start().await;
    let set = |kind| ["old", "new"].map(|app| object("apps/v1", kind, workload(app, "i")));
    let secret = |type_| object("v1", "Secret", json!({ "type": type_ }));
    let service = |type_: &str, ip: Option<&str>| {
        object(
            "v1",
            "Service",
            json!({ "spec": { "type": type_, "clusterIP": ip, "ports": [{ "port": 80 }] } }),
        )
    };
    let map = |value| object("v1", "ConfigMap", json!({ "immutable": true, "data": { "a": value } }));
    let mut more_completions = job("i");
    more_completions["spec"]["completions"] = 3.into();
    for ((group, plural), [old, new], is_replaced) in [
        (("batch", "jobs"), [job("i"), more_completions], false),
        (("batch", "jobs"), [job("i"), job("")], false),
        (("batch", "jobs"), [job("i"), job("new")], true),
        (("apps", "deployments"), set("Deployment"), true),
        (("apps", "daemonsets"), set("DaemonSet"), true),
        (("apps", "statefulsets"), set("StatefulSet"), false),
        (("", "secrets"), ["Opaque", "kubernetes.io/tls"].map(secret), false),
        (("", "secrets"), ["Opaque", "example.com/own"].map(secret), true),
        (("", "services"), [service("ClusterIP", Some("None")), service("NodePort", None)], true),
        (("", "configmaps"), ["old", "new"].map(map), false),
    ] {
        fixture.deploy(&[&old]).await;
        let before = fixture.uid((group, plural, "a")).await;
        fixture.deploy(&[&new]).await;
        assert_eq!(fixture.uid((group, plural, "a")).await != before, is_replaced, "{new}");
    }
    let foreign = fixture.0.create("", "secrets", secret("Opaque")).await;
    fixture.deploy(&[&secret("example.com/own")]).await;
    assert_eq!(fixture.get(("", "secrets", "a")).await, foreign);
}

#[tokio::test]
async fn a_field_that_k3s_wrote_goes_when_it_leaves_the_file() {
    for is_first_applied_unchanged in [false, true] {
        let fixture = Fixture::start().await;
        let (mut deployment, job) = (object("apps/v1", "Deployment", workload("a", "i")), job("i"));
        container(&mut deployment)["env"] = json!([{ "name": "DEBUG", "value": "all" }]);
        // This leaves an Addon with the file's checksum.
        fixture.deploy(&[&deployment, &job]).await;
        let k3s = Client::new(fixture.0.server.clone(), "system:admin", "deploy@n1");
        for (place, object) in [(DEPLOYMENT, &deployment), (JOB, &job)] {
            let mut object = object.clone();
            object["metadata"]["labels"] = fixture.get(place).await["metadata"]["labels"].take();
            fixture.0.delete(place, skiff_apiserver::engine::Propagation::Background).await;
            k3s.create(&fixture.0.target(place).resource, "default", object).await.unwrap();
        }
        let mut expected = fixture.0.edit(DEPLOYMENT, |object| object["spec"]["replicas"] = 5.into()).await;
        let uid = fixture.uid(JOB).await;
        if is_first_applied_unchanged {
            fixture.deploy(&[&deployment, &job]).await;
            assert_eq!(fixture.get(DEPLOYMENT).await["spec"], expected["spec"]);
        }
        for object in [&mut deployment, &mut expected] {
            container(object).as_object_mut().unwrap().remove("env");
        }
        fixture.deploy(&[&deployment, &job]).await;
        assert_eq!(fixture.get(DEPLOYMENT).await["spec"], expected["spec"]);
        assert_eq!(fixture.uid(JOB).await, uid);
    }
}
