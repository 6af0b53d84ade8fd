//! What cannot be recorded from kube-apiserver 1.34: later behaviour, concurrency, time, the audit log.

use futures::future::join_all;
use serde_json::{Value, json};
use skiff_apiserver::audit::Audit;

use super::{pod, send, start};
use crate::audits::Kept;
use crate::client::Server;

const CREATE_POD: &str = "POST /api/v1/namespaces/default/pods";

async fn label(server: &Server, name: &str, value: &str) {
    let labels = json!({ format!("pod-security.kubernetes.io/{name}"): value });
    send(
        server,
        "PATCH merge-patch+json /api/v1/namespaces/default",
        json!({ "metadata": { "labels": labels } }),
    )
    .await
    .good();
}

#[tokio::test]
async fn concurrent_requests_fill_a_quota_exactly() {
    let server = start(&json!({})).await;
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "count/configmaps": "50" } } });
    send(&server, "POST /api/v1/namespaces/default/resourcequotas", quota).await.good();
    let create = |number| {
        server.post(
            "/api/v1/namespaces/default/configmaps",
            json!({ "metadata": { "name": format!("m{number}") } }),
        )
    };
    let replies = join_all((0..80).map(create)).await;
    assert_eq!([201, 403].map(|code| replies.iter().filter(|reply| reply.code == code).count()), [50, 30]);
}

#[tokio::test]
async fn pod_security_relaxes_for_user_namespaces_from_1_35_on() {
    let server = start(&json!({ "disable": "ServiceAccount" })).await;
    let context = json!({
        "runAsUser": 0, "procMount": "Unmasked", "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] },
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    let spec = json!({
        "hostUsers": false, "containers": [{ "name": "c", "image": "i", "securityContext": context }],
        "volumes": [{ "name": "v", "image": { "reference": "i" } }],
    });
    for (level, version, reasons) in [
        ("baseline", "v1.34", &["procMount"][..]),
        ("baseline", "v1.35", &[]),
        ("restricted", "v1.34", &["procMount", "runAsNonRoot != true", "runAsUser=0"]),
        ("restricted", "latest", &["procMount"]),
    ] {
        label(&server, "enforce", level).await;
        label(&server, "enforce-version", version).await;
        let reply = send(&server, &format!("{CREATE_POD}?dryRun=All"), pod("p", spec.clone())).await;
        let message = reply.body["message"].as_str().unwrap_or_default();
        let violations =
            message.split_once(&format!("{version}\": ")).map(|(_, violations)| violations.split("), "));
        let found: Vec<&str> =
            violations.into_iter().flatten().map(|one| one.split_once(" (").unwrap().0).collect();
        assert_eq!((&found[..], reply.code == 201), (reasons, reasons.is_empty()), "{message}");
    }
    // An allowed source does not cover for a second one: validation rejects the pair.
    let volumes = json!([{ "name": "v", "emptyDir": {}, "hostPath": { "path": "/" } }]);
    let refused = send(&server, CREATE_POD, pod("p", json!({ "volumes": volumes }))).await;
    assert!(refused.bad().2.contains("may not specify more than 1 volume type"), "{}", refused.body);
}

#[tokio::test]
async fn pod_security_annotates_the_audit_log() {
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, verbs: [create]}]}";
    let kept = Kept::default();
    let audit = Audit::new(policy.as_bytes(), Box::new(kept.clone())).unwrap();
    let server = Server::with_audit(Some(audit)).await;
    server
        .post("/api/v1/namespaces/default/serviceaccounts", json!({ "metadata": { "name": "default" } }))
        .await
        .good();
    label(&server, "audit", "baseline").await;
    let reply = send(&server, CREATE_POD, pod("p", json!({ "hostPID": true }))).await;
    assert_eq!((reply.code, reply.headers.get("warning")), (201, None));
    let annotations = kept.take().pop().unwrap()["annotations"].take();
    assert_eq!(annotations["pod-security.kubernetes.io/enforce-policy"], "privileged:latest");
    assert_eq!(
        annotations["pod-security.kubernetes.io/audit-violations"],
        "would violate PodSecurity \"baseline:latest\": host namespaces (hostPID=true)"
    );
}

#[tokio::test]
async fn a_resize_must_suit_the_node() {
    let server = start(&json!({ "disable": "ServiceAccount" })).await;
    let node = json!({ "metadata": { "name": "n1" }, "status": { "allocatable": { "cpu": "2" } } });
    send(&server, "POST /api/v1/nodes", node).await.good();
    let container = |name: &str, cpu: &str| json!([{ "name": name, "image": "i", "resources": { "requests": { "cpu": cpu } } }]);
    let spec = json!({ "nodeName": "n1", "initContainers": container("init", "1"), "containers": container("c", "1") });
    send(&server, CREATE_POD, pod("p", spec)).await.good();
    let resize = async |spec: Value| {
        let request = "PATCH strategic-merge-patch+json /api/v1/namespaces/default/pods/p/resize";
        send(&server, request, json!({ "spec": spec })).await
    };
    let refused = resize(json!({ "containers": container("c", "3") })).await;
    let why = "node didn't have enough allocatable resources: cpu, requested: 3000, allocatable: 2000";
    assert!(refused.bad().2.ends_with(why), "{}", refused.body);
    assert_eq!(refused.body["details"]["causes"][0]["reason"], "NodeCapacity");

    let (init, feature) =
        (json!({ "initContainers": container("init", "2") }), "InPlacePodVerticalScalingInitContainers");
    let refused = resize(init.clone()).await;
    assert!(refused.bad().2.contains(&format!("requires features {feature} which")), "{}", refused.body);
    let status = json!({ "status": { "declaredFeatures": [feature] } });
    send(&server, "PATCH merge-patch+json /api/v1/nodes/n1/status", status).await.good();
    resize(init).await.good();
}

#[tokio::test]
async fn a_pod_gets_the_zone_of_its_node() {
    let server = start(&json!({ "disable": "ServiceAccount" })).await;
    let labels = json!({ "topology.kubernetes.io/zone": "z", "kubernetes.io/hostname": "n1" });
    send(&server, "POST /api/v1/nodes", json!({ "metadata": { "name": "n1", "labels": labels } }))
        .await
        .good();
    send(&server, CREATE_POD, pod("placed", json!({ "nodeName": "n1" }))).await.good();
    send(&server, CREATE_POD, pod("bound", json!({}))).await.good();
    send(
        &server,
        &format!("{CREATE_POD}/bound/binding"),
        json!({ "metadata": { "name": "bound" }, "target": { "kind": "Node", "name": "n1" } }),
    )
    .await
    .good();
    for name in ["placed", "bound"] {
        let pod = server.get(&format!("/api/v1/namespaces/default/pods/{name}")).await.good();
        assert_eq!(pod["metadata"]["labels"], json!({ "topology.kubernetes.io/zone": "z" }), "{name}");
    }
}

#[tokio::test]
async fn a_flood_of_events_is_limited_by_namespace() {
    let limits = json!({
        "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration",
        "limits": [{ "type": "Namespace", "qps": 1, "burst": 2 }],
    });
    let case = json!({ "enable": "EventRateLimit", "plugins": [{ "name": "EventRateLimit", "configuration": limits }] });
    let server = start(&case).await;
    let event = async |namespace: &str| {
        let event =
            json!({ "metadata": { "generateName": "e" }, "involvedObject": { "namespace": namespace } });
        server.post(&format!("/api/v1/namespaces/{namespace}/events"), event).await
    };
    let replies = join_all((0..40).map(|_| event("default"))).await;
    let refused = replies.iter().find(|reply| reply.code != 201).unwrap();
    let why = "Too many requests: limit reached on type Namespace for key default";
    assert_eq!(refused.bad(), (429, "TooManyRequests", why));
    event("kube-system").await.good();
}

#[tokio::test]
async fn the_image_of_an_ephemeral_container_is_always_pulled_too() {
    let server = start(&json!({ "enable": "AlwaysPullImages", "disable": "ServiceAccount" })).await;
    send(&server, CREATE_POD, pod("p", json!({}))).await.good();
    let patch = json!({ "spec": { "ephemeralContainers": [{ "name": "d", "image": "i:1", "imagePullPolicy": "Never" }] } });
    let pod =
        send(&server, "PATCH merge-patch+json /api/v1/namespaces/default/pods/p/ephemeralcontainers", patch)
            .await;
    assert_eq!(pod.good()["spec"]["ephemeralContainers"][0]["imagePullPolicy"], "Always");
}
