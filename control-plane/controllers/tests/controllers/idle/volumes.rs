//! Claims and attachments that are stuck.

use super::*;
use crate::volumes::{CLAIMS, VOLUMES, claim, consumer, volume, with_ephemeral};

#[tokio::test]
async fn volume_controllers_whose_writes_a_policy_refuses_back_off() {
    let cluster = Cluster::idle().await;
    cluster.manage_attachments("n1").await;
    let mut fixed = volume("fixed", "1Gi", json!({ "storageClassName": "fixed" }));
    refused(&mut fixed);
    cluster.create("", VOLUMES, fixed).await;
    cluster.create("", CLAIMS, claim("unbindable", "1Gi", json!({ "storageClassName": "fixed" }))).await;
    cluster.create("", CLAIMS, claim("pending", "1Gi", json!({ "storageClassName": "missing" }))).await;
    cluster.create("", VOLUMES, volume("data", "1Gi", json!({}))).await;
    cluster.create("", CLAIMS, claim("data", "1Gi", json!({}))).await;
    cluster.create("", "pods", consumer("attaching", "n1", "data")).await;
    cluster.create("", "pods", with_ephemeral("ephemeral", json!({ "refused": "true" }))).await;

    let rules = |operations: &[&str], resources: &[&str]| json!([{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": operations, "resources": resources }]);
    let constraints = json!({ "resourceRules": rules(&["CREATE"], &["volumeattachments"]) });
    let policy = json!({ "matchConstraints": constraints, "validations": [{ "expression": "false" }] });
    let binding = json!({ "policyName": "detached", "validationActions": ["Deny"] });
    for (plural, spec) in
        [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)]
    {
        cluster.create(ADMISSION, plural, json!({ "metadata": { "name": "detached" }, "spec": spec })).await;
    }
    refuse_by_policy(&cluster, rules(&["CREATE", "UPDATE"], &["pods", CLAIMS, VOLUMES])).await;

    let server = manage(&cluster);
    cluster.until_message("attaching", "FailedAttachVolume", "denied request").await;
    cluster.until_message("ephemeral", "FailedBinding", "denied request").await;
    cluster.until_event("pending", "ProvisioningFailed").await;
    cluster.until(("", VOLUMES, "fixed"), |volume| volume["status"]["phase"] == "Available").await;
    assert_idle(&cluster, &server, 4).await;
}
