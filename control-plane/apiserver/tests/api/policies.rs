//! Policies of users: those that judge objects, and those that change them.

use serde_json::{Value, json};
use skiff_test_support::wait::expect_that;

use crate::client::{Reply, Server};
use crate::node::eventually;

const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn policy(name: &str, more: Value) -> Value {
    let mut spec = json!({
        "failurePolicy": "Fail",
        "matchConstraints": { "resourceRules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["configmaps"],
        }] },
    });
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({ "metadata": { "name": name }, "spec": spec })
}

async fn bind(server: &Server, policy: &str, more: Value) {
    let mut spec = json!({ "policyName": policy, "validationActions": ["Deny"] });
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let binding = json!({ "metadata": { "name": format!("{policy}-binding") }, "spec": spec });
    server.post(&format!("{REGISTRATION}/validatingadmissionpolicybindings"), binding).await.good();
}

async fn define(server: &Server, policy: Value) -> Reply {
    server.post(&format!("{REGISTRATION}/validatingadmissionpolicies"), policy).await
}

async fn map(server: &Server, name: &str, data: Value) -> Reply {
    server.post(MAPS, json!({ "metadata": { "name": name }, "data": data })).await
}

/// Makes maps until one is refused: policies are followed, not asked for.
async fn until_refused(server: &Server, data: Value) -> Reply {
    let mut number = 0;
    eventually("it is refused", async || {
        number += 1;
        expect_that(map(server, &format!("try-{number}"), data.clone()).await, |reply| reply.code >= 400)
    })
    .await
}

#[tokio::test]
async fn a_bound_policy_refuses_what_breaks_it() {
    let server = Server::start().await;
    let limits = json!({
        "variables": [{ "name": "size", "expression": "object.data.size()" }],
        "matchConditions": [{ "name": "not-exempt", "expression": "!has(object.metadata.labels) || !('exempt' in object.metadata.labels)" }],
        "validations": [
            { "expression": "variables.size <= 1", "messageExpression": "string(variables.size) + ' are too many'" },
            { "expression": "request.userInfo.username != 'nobody'" },
        ],
    });
    define(&server, policy("small", limits)).await.good();
    map(&server, "before", json!({ "a": "1", "b": "2" })).await.good();
    bind(&server, "small", json!({})).await;
    let refused = until_refused(&server, json!({ "a": "1", "b": "2" })).await;
    let (code, reason, message) = refused.bad();
    assert_eq!((code, reason), (422, "Invalid"));
    let why = "ValidatingAdmissionPolicy 'small' with binding 'small-binding' denied request: 2 are too many";
    assert!(message.ends_with(why), "{message}");
    map(&server, "small", json!({ "a": "1" })).await.good();
    let exempt =
        json!({ "metadata": { "name": "exempt", "labels": { "exempt": "" } }, "data": { "a": "", "b": "" } });
    server.post(MAPS, exempt).await.good();
    server.delete(&format!("{MAPS}/before"), Value::Null).await.good();
}

#[tokio::test]
async fn policies_take_parameters() {
    let server = Server::start().await;
    map(&server, "limit", json!({ "most": "2" })).await.good();
    let limits = json!({
        "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
        "matchConstraints": { "resourceRules": [{
            "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["secrets"],
        }] },
        "validations": [{ "expression": "object == null || size(object.data) <= int(params.data.most)", "reason": "Forbidden" }],
    });
    define(&server, policy("limited", limits)).await.good();
    let given = json!({ "paramRef": { "name": "limit", "parameterNotFoundAction": "Deny" } });
    bind(&server, "limited", given).await;
    let secret = |name: String, data: Value| json!({ "metadata": { "name": name }, "data": data });
    let path = "/api/v1/namespaces/default/secrets";
    for number in 0.. {
        let reply =
            server.post(path, secret(format!("s{number}"), json!({ "a": "", "b": "", "c": "" }))).await;
        if reply.code >= 400 {
            assert_eq!(reply.bad().0, 403, "{}", reply.body);
            break;
        }
    }
    server.post(path, secret("good".to_owned(), json!({ "a": "", "b": "" }))).await.good();
}

#[tokio::test]
async fn a_policy_that_cannot_be_understood_is_refused() {
    let server = Server::start().await;
    let wrong =
        json!({ "validations": [{ "expression": "object.data.size( > 1" }, { "expression": "thing == 1" }] });
    let refused = define(&server, policy("wrong", wrong)).await;
    let (code, _, message) = refused.bad();
    assert_eq!(code, 422);
    for part in [
        "spec.validations[0].expression",
        "spec.validations[1].expression",
        "undeclared reference to 'thing'",
    ] {
        assert!(message.contains(part), "{message}");
    }
}

#[tokio::test]
async fn a_bound_policy_changes_objects() {
    let server = Server::start().await;
    let merge = "Object{metadata: Object.metadata{labels: {'team': request.userInfo.username == '' ? 'none' : 'some'}}}";
    let patch = "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), value: string(object.metadata.labels.size())}]";
    let changes = json!({
        "reinvocationPolicy": "Never",
        "matchConditions": [{ "name": "has-data", "expression": "has(object.data)" }],
        "mutations": [
            { "patchType": "ApplyConfiguration", "applyConfiguration": { "expression": merge } },
            { "patchType": "JSONPatch", "jsonPatch": { "expression": patch } },
        ],
    });
    let path = |plural: &str| format!("{REGISTRATION}/{plural}");
    let policies = path("mutatingadmissionpolicies");
    server.post(&policies, policy("team", changes)).await.good();
    let binding = json!({ "metadata": { "name": "all" }, "spec": { "policyName": "team" } });
    server.post(&path("mutatingadmissionpolicybindings"), binding).await.good();
    for number in 0.. {
        let made = map(&server, &format!("try-{number}"), json!({ "a": "1" })).await.good();
        if made["metadata"]["labels"]["team"] == "some" {
            // The second change sees what the first has made.
            assert_eq!(made["metadata"]["labels"], json!({ "team": "some", "a/b": "1" }));
            break;
        }
    }
    let plain = server.post(MAPS, json!({ "metadata": { "name": "plain" } })).await.good();
    assert!(plain["metadata"].get("labels").is_none(), "{plain}");

    let wrong = json!({ "mutations": [
        { "patchType": "JSONPatch", "jsonPatch": { "expression": "Nothing{}" } }, { "patchType": "Other" },
    ] });
    let refused = server.post(&policies, policy("wrong", wrong)).await;
    let message = refused.bad().2.to_owned();
    assert!(
        message.contains("spec.mutations[0].jsonPatch.expression") && message.contains("patchType"),
        "{message}"
    );
}

#[tokio::test]
async fn a_policy_is_reinvoked_after_a_later_mutation() {
    let server = Server::start().await;
    let path = |plural: &str| format!("{REGISTRATION}/{plural}");
    // Bindings apply in the order of their names.
    for (name, reinvocation, data) in
        [("a", "IfNeeded", "{'seen': string('b' in object.data)}"), ("b", "Never", "{'b': ''}")]
    {
        let apply = json!({ "expression": format!("Object{{data: {data}}}") });
        let mutation = json!({ "patchType": "ApplyConfiguration", "applyConfiguration": apply });
        let spec = json!({ "reinvocationPolicy": reinvocation, "mutations": [mutation] });
        server.post(&path("mutatingadmissionpolicies"), policy(name, spec)).await.good();
        let binding = json!({ "metadata": { "name": name }, "spec": { "policyName": name } });
        server.post(&path("mutatingadmissionpolicybindings"), binding).await.good();
    }
    for number in 0.. {
        let made = map(&server, &format!("try-{number}"), json!({ "x": "" })).await.good();
        if made["data"]["b"] == "" && made["data"]["seen"].is_string() {
            assert_eq!(made["data"]["seen"], "true");
            break;
        }
    }
}
