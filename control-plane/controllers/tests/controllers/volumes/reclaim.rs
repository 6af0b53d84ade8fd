//! What becomes of a volume that its claim does not need.

use serde_json::{Value, json};
use skiff_kube::ObjectKey;

use super::*;
use crate::idle::counting::Counting;

#[tokio::test]
async fn a_retained_volume_is_bound_again_only_after_its_claim_ref_is_cleared() {
    let cluster = Cluster::start().await;
    cluster.add_bound("data", json!({})).await;
    cluster.remove(("", CLAIMS, "data")).await;
    cluster.until_phase(VOLUMES, "data", "Released").await;
    cluster.create("", CLAIMS, claim("data", "1Gi", json!({}))).await;
    cluster.until_message("data", "FailedBinding", "no persistent volumes available").await;
    cluster.edit(("", VOLUMES, "data"), |volume| volume["spec"]["claimRef"] = Value::Null).await;
    assert_eq!(cluster.until_phase(CLAIMS, "data", "Bound").await["spec"]["volumeName"], "data");
}

#[tokio::test]
async fn what_nothing_can_delete_or_recycle_fails() {
    let cluster = Cluster::start().await;
    let cases = [
        ("external", "Delete", "example.com/nfs", None),
        ("static", "Delete", "", Some(("VolumeFailedDelete", "no deletable volume plugin matched"))),
        ("in-tree", "Delete", "kubernetes.io/rbd", Some(("VolumeFailedDelete", "kubernetes.io/rbd"))),
        ("recycled", "Recycle", "", Some(("VolumeFailedRecycle", "No recycler plugin found"))),
    ];
    for (name, policy, provisioner, failure) in cases {
        let spec =
            json!({ "persistentVolumeReclaimPolicy": policy, "csi": null, "hostPath": { "path": "/data" } });
        cluster.add_bound(name, spec).await;
        let annotate =
            move |volume: &mut Value| volume["metadata"]["annotations"][PROVISIONED_BY] = provisioner.into();
        cluster.edit(("", VOLUMES, name), annotate).await;
        cluster.remove(("", CLAIMS, name)).await;
        let volume =
            cluster.until_phase(VOLUMES, name, if failure.is_some() { "Failed" } else { "Released" }).await;
        if let Some((reason, text)) = failure {
            assert!(volume["status"]["message"].as_str().unwrap().contains(text), "{volume}");
            // That of an object without a namespace is in `default`.
            cluster.until_message(name, reason, text).await;
        }
    }
    assert_eq!(cluster.live(("", VOLUMES, "external")).await.unwrap()["status"]["phase"], "Released");
    cluster.remove(("", VOLUMES, "external")).await;
}

#[tokio::test]
async fn a_second_volume_for_a_bound_claim_is_released_or_freed() {
    let cluster = Cluster::start().await;
    cluster.add_bound("data", json!({})).await;
    let surplus = provisioned("provisioned", &cluster.live(("", CLAIMS, "data")).await.unwrap());
    let reference = json!({ "claimRef": surplus["spec"]["claimRef"] });
    let mut chosen = volume("chosen", "1Gi", reference.clone());
    chosen["metadata"]["annotations"][BOUND_BY_CONTROLLER] = "yes".into();
    let nameless = volume("nameless", "1Gi", json!({ "claimRef": { "name": "data", "uid": "u" } }));
    for volume in [surplus, chosen, volume("reserved", "1Gi", reference), nameless] {
        cluster.create("", VOLUMES, volume).await;
    }
    cluster.until_phase(VOLUMES, "provisioned", "Released").await;
    cluster.until_phase(VOLUMES, "nameless", "Released").await;
    assert!(cluster.until_phase(VOLUMES, "chosen", "Available").await["spec"]["claimRef"].is_null());
    let reserved = cluster.until_phase(VOLUMES, "reserved", "Available").await;
    assert_eq!(reserved["spec"]["claimRef"], json!({ "namespace": "default", "name": "data" }));
}

#[tokio::test]
async fn a_cache_that_lags_neither_releases_a_volume_nor_loses_a_claim() {
    let cluster = Cluster::idle().await;
    let server = Counting::new(cluster.server.clone());
    server.freeze(CLAIMS, &ObjectKey::new("default", "unseen"));
    server.freeze(VOLUMES, &ObjectKey::new("", "unseen-volume"));
    let unseen =
        cluster.create("", CLAIMS, claim("unseen", "1Gi", json!({ "volumeName": "seen-volume" }))).await;
    cluster.create("", VOLUMES, provisioned("seen-volume", &unseen)).await;
    let mut seen = claim("seen", "1Gi", json!({ "volumeName": "unseen-volume" }));
    seen["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"] = "yes".into();
    let seen = cluster.create("", CLAIMS, seen).await;
    cluster.create("", VOLUMES, provisioned("unseen-volume", &seen)).await;
    cluster.manage_through(&server, "a", |manager| manager);
    for place in [("", VOLUMES, "seen-volume"), ("", CLAIMS, "seen")] {
        let object = cluster.until(place, |object| object["status"]["phase"] != "Pending").await;
        assert_eq!(object["status"]["phase"], "Bound");
    }
}

#[tokio::test]
async fn a_deleted_volume_that_was_bound_meanwhile_stays_protected() {
    let (cluster, place) = (Cluster::idle().await, ("", VOLUMES, "data"));
    let server = Counting::new(cluster.server.clone());
    cluster.create("", VOLUMES, volume("data", "1Gi", json!({}))).await;
    cluster.edit_status(place, |status| status["phase"] = json!("Available")).await;
    cluster.delete(place, Propagation::Background).await;
    server.freeze(VOLUMES, &ObjectKey::new("", "data"));
    cluster.edit_status(place, |status| status["phase"] = json!("Bound")).await;
    cluster.manage_through(&server, "a", |manager| manager);
    for later in ["a", "b"] {
        cluster.add_available(volume(later, "1Gi", json!({}))).await;
        cluster.remove(("", VOLUMES, later)).await;
    }
    assert!(cluster.live(place).await.is_some());
}
