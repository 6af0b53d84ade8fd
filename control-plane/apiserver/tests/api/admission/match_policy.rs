//! `apiVersions` and `matchPolicy` in the rules of webhooks and policies, and the `options` of their requests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::send;
use crate::client::{Reply, Server};
use crate::webhooks::program;

const REGISTER: &str = "POST /apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn rules(group: &str, version: &str, resource: &str) -> Value {
    json!([{ "apiGroups": [group], "apiVersions": [version], "operations": ["*"], "resources": [resource] }])
}

/// Registers a `mutating` or `validating` webhook.
async fn register(server: &Server, kind: &str, policy: &str, rules: Value, answer: fn(&Value) -> Value) {
    let (url, authority) = program(answer).await;
    let webhook = json!({
        "name": "w.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        "clientConfig": { "url": url, "caBundle": authority }, "matchPolicy": policy, "rules": rules,
    });
    let configuration = json!({ "metadata": { "generateName": "w-" }, "webhooks": [webhook] });
    send(server, &format!("{REGISTER}/{kind}webhookconfigurations"), configuration).await.good();
}

/// Denies, with the AdmissionRequest as the message.
fn echo(request: &Value) -> Value {
    json!({ "allowed": false, "status": { "message": request.to_string() } })
}

fn echoed(reply: &Reply) -> Value {
    serde_json::from_str(reply.bad().2.split_once("denied the request: ").unwrap().1).unwrap()
}

fn patched(patch: &Value) -> Value {
    json!({ "allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string()) })
}

async fn create_hpa(server: &Server, version: &str, name: &str) -> Reply {
    let target = json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "d" });
    let hpa = json!({ "metadata": { "name": name }, "spec": { "scaleTargetRef": target, "maxReplicas": 3 } });
    server
        .post(&format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers"), hpa)
        .await
}

#[tokio::test]
async fn an_exact_rule_matches_only_its_version() {
    let server = Server::start().await;
    register(&server, "validating", "Exact", rules("autoscaling", "v1", "*"), echo).await;
    register(&server, "validating", "Equivalent", rules("", "v2", "configmaps"), echo).await;
    assert_eq!(echoed(&create_hpa(&server, "v1", "a").await)["kind"]["version"], "v1");
    create_hpa(&server, "v2", "a").await.good();
    server.config_map("there-is-no-v2", json!({})).await;
}

#[tokio::test]
async fn an_equivalent_rule_gets_both_objects_in_its_group() {
    let (server, events) = (Server::start().await, "/api/v1/namespaces/default/events");
    let event = json!({ "metadata": { "name": "a" }, "involvedObject": { "namespace": "default" }, "message": "old" });
    server.post(events, event).await.good();
    register(&server, "validating", "Equivalent", rules("events.k8s.io", "v1", "events"), echo).await;
    let request =
        echoed(&server.patch(&format!("{events}/a"), "merge-patch+json", r#"{"message":"new"}"#).await);
    for (field, group) in [
        ("kind", "events.k8s.io"),
        ("resource", "events.k8s.io"),
        ("requestKind", ""),
        ("requestResource", ""),
    ] {
        assert_eq!(request[field]["group"], group, "{field}");
    }
    assert_eq!(request["object"]["apiVersion"], "events.k8s.io/v1");
    assert_eq!((&request["oldObject"]["note"], &request["object"]["note"]), (&json!("old"), &json!("new")));
}

#[tokio::test]
async fn a_mutation_is_converted_back_to_the_version_of_the_request() {
    let server = Server::start().await;
    let answer = |_: &Value| {
        patched(&json!([{ "op": "add", "path": "/spec/targetCPUUtilizationPercentage", "value": 42 }]))
    };
    register(&server, "mutating", "Equivalent", rules("autoscaling", "v1", "*"), answer).await;
    let hpa = create_hpa(&server, "v2", "a").await.good();
    assert_eq!(hpa["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 42, "{hpa}");
}

#[tokio::test]
async fn a_rule_for_an_unserved_version_of_a_crd_still_matches() {
    let (server, crds) = (Server::start().await, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions");
    server.run();
    let version = |name: &str, served: bool, fields: Value| {
        let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": fields } });
        json!({ "name": name, "served": served, "storage": served, "schema": schema })
    };
    let text = json!({ "type": "string" });
    let versions = [
        version("v1", false, json!({ "seen": text })),
        version("v2", true, json!({ "seen": text, "new": text })),
    ];
    let spec = json!({ "group": "example.com", "scope": "Cluster", "names": { "plural": "trains", "kind": "Train" }, "versions": versions });
    let mut events = server.watch(&format!("{crds}?watch=1")).await;
    server.post(crds, json!({ "metadata": { "name": "trains.example.com" }, "spec": spec })).await.good();
    while !events.next().await.unwrap()["object"]["status"].to_string().contains("InitialNamesAccepted") {}
    let answer = |request: &Value| {
        patched(&json!([{ "op": "add", "path": "/seen", "value": request["object"]["apiVersion"] }]))
    };
    register(&server, "mutating", "Equivalent", rules("example.com", "v1", "trains"), answer).await;
    let train = json!({ "apiVersion": "example.com/v2", "kind": "Train", "metadata": { "name": "a" }, "new": "kept" });
    let train = server.post("/apis/example.com/v2/trains", train).await.good();
    assert_eq!(
        json!([train["apiVersion"], train["seen"], train["new"]]),
        json!(["example.com/v2", "example.com/v1", "kept"])
    );
}

/// Creates a `mutating` or `validating` policy for `autoscaling/v1`, and its binding.
async fn bind(server: &Server, kind: &str, policy: &str, mut spec: Value) {
    let name = policy.to_lowercase();
    spec["matchConstraints"] =
        json!({ "matchPolicy": policy, "resourceRules": rules("autoscaling", "v1", "*") });
    let object = |spec: Value| json!({ "metadata": { "name": name }, "spec": spec });
    send(server, &format!("{REGISTER}/{kind}admissionpolicies"), object(spec)).await.good();
    let binding = object(json!({ "policyName": name, "validationActions": ["Deny"] }));
    send(server, &format!("{REGISTER}/{kind}admissionpolicybindings"), binding).await.good();
}

#[tokio::test]
async fn policies_see_the_version_that_they_match() {
    let server = Server::start().await;
    let message = "[string(object.apiVersion), request.requestKind.version, string(request.options.kind), \
        string(object.spec.targetCPUUtilizationPercentage)].join(' ')";
    let deny = json!({ "validations": [{ "expression": "false", "messageExpression": message }] });
    bind(&server, "validating", "Exact", deny.clone()).await;
    let patch = "[JSONPatch{op: 'add', path: '/spec/targetCPUUtilizationPercentage', value: 42}]";
    let mutations = json!([{ "patchType": "JSONPatch", "jsonPatch": { "expression": patch } }]);
    bind(&server, "mutating", "Equivalent", json!({ "mutations": mutations, "reinvocationPolicy": "Never" }))
        .await;
    let hpa = create_hpa(&server, "v2", "a").await.good();
    assert_eq!(hpa["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 42, "{hpa}");

    bind(&server, "validating", "Equivalent", deny).await;
    let denied = create_hpa(&server, "v2", "b").await;
    assert!(
        denied.bad().2.ends_with("denied request: autoscaling/v1 v2 CreateOptions 42"),
        "{}",
        denied.body
    );
}

#[tokio::test]
async fn a_review_has_the_options_of_its_operation() {
    let server = Server::start().await;
    let uid = server.config_map("a", json!({})).await["metadata"]["uid"].take();
    register(&server, "validating", "Exact", rules("", "v1", "configmaps"), echo).await;
    let new = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "b" } });
    let delete = json!({ "propagationPolicy": "Orphan", "preconditions": { "uid": uid } });
    let cases = [
        ("POST", "", new.clone(), "CreateOptions", json!({})),
        (
            "POST",
            "?dryRun=All&fieldValidation=Strict",
            new.clone(),
            "CreateOptions",
            json!({ "dryRun": ["All"], "fieldValidation": "Strict" }),
        ),
        (
            "PATCH apply-patch+yaml",
            "/b?fieldManager=m&force=true",
            new,
            "CreateOptions",
            json!({ "fieldManager": "m" }),
        ),
        (
            "PATCH merge-patch+json",
            "/a?fieldManager=m",
            json!({ "data": { "a": "b" } }),
            "UpdateOptions",
            json!({ "fieldManager": "m" }),
        ),
        ("DELETE", "/a", delete.clone(), "DeleteOptions", delete),
        ("DELETE", "?gracePeriodSeconds=5", Value::Null, "DeleteOptions", json!({ "gracePeriodSeconds": 5 })),
    ];
    for (method, path, body, kind, mut options) in cases {
        (options["apiVersion"], options["kind"]) = ("meta.k8s.io/v1".into(), kind.into());
        let reply = send(&server, &format!("{method} {MAPS}{path}"), body).await;
        assert_eq!(echoed(&reply)["options"], options, "{method} {path}");
    }
}
