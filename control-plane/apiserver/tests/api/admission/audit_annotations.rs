//! The `auditAnnotations` of ValidatingAdmissionPolicies, and the action `Audit`.

use serde_json::{Value, json};
use skiff_apiserver::audit::Audit;

use super::send;
use crate::audits::Kept;
use crate::client::Server;

pub(super) const REGISTER: &str = "POST /apis/admissionregistration.k8s.io/v1";
pub(super) const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const AUDIT_POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
rules: [{level: Metadata, resources: [{group: '', resources: [configmaps]}]}]
";

/// Creates a policy and its binding, by default for new ConfigMaps.
pub(super) async fn bind(server: &Server, name: &str, mut spec: Value, mut binding: Value) {
    let rule = json!({ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"] });
    if spec["matchConstraints"].is_null() {
        spec["matchConstraints"] = json!({ "resourceRules": [rule] });
    }
    binding["policyName"] = name.into();
    for (plural, spec) in [("policies", spec), ("policybindings", binding)] {
        let object = json!({ "metadata": { "name": name }, "spec": spec });
        send(server, &format!("{REGISTER}/validatingadmission{plural}"), object).await.good();
    }
}

#[tokio::test]
async fn annotations_are_audited_even_after_a_denial() {
    let kept = Kept::default();
    let server =
        Server::with_audit(Some(Audit::new(AUDIT_POLICY.as_bytes(), Box::new(kept.clone())).unwrap())).await;
    for name in ["one", "two"] {
        send(&server, &format!("POST {MAPS}"), json!({ "metadata": { "name": name } })).await.good();
    }
    let checks =
        json!({ "validations": [{ "expression": "true" }, { "expression": "false", "message": "no" }] });
    bind(&server, "a", checks, json!({ "validationActions": ["Deny", "Audit"] })).await;
    let annotations = json!({
        "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
        "auditAnnotations": [
            { "key": "name", "valueExpression": "' ' + string(object.metadata.name)" },
            { "key": "params", "valueExpression": "string(params.metadata.name)" },
            { "key": "long", "valueExpression": "string(object.data.long)" },
            { "key": "null", "valueExpression": "null" },
            { "key": "blank", "valueExpression": "' '" },
        ],
    });
    let all = json!({ "selector": {}, "parameterNotFoundAction": "Deny" });
    bind(&server, "b", annotations, json!({ "validationActions": ["Warn"], "paramRef": all })).await;

    let denied =
        server.post(MAPS, json!({ "metadata": { "name": "m" }, "data": { "long": "€".repeat(4000) } })).await;
    assert!(denied.bad().2.ends_with("'a' with binding 'a' denied request: no"), "{}", denied.body);
    let mut annotations = kept.take().pop().unwrap()["annotations"].take();
    let failure = annotations["validation.policy.admission.k8s.io/validation_failure"].as_str().unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(failure).unwrap(),
        json!([{ "message": "no", "policy": "a", "binding": "a", "expressionIndex": 1, "validationActions": ["Deny", "Audit"] }])
    );
    annotations.as_object_mut().unwrap().retain(|key, _| key.starts_with("b/"));
    assert_eq!(
        annotations,
        json!({ "b/name": "m", "b/params": "one, two", "b/long": "€".repeat(10 * 1024 / 3) })
    );
}

#[tokio::test]
async fn an_annotation_that_fails_denies_by_the_failure_policy() {
    let server = Server::start().await;
    for (name, policy, code) in [("a", "Ignore", 201), ("b", "Fail", 422)] {
        let annotations = json!([{ "key": "k", "valueExpression": "string(object.data.absent)" }]);
        let spec = json!({ "failurePolicy": policy, "auditAnnotations": annotations });
        bind(&server, name, spec, json!({ "validationActions": ["Audit"] })).await;
        let reply = server.post(MAPS, json!({ "metadata": { "name": name } })).await;
        assert_eq!(reply.code, code, "{}", reply.body);
    }
}

#[tokio::test]
async fn an_event_has_the_impersonation_constraint_and_an_error_that_is_about_no_secret() {
    let (kept, policy) = (Kept::default(), AUDIT_POLICY.replace("[configmaps]", "[configmaps, secrets]"));
    let server =
        Server::with_audit(Some(Audit::new(policy.as_bytes(), Box::new(kept.clone())).unwrap())).await;
    for (plural, has_message) in [("configmaps", true), ("secrets", false)] {
        let reply =
            super::send_as(&server, Some("jane"), &format!("GET /api/v1/{plural}"), &Value::Null).await;
        let event = kept.take().pop().unwrap();
        assert_eq!(event["authenticationMetadata"]["impersonationConstraint"], "impersonate:user-info");
        assert_eq!(event["responseStatus"]["message"].as_str(), has_message.then_some(reply.bad().2));
    }
}
