//! Admin access to devices, and the permissions on the parts of a ResourceClaim's status.

use serde_json::{Value, json};

use super::{send, send_as, start};
use crate::client::{Reply, Server};

const DEVICES: &str = "/apis/resource.k8s.io/v1/namespaces/default";
const DRIVER: &str = "gpu.example.com";
const PLUGIN: &str = "system:serviceaccount:default:plugin";

/// Gives the service account a verb on a subresource of ResourceClaims, cluster-wide.
async fn grant(server: &Server, verb: &str, subresource: &str, names: &[&str]) {
    let group = "rbac.authorization.k8s.io";
    let name = format!("{verb}-{subresource}");
    let rule = json!({
        "apiGroups": ["resource.k8s.io"], "resources": [format!("resourceclaims/{subresource}")],
        "verbs": [verb], "resourceNames": names,
    });
    let role = json!({ "metadata": { "name": name }, "rules": [rule] });
    send(server, &format!("POST /apis/{group}/v1/clusterroles"), role).await.good();
    let binding = json!({
        "metadata": { "name": name },
        "roleRef": { "apiGroup": group, "kind": "ClusterRole", "name": name },
        "subjects": [{ "apiGroup": group, "kind": "User", "name": PLUGIN }],
    });
    send(server, &format!("POST /apis/{group}/v1/clusterrolebindings"), binding).await.good();
}

async fn label_namespace(server: &Server, value: &str) {
    let patch = json!({ "metadata": { "labels": { "resource.kubernetes.io/admin-access": value } } });
    send(server, "PATCH merge-patch+json /api/v1/namespaces/default", patch).await.good();
}

#[track_caller]
fn assert_forbidden(reply: Reply, field: &str, text: &str) {
    let (code, _, message) = reply.bad();
    let causes = reply.body["details"]["causes"].as_array().into_iter().flatten();
    let causes: Vec<Value> = causes.map(|cause| json!([cause["field"], cause["reason"]])).collect();
    assert_eq!((code, causes), (422, vec![json!([field, "FieldValueForbidden"])]), "{message}");
    assert!(message.contains(text), "{message}");
}

#[tokio::test]
async fn resource_claims_need_a_label_for_admin_access_and_permissions_for_status() {
    let server = start(&json!({})).await;
    let no_label = "requires the `resource.kubernetes.io/admin-access: true` label";
    let request = json!({ "name": "gpu", "exactly": { "deviceClassName": "gpu", "adminAccess": true } });
    let spec = json!({ "devices": { "requests": [request] } });
    for (plural, spec) in [("resourceclaimtemplates", json!({ "spec": spec })), ("resourceclaims", spec)] {
        let create = format!("POST {DEVICES}/{plural}");
        let object = json!({ "metadata": { "name": "c" }, "spec": spec });
        let refused = send(&server, &create, object.clone()).await;
        assert_forbidden(refused, "spec.devices.requests[0].adminAccess", no_label);
        label_namespace(&server, "true").await;
        send(&server, &create, object).await.good();
        label_namespace(&server, "false").await;
    }

    let path = format!("{DEVICES}/resourceclaims/c/status");
    let patch = async |status: &Value| {
        let request = format!("PATCH merge-patch+json {path}");
        send_as(&server, Some(PLUGIN), &request, &json!({ "status": status })).await
    };
    let result =
        json!({ "request": "gpu", "driver": DRIVER, "pool": "p", "device": "d", "adminAccess": true });
    let on_node = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["n1"] }] });
    let allocated = json!({
        "allocation": { "devices": { "results": [result] }, "nodeSelector": { "nodeSelectorTerms": [on_node] } },
    });
    grant(&server, "patch", "status", &[]).await;
    // The verb must be the request's.
    grant(&server, "update", "binding", &[]).await;
    label_namespace(&server, "true").await;
    let needed = r#"resource="resourceclaims/binding", verb="patch""#;
    assert_forbidden(patch(&allocated).await, "status.allocation", needed);
    grant(&server, "patch", "binding", &[]).await;
    label_namespace(&server, "false").await;
    assert_forbidden(patch(&allocated).await, "status.allocation.devices.results[0].adminAccess", no_label);
    label_namespace(&server, "true").await;
    patch(&allocated).await.good();
    // What is allocated stays writable without the label.
    label_namespace(&server, "false").await;

    let reported = json!({ "devices": [{ "driver": DRIVER, "pool": "p", "device": "d" }] });
    let patch_from = async |node: &str, status: &Value| {
        let user = format!("impersonate-user: {PLUGIN}");
        let node = format!("impersonate-extra-authentication.kubernetes.io%2fnode-name: {node}");
        let headers =
            ["x-test-certificate: admin", "content-type: application/merge-patch+json", &user, &node];
        let body = bytes::Bytes::from(json!({ "status": status }).to_string());
        server.call("PATCH", &path, &headers, body).await
    };
    let either = r#"verb="[associated-node:patch arbitrary-node:patch]""#;
    let arbitrary = r#"verb="[arbitrary-node:patch]""#;
    assert_forbidden(patch_from("n1", &reported).await, "status.devices", either);
    grant(&server, "associated-node:patch", "driver", &[DRIVER]).await;
    assert_forbidden(patch_from("n2", &reported).await, "status.devices", arbitrary);
    patch_from("n1", &reported).await.good();
    let removed = json!({ "devices": null });
    assert_forbidden(patch(&removed).await, "status.devices", arbitrary);
    grant(&server, "arbitrary-node:patch", "driver", &[DRIVER]).await;
    patch(&removed).await.good();
}
