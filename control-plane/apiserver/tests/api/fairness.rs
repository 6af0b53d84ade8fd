//! Who is served where too many ask.

use bytes::Bytes;
use serde_json::{Value, json};
use skiff_test_support::wait::expect_eq;

use crate::client::{Reply, Server, text};
use crate::node::eventually;

const FLOWCONTROL: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Users of the group `devs`.
fn dev(name: &str) -> [String; 3] {
    [
        "x-test-certificate: admin".into(),
        format!("impersonate-user: {name}"),
        "impersonate-group: devs".into(),
    ]
}

async fn ask(server: &Server, name: &str) -> Reply {
    let headers = dev(name);
    server.call("GET", MAPS, &headers.each_ref().map(String::as_str), Bytes::new()).await
}

/// Begins a request without its end: one for an object that does not come, or one that waits for its turn.
async fn begin(server: &Server, method: &str, name: &str) -> tokio::net::TcpStream {
    let [shown, user, group] = &dev(name);
    let length = if method == "POST" { "content-length: 9" } else { "accept: */*" };
    server.begin(method, MAPS, &[shown, user, group, length]).await
}

/// A server where all `devs` together have one seat, and each of them may have one request that waits.
async fn crowded() -> Server {
    let server = Server::with_seats(1).await;
    server.run();
    // So many queues that no two users share one.
    let queuing = json!({ "queues": 10_000_000, "handSize": 1, "queueLengthLimit": 1 });
    let limited = json!({
        "nominalConcurrencyShares": 1,
        "borrowingLimitPercent": 0,
        "limitResponse": { "type": "Queue", "queuing": queuing },
    });
    let level = json!({ "metadata": { "name": "small" }, "spec": { "type": "Limited", "limited": limited } });
    let level = server.post(&format!("{FLOWCONTROL}/prioritylevelconfigurations"), level).await.good();
    let devs = json!({ "kind": "Group", "group": { "name": "devs" } });
    let all = json!({ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"] });
    let schema = json!({ "metadata": { "name": "devs" }, "spec": {
        "matchingPrecedence": 50,
        "priorityLevelConfiguration": { "name": "small" },
        "distinguisherMethod": { "type": "ByUser" },
        "rules": [{ "subjects": [devs], "resourceRules": [all] }],
    }});
    let schema = server.post(&format!("{FLOWCONTROL}/flowschemas"), schema).await.good();
    let binding = json!({
        "metadata": { "name": "devs" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit" },
        "subjects": [{ "kind": "Group", "name": "devs", "apiGroup": "rbac.authorization.k8s.io" }],
    });
    server.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).await.good();
    // All of them are followed, not asked for.
    loop {
        let reply = ask(&server, "jane").await;
        let id = reply.headers.get("x-kubernetes-pf-flowschema-uid");
        if reply.code == 200 && id.is_some_and(|id| id == text(&schema, "/metadata/uid")) {
            assert_eq!(reply.headers["x-kubernetes-pf-prioritylevel-uid"], text(&level, "/metadata/uid"));
            return server;
        }
    }
}

/// Waits until so many `devs` wait, and so many have seats.
async fn until(server: &Server, waiting: &str, working: &str) {
    eventually("so many requests wait and execute", async || {
        let table = server.get("/debug/api_priority_and_fairness/dump_priority_levels").await.body;
        let line = table.as_str().unwrap().lines().find(|line| line.starts_with("small,")).unwrap();
        let level: Vec<&str> = line.split(',').map(str::trim).collect();
        expect_eq((level[4], level[5]), (waiting, working))
    })
    .await;
}

#[tokio::test]
async fn a_flood_of_one_user_stops_nobody_else() {
    let server = crowded().await;
    let held = begin(&server, "POST", "flood").await;
    until(&server, "0", "1").await;
    let meanwhile = async {
        until(&server, "2", "1").await;
        let refused = ask(&server, "flood").await;
        let message = "Too many requests, please try again later.";
        assert_eq!(refused.bad(), (429, "TooManyRequests", message));
        assert_eq!(refused.headers["retry-after"], "1");
        assert!(refused.headers.contains_key("x-kubernetes-pf-flowschema-uid"));
        server.get(MAPS).await.good();
        let scheduler = ["x-test-certificate: kube-scheduler"];
        server.call("GET", "/api/v1/nodes", &scheduler, Bytes::new()).await.good();
        let queues = server.get("/debug/api_priority_and_fairness/dump_queues").await.body;
        assert_eq!(queues.as_str().unwrap().lines().filter(|line| line.starts_with("small,")).count(), 2);
        drop(held);
    };
    let (flood, other, ()) = futures::join!(ask(&server, "flood"), ask(&server, "other"), meanwhile);
    flood.good();
    other.good();
    until(&server, "0", "0").await;
    let metrics = server.get("/metrics").await.body;
    let metrics = metrics.as_str().unwrap();
    let level = "priority_level=\"small\"";
    for line in [
        format!("apiserver_flowcontrol_nominal_limit_seats{{{level}}} 1"),
        format!(
            "apiserver_flowcontrol_rejected_requests_total{{flow_schema=\"devs\",{level},reason=\"queue-full\"}} 1"
        ),
    ] {
        assert!(metrics.contains(&line), "{line} in {metrics}");
    }
}

#[tokio::test]
async fn who_gives_up_leaves_his_place() {
    let server = crowded().await;
    let held = begin(&server, "POST", "flood").await;
    until(&server, "0", "1").await;
    let waiting = begin(&server, "GET", "flood").await;
    until(&server, "1", "1").await;
    drop(waiting);
    until(&server, "0", "1").await;
    let end = async {
        until(&server, "1", "1").await;
        drop(held);
    };
    futures::join!(ask(&server, "flood"), end).0.good();
}

/// Waits until something in an object is as it should be.
async fn follow(server: &Server, path: &str, field: &str, wanted: Value) {
    while server.get(path).await.good().pointer(field) != Some(&wanted) {}
}

#[tokio::test]
async fn what_every_cluster_has_is_repaired_unless_users_took_it_over() {
    let server = Server::start().await;
    server.run();
    let path = |name: &str| format!("{FLOWCONTROL}/prioritylevelconfigurations/{name}");
    let own = json!({
        "metadata": { "annotations": { "apf.kubernetes.io/autoupdate-spec": "false" } },
        "spec": { "limited": { "nominalConcurrencyShares": 7 } },
    });
    server.patch(&path("workload-low"), "merge-patch+json", &own.to_string()).await.good();
    let change = json!({ "spec": own["spec"] }).to_string();
    server.patch(&path("system"), "merge-patch+json", &change).await.good();
    let shares = "/spec/limited/nominalConcurrencyShares";
    follow(&server, &path("system"), shares, 30.into()).await;
    assert_eq!(server.get(&path("workload-low")).await.good().pointer(shares), Some(&json!(7)));
    let refused = server.patch(&path("catch-all"), "merge-patch+json", &change).await;
    assert!(refused.bad().2.ends_with("spec of 'catch-all' must equal the fixed value"), "{}", refused.body);
}

#[tokio::test]
async fn a_schema_says_whether_it_leads_to_a_level() {
    let server = Server::start().await;
    server.run();
    let (levels, schemas) =
        (format!("{FLOWCONTROL}/prioritylevelconfigurations"), format!("{FLOWCONTROL}/flowschemas"));
    let user = json!({ "kind": "User", "user": { "name": "jane" } });
    let rule = json!({ "verbs": ["get"], "nonResourceURLs": ["/version"] });
    let mut schema = json!({ "metadata": { "name": "lost" }, "spec": {
        "matchingPrecedence": 1,
        "priorityLevelConfiguration": { "name": "later" },
        "rules": [{ "subjects": [user], "nonResourceRules": [rule] }],
    }});
    let refused = server.post(&schemas, schema.clone()).await;
    let why = "spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt' may have \
               matchingPrecedence 1";
    let message = format!("FlowSchema.flowcontrol.apiserver.k8s.io \"lost\" is invalid: {why}");
    assert_eq!(refused.bad(), (422, "Invalid", message.as_str()));
    schema["spec"].as_object_mut().unwrap().remove("matchingPrecedence");
    let made = server.post(&schemas, schema).await.good();
    assert_eq!(made["spec"]["matchingPrecedence"], 1000);

    let (lost, message) = (format!("{schemas}/lost"), "/status/conditions/0/message");
    let beginning = "This FlowSchema references the PriorityLevelConfiguration object named \"later\"";
    follow(&server, &lost, message, format!("{beginning} but there is no such object").into()).await;
    let level = json!({ "metadata": { "name": "later" }, "spec": {
        "type": "Limited", "limited": { "limitResponse": { "type": "Queue", "queuing": {} } },
    }});
    let made = server.post(&levels, level).await.good();
    let queuing = json!({ "queues": 64, "handSize": 8, "queueLengthLimit": 50 });
    assert_eq!(made["spec"]["limited"]["limitResponse"]["queuing"], queuing);
    assert_eq!(made["spec"]["limited"]["nominalConcurrencyShares"], 30);
    follow(&server, &lost, message, format!("{beginning} and it exists").into()).await;
    assert_eq!(server.get(&lost).await.good()["status"]["conditions"][0]["status"], "False");
}
