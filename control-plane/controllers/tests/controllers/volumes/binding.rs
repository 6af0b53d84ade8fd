//! Which volume a claim gets, and what it waits for until then.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use super::*;

#[tokio::test]
async fn a_claim_gets_the_smallest_volume_that_suits_it() {
    let cluster = Cluster::start().await;
    let both = json!({ "accessModes": ["ReadWriteOnce", "ReadWriteMany"] });
    let mut labelled = volume("labelled", "9Gi", json!({}));
    labelled["metadata"]["labels"] = json!({ "tier": "gold" });
    for volume in [
        volume("tiny", "1Gi", json!({})),
        volume("large", "5Gi", json!({})),
        volume("medium", "3Gi", json!({})),
        volume("shared", "2Gi", both),
        volume("block", "2Gi", json!({ "volumeMode": "Block" })),
        volume("classy", "2Gi", json!({ "storageClassName": "manual" })),
        volume("fast", "2Gi", json!({ "volumeAttributesClassName": "fast" })),
        volume("reserved", "2Gi", json!({ "claimRef": { "namespace": "default", "name": "other" } })),
        labelled,
    ] {
        cluster.add_available(volume).await;
    }
    for (expected, spec) in [
        ("medium", json!({})),
        ("labelled", json!({ "selector": { "matchLabels": { "tier": "gold" } } })),
        ("shared", json!({ "accessModes": ["ReadWriteMany"] })),
        ("block", json!({ "volumeMode": "Block" })),
        ("classy", json!({ "storageClassName": "manual" })),
        ("fast", json!({ "volumeAttributesClassName": "fast" })),
        ("large", json!({})),
    ] {
        assert_eq!(cluster.bind(claim(expected, "2Gi", spec)).await, expected);
    }
    let bound = cluster.until_phase(CLAIMS, "medium", "Bound").await;
    let status =
        json!({ "phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "3Gi" } });
    assert_eq!(bound["status"], status);
    let annotations = json!({ BOUND_BY_CONTROLLER: "yes", "pv.kubernetes.io/bind-completed": "yes" });
    assert_eq!(bound["metadata"]["annotations"], annotations);
    let taken = cluster.until_phase(VOLUMES, "medium", "Bound").await;
    assert_eq!(taken["spec"]["claimRef"]["uid"], bound["metadata"]["uid"]);
    assert_eq!(taken["metadata"]["annotations"][BOUND_BY_CONTROLLER], "yes");
    let fast = cluster.until_phase(CLAIMS, "fast", "Bound").await;
    assert_eq!(fast["status"]["currentVolumeAttributesClassName"], "fast");

    cluster.create("", CLAIMS, claim("late", "2Gi", json!({}))).await;
    cluster.until_message("late", "FailedBinding", "no persistent volumes available for this claim").await;
    cluster.create("", VOLUMES, volume("new", "2Gi", json!({}))).await;
    assert_eq!(cluster.until_phase(CLAIMS, "late", "Bound").await["spec"]["volumeName"], "new");
}

#[tokio::test]
async fn either_side_may_name_the_other() {
    let cluster = Cluster::start().await;
    cluster.add_available(volume("free", "1Gi", json!({}))).await;
    let reserved =
        json!({ "claimRef": { "namespace": "default", "name": "a" }, "storageClassName": "other" });
    cluster.add_available(volume("reserved", "5Gi", reserved)).await;
    assert_eq!(cluster.bind(claim("a", "1Gi", json!({}))).await, "reserved");
    let volume_a = cluster.until_phase(VOLUMES, "reserved", "Bound").await;
    assert!(volume_a["metadata"]["annotations"][BOUND_BY_CONTROLLER].is_null());

    cluster.create("", CLAIMS, claim("b", "1Gi", json!({ "volumeName": "later" }))).await;
    cluster.create("", CLAIMS, claim("taken", "1Gi", json!({ "volumeName": "reserved" }))).await;
    cluster.create("", CLAIMS, claim("huge", "9Gi", json!({ "volumeName": "free" }))).await;
    cluster
        .until_message("taken", "FailedBinding", "volume \"reserved\" already bound to a different claim")
        .await;
    cluster.until_message("huge", "VolumeMismatch", "\"free\": requested PV is too small").await;
    cluster.create("", VOLUMES, volume("later", "5Gi", json!({}))).await;
    let claim_b = cluster.until_phase(CLAIMS, "b", "Bound").await;
    assert!(claim_b["metadata"]["annotations"][BOUND_BY_CONTROLLER].is_null());

    let block = json!({ "claimRef": { "namespace": "default", "name": "c" }, "volumeMode": "Block" });
    let mut block = volume("block", "9Gi", block);
    let claim_c = cluster.create("", CLAIMS, claim("c", "9Gi", json!({}))).await;
    block["spec"]["claimRef"]["uid"] = claim_c["metadata"]["uid"].clone();
    cluster.create("", VOLUMES, block).await;
    cluster.until_message("c", "VolumeMismatch", "incompatible volumeMode").await;
    for name in ["taken", "huge", "c"] {
        assert_eq!(cluster.live(("", CLAIMS, name)).await.unwrap()["status"]["phase"], "Pending");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_that_compete_never_share_a_volume() {
    let cluster = Cluster::idle().await;
    for number in 0..20 {
        cluster.create("", VOLUMES, volume(&format!("v{number}"), "1Gi", json!({}))).await;
        cluster.create("", CLAIMS, claim(&format!("any-{number}"), "1Gi", json!({}))).await;
        cluster
            .create("", CLAIMS, claim(&format!("named-{number}"), "1Gi", json!({ "volumeName": "v0" })))
            .await;
    }
    cluster.manage("a");
    let is_bound = |claim: &&Value| claim["status"]["phase"] == "Bound";
    let claims = cluster.until_all("", CLAIMS, |claims| claims.iter().filter(is_bound).count() >= 20).await;
    let mut volumes = BTreeSet::new();
    for claim in claims.iter().filter(is_bound) {
        let name = claim["spec"]["volumeName"].as_str().unwrap();
        assert!(volumes.insert(name), "{name} is bound twice");
        let volume = cluster.live(("", VOLUMES, name)).await.unwrap();
        assert_eq!(volume["spec"]["claimRef"]["uid"], claim["metadata"]["uid"]);
    }
}

#[tokio::test]
async fn a_provisioner_gets_a_claim_once_it_has_a_class_and_a_node() {
    let cluster = Cluster::start().await;
    let place = ("", CLAIMS, "data");
    cluster.add_available(volume("free", "1Gi", json!({ "storageClassName": "late" }))).await;
    cluster.create("", CLAIMS, claim("data", "1Gi", json!({}))).await;
    cluster.create("", CLAIMS, claim("classless", "1Gi", json!({ "storageClassName": "" }))).await;
    cluster.until_event("data", "FailedBinding").await;
    let mut late = class("late", "WaitForFirstConsumer");
    late["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"] = "true".into();
    cluster.create(STORAGE, "storageclasses", late).await;
    cluster.until_event("data", "WaitForFirstConsumer").await;
    let waiting = cluster.live(place).await.unwrap();
    assert_eq!(waiting["spec"]["storageClassName"], "late");
    assert!(
        waiting["spec"]["volumeName"].is_null() && waiting["metadata"]["annotations"][PROVISIONER].is_null()
    );

    let mut pod = consumer("p", "", "data");
    pod["spec"]["schedulerName"] = "none".into();
    cluster.create("", "pods", pod).await;
    cluster.edit(place, |claim| claim["metadata"]["labels"]["changed"] = "yes".into()).await;
    cluster.until_message("data", "WaitForPodScheduled", "waiting for pod p to be scheduled").await;

    let select = |claim: &mut Value| {
        claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"] = "n1".into()
    };
    cluster.edit(place, select).await;
    cluster.until_message("data", "ExternalProvisioning", "external provisioner 'csi.example.com'").await;
    let handed = cluster.live(place).await.unwrap();
    for annotation in [PROVISIONER, "volume.beta.kubernetes.io/storage-provisioner"] {
        assert_eq!(handed["metadata"]["annotations"][annotation], DRIVER);
    }
    cluster.create("", VOLUMES, provisioned("made", &handed)).await;
    assert_eq!(cluster.until_phase(CLAIMS, "data", "Bound").await["spec"]["volumeName"], "made");
    assert_eq!(cluster.live(("", CLAIMS, "classless")).await.unwrap()["spec"]["storageClassName"], "");

    cluster.edit(place, |claim| claim["spec"]["resources"]["requests"]["storage"] = "2Gi".into()).await;
    cluster.until_message("data", "ExternalExpanding", "waiting for an external controller").await;
}

#[tokio::test]
async fn a_class_that_cannot_provision_is_named() {
    let cluster = Cluster::start().await;
    cluster.create("", CLAIMS, claim("data", "1Gi", json!({ "storageClassName": "manual" }))).await;
    cluster
        .until_message("data", "ProvisioningFailed", "storageclass.storage.k8s.io \"manual\" not found")
        .await;
    let manual = json!({ "metadata": { "name": "manual" }, "provisioner": "kubernetes.io/no-provisioner" });
    cluster.create(STORAGE, "storageclasses", manual).await;
    cluster.until_message("data", "ProvisioningFailed", "matched name: kubernetes.io/no-provisioner").await;
}

#[tokio::test]
async fn a_claim_is_lost_without_its_volume_and_bound_again_when_that_is_restored() {
    let cluster = Cluster::start().await;
    let place = ("", VOLUMES, "data");
    cluster.add_bound("data", json!({})).await;
    cluster.delete(place, Propagation::Background).await;
    cluster.edit(place, |volume| volume["metadata"]["finalizers"] = Value::Null).await;
    assert_eq!(cluster.until_phase(CLAIMS, "data", "Lost").await["status"], json!({ "phase": "Lost" }));
    cluster.until_event("data", "ClaimLost").await;

    let mut restored = volume("data", "2Gi", json!({}));
    restored["metadata"]["annotations"]["volume.alpha.kubernetes.io/pre-resize-capacity"] = "1Gi".into();
    cluster.create("", VOLUMES, restored).await;
    assert_eq!(cluster.until_phase(CLAIMS, "data", "Bound").await["status"]["capacity"]["storage"], "1Gi");

    cluster.edit(place, |volume| volume["spec"]["claimRef"]["uid"] = "another".into()).await;
    cluster.until_event("data", "ClaimMisbound").await;
    cluster.until_phase(CLAIMS, "data", "Lost").await;
}
