//! No number in a spec decides how much memory a controller takes or how fast it writes.

use serde_json::{Value, json};
use skiff_apiserver::engine::{Propagation, Target};

use crate::cluster::{Cluster, names, pod, template};

const HUGE: i64 = 2_000_000_000;

fn workload(name: &str, replicas: i64) -> Value {
    let spec = json!({
        "replicas": replicas, "selector": { "matchLabels": { "app": name } }, "template": template(name, "i"),
    });
    json!({ "metadata": { "name": name }, "spec": spec })
}

#[tokio::test]
async fn a_stored_job_with_two_billion_indexes_goes_on_where_it_was() {
    let cluster = Cluster::idle().await;
    let mut template = template("j", "i");
    template["spec"]["restartPolicy"] = "Never".into();
    let spec = json!({
        "completionMode": "Indexed", "completions": HUGE, "parallelism": 2, "template": template,
        "successPolicy": { "rules": [{ "succeededIndexes": "0-1999999999" }] },
    });
    cluster.create("batch", "jobs", json!({ "metadata": { "name": "j" }, "spec": spec })).await;
    let status = cluster.target(("batch", "jobs", "j")).below("status");
    let completed = |job: &mut Value| {
        job["status"]["completedIndexes"] = "0-6,8-1999999000".into();
        Ok(())
    };
    cluster.client.edit(&status, completed).await.unwrap();
    cluster.manage("a");
    let pods = cluster.until_all("", "pods", |pods| pods.len() == 2).await;
    let indexes: Vec<&str> = names(&pods).iter().map(|name| name.split('-').nth(1).unwrap()).collect();
    assert_eq!(indexes, ["1999999001", "7"]);
    cluster.until(("batch", "jobs", "j"), |job| job["status"]["succeeded"] == 1_999_999_000).await;
}

#[tokio::test]
async fn a_workload_over_its_quota_keeps_its_status_and_makes_few_claims() {
    let cluster = Cluster::start().await;
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "pods": "0" } } });
    cluster.create("", "resourcequotas", quota).await;
    cluster.until(("", "resourcequotas", "q"), |quota| quota["status"]["used"]["pods"] == "0").await;
    let mut stateful = workload("s", HUGE);
    stateful["spec"]["podManagementPolicy"] = "Parallel".into();
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    stateful["spec"]["volumeClaimTemplates"] = json!([{ "metadata": { "name": "data" }, "spec": claim }]);
    cluster.create("apps", "statefulsets", stateful).await;
    cluster.create("apps", "replicasets", workload("r", HUGE)).await;
    let set = ("apps", "replicasets", "r");
    let failed = cluster.until(set, |set| set["status"]["conditions"][0]["reason"] == "FailedCreate").await;
    let attempts = |events: &[Value], name: &str| -> i64 {
        let own = events.iter().filter(|event| event["involvedObject"]["name"] == name);
        own.filter(|event| event["reason"] == "FailedCreate")
            .filter_map(|event| event["count"].as_i64())
            .sum()
    };
    cluster.until_all("", "events", |events| attempts(events, "r") >= 5 && attempts(events, "s") >= 2).await;
    assert_eq!(cluster.until(set, |_| true).await, failed);
    assert_eq!(names(&cluster.list("", "persistentvolumeclaims").await), ["data-s-0"]);
}

#[tokio::test]
async fn the_oldest_terminated_pods_go_above_the_threshold() {
    let cluster = Cluster::idle().await;
    cluster.manage_as("a", |manager| manager.with_terminated_pod_gc_threshold(2));
    for name in ["a", "b", "c", "d"] {
        let spec = &template("x", crate::node::DONE)["spec"];
        cluster.create("", "pods", json!({ "metadata": { "name": name }, "spec": spec })).await;
    }
    cluster.until_all("", "pods", |pods| pods.len() == 2).await;
}

#[tokio::test]
async fn custom_objects_go_whichever_versions_are_served() {
    let cluster = Cluster::idle().await;
    let place = ("apiextensions.k8s.io", "customresourcedefinitions", "things.example.com");
    let version = |name: &str, storage: bool| {
        let schema = json!({ "openAPIV3Schema": { "type": "object" } });
        json!({ "name": name, "served": !storage, "storage": storage, "schema": schema })
    };
    let definition = json!({
        "metadata": { "name": place.2 },
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": { "plural": "things", "kind": "Thing" },
            "versions": [version("v1", true), version("v2", false)],
        },
    });
    let define = async || {
        cluster.create(place.0, place.1, definition.clone()).await;
        cluster.until(place, |definition| definition["status"]["conditions"][1]["status"] == "True").await;
        cluster.client.resource("example.com", "things").unwrap()
    };
    let things = define().await;
    cluster.create("", "namespaces", json!({ "metadata": { "name": "doomed" } })).await;
    for namespace in ["default", "doomed"] {
        let thing = json!({ "apiVersion": "example.com/v2", "kind": "Thing", "metadata": { "name": "t" } });
        cluster.client.create(&things, namespace, thing).await.unwrap();
    }
    cluster.delete(("", "namespaces", "doomed"), Propagation::Background).await;
    cluster.until_at(&cluster.target(("", "namespaces", "doomed")), |found| found.is_none()).await;
    assert_eq!(cluster.client.get(&Target::new(&things, "doomed", "t")).await.unwrap_err().code(), 404);

    cluster.edit(place, |definition| definition["spec"]["versions"][1]["served"] = false.into()).await;
    cluster.delete(place, Propagation::Background).await;
    cluster.until_at(&cluster.target(place), |found| found.is_none()).await;
    let things = define().await;
    assert_eq!(cluster.client.get(&Target::new(&things, "default", "t")).await.unwrap_err().code(), 404);
}

#[tokio::test]
async fn an_object_beyond_a_limit_gets_an_event_and_holds_up_no_other() {
    let cluster = Cluster::start().await;
    let list = |count: usize, item: &dyn Fn(usize) -> Value| (0..count).map(item).collect::<Value>();
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let mut stateful = workload("stateful", 1);
    stateful["spec"]["volumeClaimTemplates"] =
        list(101, &|n| json!({ "metadata": { "name": format!("v{n}") }, "spec": claim }));
    cluster.create("apps", "statefulsets", stateful).await;
    let mut large = pod("large", "large", "i");
    let source = json!({ "volumeClaimTemplate": { "spec": claim } });
    large["spec"]["volumes"] = list(101, &|n| json!({ "name": format!("v{n}"), "ephemeral": source }));
    large["spec"]["tolerations"] = list(1001, &|n| json!({ "key": format!("k{n}"), "operator": "Exists" }));
    cluster.create("", "pods", large).await;
    let metric = json!({ "type": "Resource", "resource": { "name": "cpu", "target": { "type": "Utilization", "averageUtilization": 1 } } });
    let target = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "stateful" });
    let spec = json!({ "scaleTargetRef": target, "maxReplicas": 2, "metrics": vec![metric; 65] });
    cluster
        .create(
            "autoscaling",
            "horizontalpodautoscalers",
            json!({ "metadata": { "name": "hpa" }, "spec": spec }),
        )
        .await;

    // Each pod needs a slice of its own, with all ports.
    for number in 1..=26 {
        let mut pod = pod(&format!("web-{number}"), "web", "i");
        pod["spec"]["containers"][0]["ports"][0]["containerPort"] = number.into();
        cluster.create("", "pods", pod).await;
    }
    cluster
        .until_all("", "pods", |all| {
            all.iter().filter(|pod| pod["status"]["podIP"].is_string()).count() == 26
        })
        .await;
    let labels: Value = (0..1001).map(|n| (format!("k{n}"), "v")).collect();
    let spec = json!({ "selector": { "matchLabels": labels }, "minAvailable": 0 });
    cluster
        .create("policy", "poddisruptionbudgets", json!({ "metadata": { "name": "pdb" }, "spec": spec }))
        .await;
    for (name, ports, selector) in [
        ("picky", 1, labels),
        ("wide", 2000, json!({ "app": "web" })),
        ("manual", 1, Value::Null),
        ("plain", 1, json!({ "app": "web" })),
    ] {
        let ports = list(ports, &|n| json!({ "name": format!("p{n}"), "port": n + 1, "targetPort": "web" }));
        let spec = json!({ "selector": selector, "ports": ports });
        cluster.create("", "services", json!({ "metadata": { "name": name }, "spec": spec })).await;
    }
    let subsets = list(
        11,
        &|n| json!({ "addresses": [{ "ip": format!("10.42.9.{}", n + 1) }], "ports": [{ "port": n + 1 }] }),
    );
    let metadata = json!({ "name": "manual", "annotations": { "a": "x".repeat(200_000) } });
    cluster.create("", "endpoints", json!({ "metadata": metadata, "subsets": subsets })).await;

    for (name, reason, limit) in [
        ("stateful", "FailedCreate", "100 volumeClaimTemplates"),
        ("large", "FailedBinding", "100 ephemeral volumes"),
        ("large", "FailedScheduling", "1000 tolerations"),
        ("hpa", "TooManyMetrics", "64 metrics"),
        ("pdb", "NoPods", "1000 requirements"),
        ("picky", "FailedToUpdateEndpointSlices", "1000 requirements"),
        ("wide", "FailedToUpdateEndpointSlices", "50000 ports"),
        ("manual", "FailedToUpdateEndpointSlices", "2097152 bytes"),
    ] {
        let message = cluster.until_event(name, reason).await["message"].to_string();
        assert!(message.contains(&format!("limit of {limit}")), "{message}");
    }
    let slices = cluster.until_all("discovery.k8s.io", "endpointslices", |all| all.len() >= 26).await;
    assert!(names(&slices).iter().all(|name| name.starts_with("plain-")));
    assert!(cluster.list("", "persistentvolumeclaims").await.is_empty());
}
