//! Deployment defaults, and fields that must stay unset.

use serde_json::json;

use super::*;

#[test]
fn every_default_is_json() {
    let kinds = [
        "Deployment",
        "StatefulSet",
        "DaemonSet",
        "CronJob",
        "Service",
        "StorageClass",
        "PriorityLevelConfiguration",
        "CSIDriver",
        "NetworkPolicy",
        "ValidatingWebhookConfiguration",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionPolicyBinding",
    ];
    let all =
        kinds.iter().flat_map(|kind| of(kind)).chain(POD_SPEC).chain(CONTAINER).chain(PROBE).chain(JOB_SPEC);
    for (path, text) in all {
        assert!(serde_json::from_str::<Value>(text).is_ok(), "{path}: {text}");
    }
}

#[test]
fn a_deployment_is_completed_down_to_its_containers() {
    let mut deployment = json!({"spec": {"template": {"spec": {"containers": [
        {"name": "a", "image": "host:5000/a", "resources": {"limits": {"cpu": "1"}}},
        {"name": "b", "image": "b:1.2", "livenessProbe": {"httpGet": {"port": 80}}},
    ]}}}});
    apply("Deployment", &mut deployment);
    let spec = &deployment["spec"];
    assert_eq!(spec["replicas"], 1);
    assert_eq!(
        spec["strategy"],
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "25%", "maxSurge": "25%"}})
    );
    let containers = &spec["template"]["spec"]["containers"];
    assert_eq!(
        (&containers[0]["imagePullPolicy"], &containers[1]["imagePullPolicy"]),
        (&json!("Always"), &json!("IfNotPresent"))
    );
    assert_eq!(containers[0]["resources"]["requests"]["cpu"], "1");
    assert_eq!(containers[1]["livenessProbe"]["httpGet"], json!({"port": 80, "path": "/", "scheme": "HTTP"}));
    assert!(spec["template"]["spec"].get("serviceAccountName").is_none());
    let once = deployment.clone();
    apply("Deployment", &mut deployment);
    assert_eq!(deployment, once, "defaults of defaults change nothing");
}

#[test]
fn nothing_is_made_where_nothing_leads() {
    let mut job = json!({"metadata": {"name": "j"}});
    apply("Deployment", &mut job);
    assert_eq!(job["spec"]["template"], Value::Null);
}

#[test]
fn container_defaults_derive_from_limit_range_bounds() {
    let mut range = json!({"spec": {"limits": [{
        "type": "Container", "max": {"cpu": "2", "memory": "1Gi"}, "default": {"cpu": "1"}, "min": {"disk": "1"},
    }]}});
    apply("LimitRange", &mut range);
    let limit = &range["spec"]["limits"][0];
    assert_eq!(limit["default"], json!({"cpu": "1", "memory": "1Gi"}));
    assert_eq!(limit["defaultRequest"], json!({"cpu": "1", "memory": "1Gi", "disk": "1"}));
}

#[test]
fn a_policy_is_about_what_it_has_rules_for() {
    let types = |spec: Value| {
        let mut policy = json!({ "spec": spec });
        apply("NetworkPolicy", &mut policy);
        policy["spec"]["policyTypes"].clone()
    };
    assert_eq!(types(json!({})), json!(["Ingress"]));
    assert_eq!(types(json!({"egress": [{"ports": [{"port": 53}]}]})), json!(["Ingress", "Egress"]));
    assert_eq!(types(json!({"policyTypes": ["Egress"]})), json!(["Egress"]));
}
