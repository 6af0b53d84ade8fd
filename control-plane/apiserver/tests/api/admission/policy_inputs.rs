//! Which requests admission policies see, with which parameters, and what a denial says.

use serde_json::{Value, json};

use super::audit_annotations::{MAPS, REGISTER, bind};
use super::{send, send_as};
use crate::client::{Server, text};

pub(super) const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

pub(super) fn everything() -> Value {
    json!([{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"] }])
}

pub(super) fn named(name: &str) -> Value {
    json!({ "metadata": { "name": name } })
}

async fn with_policy(expression: &str, param_ref: Value) -> Server {
    let server = Server::start().await;
    let spec = json!({
        "matchConstraints": { "resourceRules": everything() },
        "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
        "validations": [{ "expression": expression, "message": "no" }],
    });
    send(&server, &format!("POST {MAPS}"), named("param")).await.good();
    bind(&server, "p", spec, json!({ "validationActions": ["Deny"], "paramRef": param_ref })).await;
    server
}

#[tokio::test]
async fn a_policy_guards_webhook_configurations_but_not_reviews_and_its_denial_has_a_cause() {
    let server = with_policy("false", Value::Null).await;
    let denied = send(&server, &format!("{REGISTER}/validatingwebhookconfigurations"), named("w")).await;
    let cause = "ValidatingAdmissionPolicy 'p' with binding 'p' denied request: no";
    assert_eq!((denied.code, text(&denied.body, "/details/causes/0/message")), (422, cause));
    assert_eq!(server.post(REVIEWS, json!({})).await.good()["kind"], "SelfSubjectReview");
}

#[tokio::test]
async fn without_a_param_ref_params_is_null_and_has_no_fields() {
    let server = with_policy("params == null && !has(params.data)", Value::Null).await;
    server.post(MAPS, named("m")).await.good();
}

#[tokio::test]
async fn a_cluster_scoped_object_takes_no_parameter_from_an_arbitrary_namespace() {
    let server = with_policy("true", json!({ "name": "param", "parameterNotFoundAction": "Deny" })).await;
    server.post(MAPS, named("m")).await.good();
    let denied = server.post("/api/v1/nodes", named("n")).await;
    assert!(denied.bad().2.contains("failed to configure binding: a cluster-scoped"), "{}", denied.body);
}

#[tokio::test]
async fn a_check_has_the_reason_of_the_authorizer() {
    let server = with_policy(
        "authorizer.requestResource.check('create').reason().startsWith('RBAC: allowed')",
        Value::Null,
    )
    .await;
    let path = "POST /apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    send_as(&server, Some("system:kube-scheduler"), path, &named("a")).await.good();
    assert_eq!(send(&server, path, named("b")).await.code, 422);
}

#[tokio::test]
async fn a_failed_test_skips_a_json_patch_and_any_other_failure_denies() {
    let server = Server::start().await;
    let patch = "[JSONPatch{op: 'test', path: '/metadata/name', value: 'meant'}, JSONPatch{op: 'remove', path: '/data'}]";
    let policy = json!({
        "matchConstraints": { "resourceRules": everything() },
        "reinvocationPolicy": "Never",
        "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": patch } }],
    });
    for (plural, spec) in [("policies", policy), ("policybindings", json!({ "policyName": "p" }))] {
        let object = json!({ "metadata": { "name": "p" }, "spec": spec });
        send(&server, &format!("{REGISTER}/mutatingadmission{plural}"), object).await.good();
    }
    server.post(MAPS, named("other")).await.good();
    assert_eq!(server.post(MAPS, named("meant")).await.code, 403);
}
