use serde_json::json;

use super::{PREFERRED, REQUIRED};
use crate::testing::{assert_errors, create_with};

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {app: web}}, spec: {containers: [{name: c, image: i}]}}";

fn spread(fields: &str) -> String {
    format!("{{spec: {{topologySpreadConstraints: [{{maxSkew: 1, topologyKey: zone, {fields}}}]}}}}")
}

#[test]
fn an_operator_fits_its_values() {
    let term = |term: &str| {
        format!("{{spec: {{affinity: {{nodeAffinity: {{{REQUIRED}: {{nodeSelectorTerms: [{term}]}}}}}}}}}}")
    };
    let at = |rest: &str| format!("spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms{rest}");
    assert_errors(
        POD,
        &[
            (&term(""), &at(": FieldValueRequired")),
            (
                &term("{matchExpressions: [{key: a, operator: Gt}]}"),
                &at("[0].matchExpressions[0].values: FieldValueRequired"),
            ),
            (
                &term("{matchFields: [{key: a, operator: In, values: [b]}]}"),
                &at("[0].matchFields[0].key: FieldValueInvalid"),
            ),
            ("{spec: {tolerations: [{operator: Equal}]}}", "spec.tolerations[0].operator: FieldValueInvalid"),
            (
                "{spec: {tolerations: [{key: a, tolerationSeconds: 1}]}}",
                "spec.tolerations[0].effect: FieldValueInvalid",
            ),
            (
                &spread("whenUnsatisfiable: ScheduleAnyway, minDomains: 2"),
                "spec.topologySpreadConstraints[0].minDomains: FieldValueInvalid",
            ),
        ],
    );
}

#[test]
fn label_keys_are_merged_into_the_selector_once() {
    let keys = "whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [app, absent]";
    let pod = create_with(POD, &spread(&format!("{keys}, labelSelector: {{}}")));
    assert_eq!(pod.errors, [""; 0]);
    let selector = &pod.object["spec"]["topologySpreadConstraints"][0]["labelSelector"];
    assert_eq!(selector["matchExpressions"], json!([{"key": "app", "operator": "In", "values": ["web"]}]));
    assert_errors(
        POD,
        &[
            (&spread(keys), "spec.topologySpreadConstraints[0].matchLabelKeys: FieldValueForbidden"),
            (
                &spread(&format!("{keys}, labelSelector: {{matchLabels: {{app: web}}}}")),
                "spec.topologySpreadConstraints[0][0]: FieldValueInvalid",
            ),
        ],
    );
}

#[test]
fn a_term_without_a_selector_is_a_warning() {
    let term = "{weight: 1, podAffinityTerm: {topologyKey: zone}}";
    let pod =
        create_with(POD, &format!("{{spec: {{affinity: {{podAntiAffinity: {{{PREFERRED}: [{term}]}}}}}}}}"));
    let path = format!("spec.affinity.podAntiAffinity.{PREFERRED}[0].podAffinityTerm.labelSelector");
    assert_eq!(pod.warnings, [format!("{path}: a null labelSelector results in matching no pod")]);
}
