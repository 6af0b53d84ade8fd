//! The requests of a kubelet, with a node's identity.

use bytes::Bytes;
use serde_json::{Value, json};
use skiff_test_support::wait::expect_that;

use crate::client::{Reply, Server, text};
use crate::node::{ADMIN, PODS, eventually};

const CORE: &str = "/api/v1/namespaces/default";
const STRATEGIC: &str = "strategic-merge-patch+json";
const AS_NODE: [&str; 3] = [ADMIN, "impersonate-user: system:node:n1", "impersonate-group: system:nodes"];

async fn as_node(server: &Server, method: &str, path: &str, body: Value) -> Reply {
    let content = format!("content-type: application/{}", if method == "PATCH" { STRATEGIC } else { "json" });
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    server.call(method, path, &[&AS_NODE[..], &[&content]].concat(), body).await
}

/// A server with the node `n1`, to which the scheduler has bound the pod `p`; that pod.
async fn start() -> (Server, Value) {
    let server = Server::start().await;
    server
        .post(&format!("{CORE}/serviceaccounts"), json!({ "metadata": { "name": "default" } }))
        .await
        .good();
    let node = json!({ "metadata": { "name": "n1" }, "status": { "allocatable": { "cpu": "4" } } });
    as_node(&server, "POST", "/api/v1/nodes", node).await.good();
    let resources = json!({ "requests": { "cpu": "100m" }, "limits": { "cpu": "200m" } });
    let spec = json!({
        "initContainers": [{ "name": "side", "image": "i", "restartPolicy": "Always", "resources": resources }],
        "containers": [{ "name": "c", "image": "i", "resources": resources, "envFrom": [{ "secretRef": { "name": "s" } }] }],
    });
    server.post(PODS, json!({ "metadata": { "name": "p" }, "spec": spec })).await.good();
    server
        .post(
            &format!("{PODS}/p/binding"),
            json!({ "metadata": { "name": "p" }, "target": { "name": "n1" } }),
        )
        .await
        .good();
    let pod = eventually("the node reads its pod", async || {
        as_node(&server, "GET", &format!("{PODS}/p"), Value::Null).await.with_code(200)
    });
    let pod = pod.await.body;
    (server, pod)
}

#[tokio::test]
async fn a_node_lists_and_watches_what_it_needs() {
    let (server, pod) = start().await;
    for (path, code) in [
        (format!("{CORE}/secrets?fieldSelector=metadata.name%3Ds"), 200),
        (format!("{CORE}/configmaps?fieldSelector=metadata.name%3Dkube-root-ca.crt"), 200),
        (format!("{CORE}/secrets?fieldSelector=metadata.name%3Dother"), 403),
        ("/api/v1/pods?fieldSelector=spec.nodeName%3Dn1".to_owned(), 200),
        ("/api/v1/nodes?fieldSelector=metadata.name%3Dn1".to_owned(), 200),
        ("/api/v1/services?fieldSelector=spec.clusterIP!%3DNone".to_owned(), 200),
        ("/apis/node.k8s.io/v1/runtimeclasses?limit=1".to_owned(), 200),
    ] {
        for more in ["", "&watch=true&allowWatchBookmarks=true"] {
            let response = server.send("GET", &format!("{path}{more}"), &AS_NODE, Bytes::new()).await;
            assert_eq!(response.status(), code, "{path}{more}");
        }
    }

    let bound = json!({ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": pod["metadata"]["uid"] });
    let request = json!({ "spec": { "boundObjectRef": bound, "expirationSeconds": 3607 } });
    let token =
        as_node(&server, "POST", &format!("{CORE}/serviceaccounts/default/token"), request).await.good();
    let review = json!({ "spec": { "token": token["status"]["token"] } });
    let review = as_node(&server, "POST", "/apis/authentication.k8s.io/v1/tokenreviews", review).await.good();
    assert_eq!(review["status"]["user"]["extra"]["authentication.kubernetes.io/node-name"], json!(["n1"]));
    let attributes = json!({ "verb": "create", "resource": "nodes", "subresource": "proxy", "name": "n1" });
    let review = json!({ "spec": { "user": "system:apiserver", "groups": ["system:masters"], "resourceAttributes": attributes } });
    let review =
        as_node(&server, "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review).await.good();
    assert_eq!(review["status"]["allowed"], true);
}

#[tokio::test]
async fn a_node_reports_and_deletes_with_uid_preconditions() {
    let (server, pod) = start().await;
    let (uid, status) = (text(&pod, "/metadata/uid"), format!("{PODS}/p/status"));
    let patch = |uid: &str, ip: &str, condition: Value| {
        let ips = json!([{ "ip": ip }, { "$patch": "replace" }]);
        json!({ "metadata": { "uid": uid }, "status": { "podIP": ip, "podIPs": ips, "conditions": [condition], "observedGeneration": 1 } })
    };
    let ready = json!({ "type": "Ready", "status": "True" });
    let first = as_node(&server, "PATCH", &status, patch(uid, "10.42.0.2", ready.clone())).await.good();
    assert_eq!(first["status"]["conditions"].as_array().unwrap().len(), 2, "the scheduler's stays");
    let gone = json!({ "type": "Ready", "$patch": "delete" });
    let second = as_node(&server, "PATCH", &status, patch(uid, "10.42.0.3", gone)).await.good();
    assert_eq!(second["status"]["podIPs"], json!([{ "ip": "10.42.0.3" }]));
    assert_eq!(second["status"]["conditions"].as_array().unwrap().len(), 1);
    assert_eq!(
        (&second["metadata"]["generation"], &second["status"]["observedGeneration"]),
        (&json!(1), &json!(1))
    );
    assert_eq!(as_node(&server, "PATCH", &status, patch("other", "10.42.0.4", ready)).await.code, 409);

    let addresses = json!([{ "type": "InternalIP", "address": "192.0.2.10" }, { "$patch": "replace" }]);
    let node =
        as_node(&server, "PATCH", "/api/v1/nodes/n1/status", json!({ "status": { "addresses": addresses } }))
            .await;
    assert_eq!(node.good()["status"]["addresses"].as_array().unwrap().len(), 1);
    let event = json!({ "metadata": { "name": "e" }, "involvedObject": { "kind": "Node", "name": "n1" }, "count": 1 });
    as_node(&server, "POST", &format!("{CORE}/events"), event).await.good();
    assert_eq!(
        as_node(&server, "PATCH", &format!("{CORE}/events/e"), json!({ "count": 2 })).await.good()["count"],
        2
    );

    let eviction = json!({ "metadata": { "name": "p" }, "deleteOptions": { "preconditions": { "resourceVersion": second["metadata"]["resourceVersion"] } } });
    server.post(&format!("{PODS}/p/eviction"), eviction).await.good();
    let evicted = server.get(&format!("{PODS}/p")).await.good();
    assert!(evicted["status"]["conditions"].to_string().contains("EvictionByEvictionAPI"), "{evicted}");
    assert_eq!(evicted["metadata"]["generation"], 2);
    let options = |uid: &str| json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": uid } });
    assert_eq!(as_node(&server, "DELETE", &format!("{PODS}/p"), options("other")).await.code, 409);
    as_node(&server, "DELETE", &format!("{PODS}/p"), options(uid)).await.good();
    assert_eq!(server.get(&format!("{PODS}/p")).await.code, 404);
}

#[tokio::test]
async fn only_a_change_of_the_spec_is_a_new_generation() {
    let (server, _) = start().await;
    crate::node::pod(&server, "bound", "n1", &["c"]).await;
    for (subresource, patch, generation) in [
        ("/status", json!({ "status": { "phase": "Running" } }), 1),
        ("", json!({ "metadata": { "labels": { "a": "b" } } }), 1),
        ("/resize", json!({}), 1),
        ("/status", json!({ "status": { "podIP": "10.42.0.2" } }), 1),
        (
            "/ephemeralcontainers",
            json!({ "spec": { "ephemeralContainers": [{ "name": "e", "image": "i" }] } }),
            2,
        ),
        ("", json!({ "spec": { "activeDeadlineSeconds": 60 } }), 3),
    ] {
        let pod =
            server.patch(&format!("{PODS}/bound{subresource}"), STRATEGIC, &patch.to_string()).await.good();
        assert_eq!(pod["metadata"]["generation"], generation, "{patch}");
    }
}

#[tokio::test]
async fn a_resize_changes_cpu_and_memory_within_the_limits_of_the_namespace() {
    let (server, _) = start().await;
    let resize = async |list: &str, name: &str, resources: Value| {
        let patch = json!({ "spec": { list: [{ "name": name, "resources": resources }] } });
        server.patch(&format!("{PODS}/p/resize"), STRATEGIC, &patch.to_string()).await
    };
    let resized = resize("initContainers", "side", json!({ "limits": { "cpu": "300m" } })).await.good();
    assert_eq!(resized["spec"]["initContainers"][0]["resources"]["limits"]["cpu"], "300m");
    assert_eq!(resized["metadata"]["generation"], 2);
    for (resources, why) in [
        (json!({ "limits": null }), "resource limits cannot be removed"),
        (json!({ "requests": { "cpu": "1" } }), "must be less than or equal to cpu limit"),
        (json!({ "limits": { "ephemeral-storage": "1Gi" } }), "only cpu and memory resources are mutable"),
    ] {
        let refused = resize("containers", "c", resources).await;
        assert!(refused.bad().2.contains(why), "{}", refused.body);
    }
    crate::node::pod(&server, "free", "n1", &["c"]).await;
    let patch =
        json!({ "spec": { "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }] } });
    let refused = server.patch(&format!("{PODS}/free/resize"), STRATEGIC, &patch.to_string()).await;
    assert!(refused.bad().2.contains("Pod QOS Class may not change"), "{}", refused.body);

    let hard = json!({ "limits.cpu": "1" });
    server
        .post(
            &format!("{CORE}/resourcequotas"),
            json!({ "metadata": { "name": "q" }, "spec": { "hard": hard } }),
        )
        .await
        .good();
    let range = json!({ "limits": [{ "type": "Container", "max": { "cpu": "3" } }] });
    server
        .post(&format!("{CORE}/limitranges"), json!({ "metadata": { "name": "l" }, "spec": range }))
        .await
        .good();
    for (cpu, why) in
        [("2", "exceeded quota: q, requested: limits.cpu=1800m"), ("4", "maximum cpu usage per Container")]
    {
        let patch =
            json!({ "spec": { "containers": [{ "name": "c", "resources": { "limits": { "cpu": cpu } } }] } });
        eventually(&format!("the resize is refused with {why:?}"), async || {
            let reply =
                server.patch(&format!("{PODS}/p/resize?dryRun=All"), STRATEGIC, &patch.to_string()).await;
            expect_that(reply.body, |body| {
                body["message"].as_str().is_some_and(|message| message.contains(why))
            })
        })
        .await;
    }
}
