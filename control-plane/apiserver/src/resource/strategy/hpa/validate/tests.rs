//! Invalid inputs and their error messages.

use serde_json::json;

use super::super::cpu_metric;
use super::*;

fn hpa() -> Value {
    json!({ "spec": {
        "minReplicas": 1, "maxReplicas": 5,
        "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" },
        "metrics": [cpu_metric(50.into())],
        "behavior": { "scaleUp": { "policies": [{ "type": "Pods", "value": 1, "periodSeconds": 1800 }] } },
    } })
}

fn told(hpa: &Value, old: Option<&Value>) -> Vec<String> {
    let causes = validate(hpa, old);
    causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
}

#[test]
fn each_part_has_its_limits() {
    assert_eq!(told(&hpa(), None), [""; 0]);
    let metric = "/spec/metrics/0/resource/target/averageUtilization";
    let policy = "/spec/behavior/scaleUp/policies/0";
    let cases = [
        (
            "/spec/minReplicas",
            json!(0),
            "spec.minReplicas: Invalid value: 0: must be greater than or equal to 1",
        ),
        ("/spec/minReplicas", json!(6), "must be greater than or equal to `minReplicas`"),
        ("/spec/maxReplicas", json!(0), "spec.maxReplicas: Invalid value: 0: must be greater than 0"),
        ("/spec/scaleTargetRef/kind", json!(""), "spec.scaleTargetRef.kind: Required value"),
        ("/spec/scaleTargetRef/name", json!("a/b"), "may not contain '/'"),
        ("/spec/scaleTargetRef/apiVersion", json!("v1"), "apiVersion must specify API group"),
        ("/spec/scaleTargetRef/apiVersion", json!("a/b/c"), "unexpected GroupVersion string: a/b/c"),
        (
            metric,
            json!(0),
            "spec.metrics[0].resource.target.averageUtilization: Invalid value: 0: must be gr",
        ),
        (metric, Value::Null, "must set either a target raw value or a target utilization"),
        ("/spec/metrics/0/type", json!("Pods"), "spec.metrics[0].pods: Required value: must populate"),
        ("/spec/metrics/0/type", json!("Luck"), r#"supported values: "ContainerResource", "External", "Obj"#),
        ("/spec/behavior/scaleUp/policies", json!([]), "must specify at least one Policy"),
        (policy, json!({ "periodSeconds": 1801 }), "must be less than or equal to 1800"),
        (policy, json!({ "value": 0 }), "policies[0].value: Invalid value: 0: must be greater than zero"),
        (policy, json!({ "type": "Feet" }), r#"value: "Feet": supported values: "Percent", "Pods""#),
    ];
    for (path, value, expected) in cases {
        let mut wrong = hpa();
        *wrong.pointer_mut(path).unwrap() = value;
        let told = told(&wrong, None);
        assert!(told.iter().any(|told| told.contains(expected)), "{path}: {told:?}");
    }
}

#[test]
fn a_metric_says_one_thing() {
    let metric = |kind: &str, part: &str, source: Value| {
        let mut hpa = hpa();
        hpa["spec"]["metrics"] = json!([{ "type": kind, part: source }]);
        told(&hpa, None)
    };
    let hits = json!({ "name": "hits" });
    let both = json!({ "type": "Value", "value": "1", "averageValue": "1" });
    assert_eq!(
        metric("External", "external", json!({ "metric": hits, "target": both })),
        [
            "spec.metrics[0].external.target.value: Forbidden: may not set both a target value for metric and a \
          per-pod target"
        ]
    );
    let service = json!({ "kind": "Service", "name": "web", "apiVersion": "v1" });
    let source = json!({ "metric": hits, "target": both, "describedObject": service });
    assert_eq!(metric("Object", "object", source), [""; 0]);
    let nothing = json!({ "metric": hits, "target": { "type": "AverageValue", "averageValue": "0" } });
    assert_eq!(
        metric("Pods", "pods", nothing),
        [r#"spec.metrics[0].pods.target.averageValue: Invalid value: "0": must be positive"#]
    );
}

#[test]
fn what_was_wrong_before_may_stay() {
    let mut old = hpa();
    old["spec"]["scaleTargetRef"]["apiVersion"] = "v1".into();
    let mut new = old.clone();
    new["spec"]["maxReplicas"] = 9.into();
    assert_eq!(told(&new, Some(&old)), [""; 0]);
    new["spec"]["scaleTargetRef"]["kind"] = "StatefulSet".into();
    assert_eq!(told(&new, Some(&old)).len(), 1);
}
