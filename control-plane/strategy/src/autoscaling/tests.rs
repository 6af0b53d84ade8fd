use serde_json::json;

use crate::testing::{assert_errors, create, create_with, update};

const HPA: &str = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: a}, spec: \
                   {maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}";

#[test]
fn behavior_is_defaulted_only_where_it_is_set() {
    let spec = &create(HPA).object["spec"];
    assert_eq!(spec["metrics"][0]["resource"]["target"]["averageUtilization"], 80);
    assert_eq!(spec.get("behavior"), None);
    let own = json!([{"type": "Pods", "value": 1, "periodSeconds": 60}]);
    let created =
        create_with(HPA, &json!({"spec": {"behavior": {"scaleDown": {"policies": own}}}}).to_string());
    let behavior = &created.object["spec"]["behavior"];
    assert_eq!(behavior["scaleDown"], json!({"policies": own, "selectPolicy": "Max"}));
    assert_eq!(behavior["scaleUp"]["stabilizationWindowSeconds"], 0);
    assert_eq!(behavior["scaleUp"]["policies"].as_array().map(Vec::len), Some(2));
}

#[test]
fn each_part_has_its_limits() {
    let policy = |policy: &str| format!("{{spec: {{behavior: {{scaleUp: {{policies: [{policy}]}}}}}}}}");
    assert_errors(
        HPA,
        &[
            (
                "{spec: {minReplicas: 0}}",
                "spec.minReplicas: FieldValueInvalid; spec.metrics: FieldValueForbidden",
            ),
            ("{spec: {minReplicas: 6}}", "spec.maxReplicas: FieldValueInvalid"),
            (
                "{spec: {maxReplicas: 0}}",
                "spec.maxReplicas: FieldValueRequired; spec.maxReplicas: FieldValueInvalid",
            ),
            ("{spec: {scaleTargetRef: {name: a/b}}}", "spec.scaleTargetRef.name: FieldValueInvalid"),
            (
                "{spec: {scaleTargetRef: {apiVersion: v1}}}",
                "spec.scaleTargetRef.apiVersion: FieldValueInvalid",
            ),
            ("{spec: {scaleTargetRef: {apiVersion: v1, kind: ReplicationController}}}", ""),
            (
                &policy("{type: Pods, value: 1, periodSeconds: 1801}"),
                "spec.behavior.scaleUp.policies[0].periodSeconds: FieldValueInvalid",
            ),
            (
                &policy("{type: Feet, value: 1, periodSeconds: 1800}"),
                "spec.behavior.scaleUp.policies[0].type: FieldValueNotSupported",
            ),
        ],
    );
}

#[test]
fn a_metric_has_one_source_and_one_target() {
    let metric = |metric: &str| format!("{{spec: {{metrics: [{{{metric}}}]}}}}");
    let both = "metric: {name: m}, target: {type: Value, value: 1, averageValue: 1}";
    assert_errors(
        HPA,
        &[
            (&metric("type: Pods"), "spec.metrics[0].pods: FieldValueRequired"),
            (
                &metric(&format!("type: Pods, pods: {{{both}}}, resource: {{}}")),
                "spec.metrics[0].resource: FieldValueForbidden",
            ),
            (
                &metric(&format!("type: External, external: {{{both}}}")),
                "spec.metrics[0].external.target.value: FieldValueForbidden",
            ),
            (
                &metric(&format!(
                    "type: Object, object: {{{both}, describedObject: {{kind: Service, name: a}}}}"
                )),
                "",
            ),
            (
                &metric(
                    "type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 0}}",
                ),
                "spec.metrics[0].resource.target.averageValue: FieldValueInvalid",
            ),
        ],
    );
}

#[test]
fn a_target_without_a_group_may_stay() {
    let stored = HPA.replace("apps/v1", "v1");
    assert_eq!(update(&stored, "{spec: {maxReplicas: 9}}").errors, [""; 0]);
    assert_eq!(update(&stored, "{spec: {scaleTargetRef: {kind: StatefulSet}}}").errors.len(), 1);
}
