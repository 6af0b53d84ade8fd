use serde_json::json;

use crate::Subresource::Status;
use crate::testing::{assert_errors, create, create_with, update, update_subresource};

fn workload(kind: &str) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: a, generation: 1}}, spec: {{selector: {{matchLabels: \
         {{app: a}}}}, template: {{metadata: {{labels: {{app: a}}}}, spec: {{containers: [{{name: c, image: i}}]}}}}}}}}"
    )
}

const MISMATCH: &str = "spec.template.metadata.labels: FieldValueInvalid";

#[test]
fn a_selector_selects_the_template() {
    let absent = format!("spec.selector: FieldValueRequired; {MISMATCH}");
    for (kind, absent) in
        [("Deployment", &*absent), ("ReplicaSet", &absent), ("StatefulSet", &absent), ("DaemonSet", MISMATCH)]
    {
        assert_errors(
            &workload(kind),
            &[
                ("{spec: {selector: null}}", absent),
                ("{spec: {selector: {matchLabels: null}}}", "spec.selector: FieldValueInvalid"),
                ("{spec: {selector: {matchLabels: {app: b}}}}", MISMATCH),
                (
                    "{spec: {template: {spec: {restartPolicy: Never}}}}",
                    "spec.template.spec.restartPolicy: FieldValueNotSupported",
                ),
                (
                    "{spec: {template: {spec: {activeDeadlineSeconds: 1}}}}",
                    "spec.template.spec.activeDeadlineSeconds: FieldValueForbidden",
                ),
            ],
        );
        let narrowed =
            update(&workload(kind), "{spec: {selector: {matchExpressions: [{key: app, operator: Exists}]}}}");
        let expected = if kind == "StatefulSet" {
            "spec: FieldValueForbidden"
        } else {
            "spec.selector: FieldValueInvalid"
        };
        assert_eq!(narrowed.errors, [expected]);
    }
}

#[test]
fn a_rollout_must_be_able_to_progress() {
    let unavailable = "spec.strategy.rollingUpdate.maxUnavailable: FieldValueInvalid";
    assert_errors(
        &workload("Deployment"),
        &[
            ("{spec: {strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 0%}}}}", unavailable),
            ("{spec: {strategy: {rollingUpdate: {maxUnavailable: 101%, maxSurge: 200%}}}}", unavailable),
            (
                "{spec: {strategy: {type: Recreate, rollingUpdate: {}}}}",
                "spec.strategy.rollingUpdate: FieldValueForbidden",
            ),
            ("{spec: {strategy: {type: Canary}}}", "spec.strategy: FieldValueNotSupported"),
            ("{spec: {minReadySeconds: 600}}", "spec.progressDeadlineSeconds: FieldValueInvalid"),
        ],
    );
    assert_errors(
        &workload("DaemonSet"),
        &[
            (
                "{spec: {updateStrategy: {rollingUpdate: {maxSurge: 1}}}}",
                "spec.updateStrategy.rollingUpdate.maxSurge: FieldValueInvalid",
            ),
            (
                "{spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}}",
                "spec.updateStrategy.rollingUpdate.maxUnavailable: FieldValueRequired",
            ),
        ],
    );
}

#[test]
fn annotations_raise_a_deployments_generation_except_through_status() {
    let (stored, change) = (workload("Deployment"), "{metadata: {annotations: {a: b}, labels: {a: b}}}");
    assert_eq!(update(&stored, change).object["metadata"]["generation"], 2);
    let metadata = &update_subresource(&stored, change, Status).object["metadata"];
    assert_eq!((&metadata["generation"], metadata.get("labels")), (&json!(1), None));
}

#[test]
fn the_template_generation_follows_the_template() {
    let key = "deprecated.daemonset.template.generation";
    let stored = create(&workload("DaemonSet")).object.to_string();
    let after = |change: &str| update(&stored, change).object["metadata"]["annotations"][key].clone();
    assert_eq!(
        after(&format!("{{metadata: {{annotations: {{{key}: '7'}}}}, spec: {{minReadySeconds: 1}}}}")),
        "1"
    );
    assert_eq!(after("{spec: {template: {spec: {hostname: h}}}}"), "2");
}

#[test]
fn claim_templates_are_volumes_of_the_pods() {
    let mount = "template: {spec: {containers: [{name: c, volumeMounts: [{name: data, mountPath: /d}]}]}}";
    let claim = "{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    let set = workload("StatefulSet");
    assert_errors(
        &set,
        &[
            (
                &format!("{{spec: {{{mount}}}}}"),
                "spec.template.spec.containers[0].volumeMounts[0].name: FieldValueNotFound",
            ),
            ("{spec: {serviceName: a.b}}", "spec.serviceName: FieldValueInvalid"),
            (
                "{spec: {updateStrategy: {type: OnDelete, rollingUpdate: {}}}}",
                "spec.updateStrategy.rollingUpdate: FieldValueInvalid",
            ),
        ],
    );
    let change = format!("{{spec: {{{mount}, volumeClaimTemplates: [{claim}]}}}}");
    let created = create_with(&set, &change);
    assert_eq!(created.errors, [""; 0]);
    assert_eq!(created.object["spec"]["volumeClaimTemplates"][0]["kind"], "PersistentVolumeClaim");
    assert_eq!(update(&set, &change).errors, ["spec: FieldValueForbidden"]);
}

#[test]
fn the_counts_of_a_status_agree() {
    let stored =
        create_with(&workload("Deployment"), "{status: {replicas: 2, collisionCount: 1}}").object.to_string();
    for (status, field) in [
        ("readyReplicas: 3", "readyReplicas"),
        ("availableReplicas: 1", "availableReplicas"),
        ("unavailableReplicas: -1", "unavailableReplicas"),
        ("collisionCount: null", "collisionCount"),
    ] {
        let errors = update_subresource(&stored, &format!("{{status: {{{status}}}}}"), Status).errors;
        assert_eq!(errors, [format!("status.{field}: FieldValueInvalid")]);
    }
}

#[test]
fn a_replication_controller_takes_its_selector_from_the_template() {
    let controller = "{apiVersion: v1, kind: ReplicationController, metadata: {name: a.b}, spec: {template: {metadata: \
                      {labels: {app: a}}, spec: {containers: [{name: c, image: i}]}}}}";
    let created = create(controller);
    assert_eq!(created.object["spec"]["selector"], json!({"app": "a"}));
    assert!(created.warnings[0].ends_with("a DNS label is recommended: [must not contain dots]"));
    assert_errors(
        controller,
        &[
            ("{spec: {selector: {app: b}}}", MISMATCH),
            (
                "{spec: {template: null}}",
                "spec.selector: FieldValueRequired; spec.template: FieldValueRequired",
            ),
        ],
    );
}

#[test]
fn a_revisions_data_is_a_fixed_object() {
    let revision =
        "{apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: a}, revision: 1, data: {a: 1}}";
    assert_errors(revision, &[("{data: null}", "data: FieldValueRequired")]);
    assert_eq!(update(revision, "{revision: 2, data: {a: 2}}").errors, ["data: FieldValueInvalid"]);
}
