//! The admission of claims, and what a node may do with the storage objects of its pods.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::client::{Reply, Server, text};
use crate::node::{ADMIN, PODS};

const CORE: &str = "/api/v1/namespaces/default";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const STORAGE: &str = "/apis/storage.k8s.io/v1";
const MERGE: &str = "merge-patch+json";
const DRIVER: &str = "csi.example.com";

async fn as_node(server: &Server, node: &str, method: &str, path: &str, body: Value) -> Reply {
    let user = format!("impersonate-user: system:node:{node}");
    let content = format!("content-type: application/{}", if method == "PATCH" { MERGE } else { "json" });
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    server.call(method, path, &[ADMIN, &user, "impersonate-group: system:nodes", &content], body).await
}

fn named(name: &str, spec: Value) -> Value {
    json!({ "metadata": { "name": name }, "spec": spec })
}

fn claim(name: &str) -> Value {
    named(
        name,
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } }),
    )
}

/// Creates an object, and waits until the watch cache has it.
async fn create(server: &Server, collection: &str, object: Value) -> Value {
    let created = server.post(collection, object).await.good();
    let version = text(&created, "/metadata/resourceVersion");
    server
        .get(&format!("{collection}?resourceVersion={version}&resourceVersionMatch=NotOlderThan"))
        .await
        .good();
    created
}

#[tokio::test]
async fn only_a_bound_claim_of_a_class_that_allows_it_grows() {
    let server = Server::start().await;
    let classes = format!("{STORAGE}/storageclasses");
    let annotations = json!({ "storageclass.beta.kubernetes.io/is-default-class": "true" });
    let metadata = json!({ "name": "grows", "annotations": annotations });
    create(
        &server,
        &classes,
        json!({ "metadata": metadata, "provisioner": DRIVER, "allowVolumeExpansion": true }),
    )
    .await;
    let (mut grows, mut classless) = (claim("grows"), claim("classless"));
    classless["spec"]["storageClassName"] = "".into();
    for claim in [&mut grows, &mut classless] {
        claim["spec"]["volumeName"] = "v".into();
    }
    let grows = server.post(CLAIMS, grows).await.good();
    assert_eq!(grows["spec"]["storageClassName"], "grows");
    assert_eq!(grows["metadata"]["finalizers"], json!(["kubernetes.io/pvc-protection"]));
    assert_eq!(server.post(CLAIMS, classless).await.good()["spec"]["storageClassName"], "");

    let larger = r#"{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}"#;
    let grow = async |name: &str| server.patch(&format!("{CLAIMS}/{name}"), MERGE, larger).await;
    assert_eq!(grow("grows").await.code, 422);
    for name in ["grows", "classless"] {
        let bound = r#"{"status":{"phase":"Bound","capacity":{"storage":"1Gi"}}}"#;
        server.patch(&format!("{CLAIMS}/{name}/status"), MERGE, bound).await.good();
    }
    grow("grows").await.good();
    let refused = grow("classless").await;
    assert!(refused.bad().2.contains("only dynamically provisioned pvc can be resized"), "{}", refused.body);
}

#[tokio::test]
async fn a_node_reaches_the_storage_of_its_own_pods_and_no_other() {
    let server = Server::start().await;
    create(&server, &format!("{CORE}/serviceaccounts"), json!({ "metadata": { "name": "default" } })).await;
    for name in ["stage", "publish", "expand", "inline", "controller"] {
        create(&server, &format!("{CORE}/secrets"), json!({ "metadata": { "name": name } })).await;
    }
    let secret = |name: &str| json!({ "namespace": "default", "name": name });
    for name in ["data", "p-scratch", "unused"] {
        let mut claim = claim(name);
        claim["spec"]["volumeName"] = name.into();
        create(&server, CLAIMS, claim).await;
        let csi = json!({
            "driver": DRIVER, "volumeHandle": name, "controllerPublishSecretRef": secret("controller"),
            "nodeStageSecretRef": secret("stage"), "nodePublishSecretRef": secret("publish"),
            "nodeExpandSecretRef": secret("expand"),
        });
        let claim_ref = json!({ "namespace": "default", "name": name });
        let spec = json!({ "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Gi" }, "claimRef": claim_ref, "csi": csi });
        create(&server, VOLUMES, named(name, spec)).await;
    }
    let driver = named(DRIVER, json!({ "tokenRequests": [{ "audience": "vault" }] }));
    create(&server, &format!("{STORAGE}/csidrivers"), driver).await;
    let attachments = format!("{STORAGE}/volumeattachments");
    let attachment =
        json!({ "attacher": DRIVER, "nodeName": "n1", "source": { "persistentVolumeName": "data" } });
    create(&server, &attachments, named("a", attachment)).await;
    let volumes = json!([
        { "name": "data", "persistentVolumeClaim": { "claimName": "data" } },
        { "name": "scratch", "ephemeral": { "volumeClaimTemplate": { "spec": claim("")["spec"] } } },
        { "name": "inline", "csi": { "driver": "inline.example.com", "nodePublishSecretRef": { "name": "inline" } } },
    ]);
    let spec = json!({ "nodeName": "n1", "volumes": volumes, "containers": [{ "name": "c", "image": "i" }] });
    let pod = create(&server, PODS, named("p", spec)).await;

    let get = async |node: &str, path: &str| as_node(&server, node, "GET", path, Value::Null).await.code;
    let secrets = format!("{CORE}/secrets");
    let collections: [(&str, &[&str], &str); 4] = [
        (CLAIMS, &["data", "p-scratch"], "unused"),
        (VOLUMES, &["data", "p-scratch"], "unused"),
        (&secrets, &["stage", "publish", "expand", "inline"], "controller"),
        (&attachments, &["a"], "missing"),
    ];
    for (collection, own, other) in collections {
        for path in own.iter().map(|name| format!("{collection}/{name}")) {
            assert_eq!((get("n1", &path).await, get("n2", &path).await), (200, 403), "{path}");
        }
        for path in [collection.to_owned(), format!("{collection}/{other}")] {
            assert_eq!(get("n1", &path).await, 403, "{path}");
        }
    }
    assert_eq!(get("n2", &format!("{STORAGE}/csidrivers")).await, 200);

    let patch =
        async |node: &str, path: &str, body: Value| as_node(&server, node, "PATCH", path, body).await.code;
    let status = format!("{CLAIMS}/data/status");
    let expanding = json!({ "status": {
        "capacity": { "storage": "2Gi" }, "allocatedResourceStatuses": { "storage": "NodeResizeInProgress" },
        "conditions": [{ "type": "FileSystemResizePending", "status": "True" }],
    } });
    assert_eq!(patch("n2", &status, expanding.clone()).await, 403);
    assert_eq!(patch("n1", &status, expanding).await, 200);
    assert_eq!(patch("n1", &status, json!({ "status": { "phase": "Lost" } })).await, 403);
    for path in [format!("{CLAIMS}/data"), format!("{VOLUMES}/data"), format!("{attachments}/a/status")] {
        assert_eq!(
            patch("n1", &path, json!({ "metadata": { "labels": { "a": "b" } } })).await,
            403,
            "{path}"
        );
    }

    let (csi_nodes, csi_node) = (format!("{STORAGE}/csinodes"), named("n1", json!({ "drivers": [] })));
    assert_eq!(as_node(&server, "n2", "POST", &csi_nodes, csi_node.clone()).await.code, 403);
    as_node(&server, "n1", "POST", &csi_nodes, csi_node).await.good();
    let registered = json!({ "spec": { "drivers": [{ "name": DRIVER, "nodeID": "1" }] } });
    for (node, code) in [("n2", 403), ("n1", 200)] {
        assert_eq!(patch(node, &format!("{csi_nodes}/n1"), registered.clone()).await, code);
    }

    let bound = json!({ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": pod["metadata"]["uid"] });
    for (audience, code) in [("vault", 201), ("other", 403)] {
        let request = json!({ "spec": { "audiences": [audience], "boundObjectRef": bound } });
        let reply =
            as_node(&server, "n1", "POST", &format!("{CORE}/serviceaccounts/default/token"), request).await;
        assert_eq!(reply.code, code, "{}", reply.body);
    }
}
