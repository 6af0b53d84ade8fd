//! The status of ValidatingAdmissionPolicies.

use serde_json::json;

use crate::cluster::Cluster;

#[tokio::test]
async fn expressions_are_checked_against_the_schemas_of_matched_kinds() {
    let cluster = Cluster::start().await;
    let rule = json!({ "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["deployments"] });
    let spec = json!({
        "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
        "matchConstraints": { "resourceRules": [rule] },
        "validations": [
            { "expression": "object.spec.replicas <= int(params.data.most) && 'a' in object.metadata.labels" },
            { "expression": "object.replicas > 1" },
        ],
    });
    let (group, plural) = ("admissionregistration.k8s.io", "validatingadmissionpolicies");
    cluster.create(group, plural, json!({ "metadata": { "name": "p" }, "spec": spec })).await;
    let policy =
        cluster.until((group, plural, "p"), |policy| policy["status"]["observedGeneration"] == 1).await;
    let warning = "apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'replicas'\n | object.replicas > 1\n | ......^\n";
    assert_eq!(
        policy["status"]["typeChecking"]["expressionWarnings"],
        json!([{ "fieldRef": "spec.validations[1].expression", "warning": warning }])
    );
}
