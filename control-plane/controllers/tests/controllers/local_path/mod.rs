//! The local-path provisioner with the node's real part on a temporary directory. The tests act as the scheduler
//! and the PV controller, so that each step happens when they choose.

mod harness;
mod interruptions;
mod kept;

use std::fs;

use serde_json::{Value, json};

use self::harness::{CLAIMS, CLASSES, Fixture, SELECTED_NODE, VOLUMES, volume_name, volume_path};

const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";

#[tokio::test]
async fn volumes_have_the_names_and_sources_of_k3s() {
    let fixture = Fixture::start().await;
    let claim = fixture.claim("a", "plain", "n1", json!({})).await;
    let volume = fixture.provisioned(&claim).await;
    let path = fixture.base().join(format!("{}_default_a", volume_name(&claim)));
    assert_eq!(volume["spec"]["hostPath"], json!({ "path": path, "type": "DirectoryOrCreate" }));
    assert_eq!(volume["spec"]["claimRef"]["uid"], claim["metadata"]["uid"]);
    assert_eq!(volume["metadata"]["annotations"]["local.path.provisioner/selected-node"], "n1");
    let affinity = |volume: &Value| {
        volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0].clone()
    };
    assert_eq!(
        affinity(&volume),
        json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"] })
    );

    let (other, shared) = (fixture.path("other"), fixture.path("shared"));
    let nodes = json!([{ "node": "n1", "paths": [fixture.base(), other] }]);
    let classes = json!({ "tuned": { "nodePathMap": nodes }, "plain": { "sharedFileSystemPath": shared } });
    fixture
        .configure(
            json!({ "config.json": json!({ "storageClassConfigs": classes }).to_string(), "setup": "" }),
        )
        .await;
    fixture.cluster.edit(("", "nodes", "n1"), |node| node["metadata"]["labels"]["disk"] = json!("d1")).await;
    let parameters = json!({ "nodePath": other, "nodeAffinityKey": "disk", "pathPattern": "{{ .PVC.Namespace }}/{{ .PVC.Name }}" });
    fixture.class("tuned", json!({ "parameters": parameters })).await;
    let local = json!({ "metadata": { "annotations": { "volumeType": "Local" } } });
    let first = fixture.claim("b", "tuned", "n1", local.clone()).await;
    let volume = fixture.provisioned(&first).await;
    assert_eq!(volume["spec"]["local"]["path"], json!(other.join("default/b")));
    assert_eq!(affinity(&volume), json!({ "key": "disk", "operator": "In", "values": ["d1"] }));
    fixture.event("b", "SettingsIgnored", "setup").await;

    // A claim's successor waits until the directory is deleted, and does not inherit the data.
    fs::write(other.join("default/b/file"), "").unwrap();
    fixture.delete_claim("b").await;
    fixture.cluster.until_gone(("", CLAIMS, "b")).await;
    let second = fixture.claim("b", "tuned", "n1", local).await;
    fixture.event("b", "ProvisioningFailed", "overlaps the directory of PersistentVolume").await;
    fixture.release(&volume_name(&first)).await;
    assert_eq!(fs::read_dir(volume_path(&fixture.provisioned(&second).await)).unwrap().count(), 0);

    let many = json!({ "spec": {
        "accessModes": ["ReadWriteMany"], "selector": {}, "resources": { "requests": { "storage": "7Ei" } },
    } });
    let volume = fixture.provisioned(&fixture.claim("c", "plain", "n1", many).await).await;
    assert!(volume["spec"]["nodeAffinity"].is_null() && volume_path(&volume).parent() == Some(&shared));
}

#[tokio::test]
async fn bad_claims_get_an_event_and_hold_up_no_other() {
    let fixture = Fixture::start().await;
    for node in ["old", "hung", "down"] {
        fixture.cluster.add_node(node).await;
    }
    let down = |node: &mut Value| node["conditions"][0]["status"] = json!("Unknown");
    fixture.cluster.edit_status(("", "nodes", "down"), down).await;
    for number in 0..20 {
        fixture.claim(&format!("hung-{number}"), "plain", "hung", json!({})).await;
    }
    let escaping = json!({ "pathPattern": "../{{ .PVName }}", "allowUnsafePathPattern": "true" });
    fixture.class("escaping", json!({ "parameters": escaping })).await;
    fixture.class("unsafe", json!({ "parameters": { "pathPattern": "{{ .PVC.Name }}" } })).await;
    fixture.class("elsewhere", json!({ "parameters": { "nodePath": fixture.path("unlisted") } })).await;
    let source = json!({ "kind": "PersistentVolumeClaim", "name": "x" });
    for (name, class, node, spec, cause, is_rescheduled) in [
        ("escaping", "escaping", "n1", json!({}), "does not stay below its base", false),
        ("unsafe", "unsafe", "n1", json!({}), "allowUnsafePathPattern", false),
        ("block", "plain", "n1", json!({ "volumeMode": "Block" }), "volumeMode Block", false),
        ("many", "plain", "n1", json!({ "accessModes": ["ReadWriteMany"] }), "ReadWriteMany", false),
        (
            "selector",
            "plain",
            "n1",
            json!({ "selector": { "matchLabels": { "a": "b" } } }),
            "selector",
            false,
        ),
        ("clone", "plain", "n1", json!({ "dataSource": source }), "dataSource", false),
        ("elsewhere", "elsewhere", "n1", json!({}), "is not among the paths", true),
        ("old", "plain", "old", json!({}), "upgrade its agent", true),
        ("down", "plain", "down", json!({}), "node down is not Ready", true),
        ("gone", "plain", "gone", json!({}), "node gone does not exist", true),
    ] {
        fixture.claim(name, class, node, json!({ "spec": spec })).await;
        fixture.event(name, "ProvisioningFailed", cause).await;
        let is_settled = |claim: &Value| {
            claim["metadata"]["annotations"][SELECTED_NODE].is_null() == is_rescheduled
                && !harness::is_pending(claim)
        };
        fixture.cluster.until(("", CLAIMS, name), is_settled).await;
    }
    assert!(fixture.is_clean());

    fixture.configure(json!({ "config.json": "{\n," })).await;
    let claim = fixture.claim("good", "plain", "n1", json!({})).await;
    fixture.event("good", "ProvisioningFailed", "invalid config.json: key must be a string at line 2").await;
    fixture.configure_base().await;
    fixture.provisioned(&claim).await;
}

#[tokio::test]
async fn data_is_deleted_only_with_its_claim_and_under_the_policy_delete() {
    let fixture = Fixture::start().await;
    fixture.cluster.add_node("n2").await;
    let mut volumes = Vec::new();
    for (name, node) in [("early", "n1"), ("retained", "n1"), ("orphan", "n2")] {
        let claim = fixture.claim(name, "plain", node, json!({})).await;
        let file = volume_path(&fixture.provisioned(&claim).await).join("file");
        fs::write(&file, "data").unwrap();
        volumes.push((volume_name(&claim), file));
    }
    let [early, retained, orphan] = volumes.try_into().unwrap();
    fixture.delete(VOLUMES, &early.0).await;

    let retain = |volume: &mut Value| volume["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
    fixture.cluster.edit(("", VOLUMES, &retained.0), retain).await;
    fixture.delete_claim("retained").await;
    fixture.release(&retained.0).await;
    fixture.delete(VOLUMES, &retained.0).await;
    fixture.volume_gone(&retained.0).await;

    fixture.cluster.delete(("", "nodes", "n2"), skiff_apiserver::engine::Propagation::Background).await;
    fixture.delete_claim("orphan").await;
    fixture.release(&orphan.0).await;
    fixture.event(&orphan.0, "DirectoryKept", "its node no longer exists").await;
    fixture.volume_gone(&orphan.0).await;
    assert!(early.1.exists() && retained.1.exists() && orphan.1.exists());

    fixture.delete_claim("early").await;
    fixture.release(&early.0).await;
    fixture.volume_gone(&early.0).await;
    assert!(!early.1.parent().unwrap().exists());
}

#[tokio::test]
async fn a_released_volume_is_deleted_while_its_claim_exists_only_if_that_has_another() {
    let fixture = Fixture::start().await;
    let mut volumes = Vec::new();
    for (name, other) in [("used", None), ("surplus", Some("static"))] {
        let claim = fixture.claim(name, "plain", "n1", json!({})).await;
        let path = volume_path(&fixture.provisioned(&claim).await);
        let bound = other.map_or_else(|| volume_name(&claim), str::to_owned);
        fixture
            .cluster
            .edit(("", CLAIMS, name), move |claim| claim["spec"]["volumeName"] = json!(bound))
            .await;
        fixture.release(&volume_name(&claim)).await;
        volumes.push((volume_name(&claim), path));
    }
    let [used, surplus] = volumes.try_into().unwrap();
    fixture.volume_gone(&surplus.0).await;
    assert!(used.1.exists() && !surplus.1.exists());
}

#[tokio::test]
async fn volumes_of_the_real_provisioner_are_deleted_only_at_its_default_path() {
    let fixture = Fixture::start().await;
    for (digit, directory, is_deleted) in
        [(1, "base/PV_ns_c", true), (2, "other/PV_ns_c", false), (3, "base/ns/c", false)]
    {
        let uid = format!("0000000{digit}-0000-0000-0000-000000000000");
        let name = format!("pvc-{uid}");
        let path = fixture.path(&directory.replace("PV", &name));
        fs::create_dir_all(path.join("data")).unwrap();
        let annotations = json!({
            "pv.kubernetes.io/provisioned-by": "rancher.io/local-path", "local.path.provisioner/selected-node": "n1",
        });
        let spec = json!({
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Mi" }, "hostPath": { "path": path },
            "claimRef": { "namespace": "ns", "name": "c", "uid": uid }, "persistentVolumeReclaimPolicy": "Delete",
        });
        let volume = json!({ "metadata": { "name": name, "annotations": annotations }, "spec": spec });
        fixture.cluster.create("", VOLUMES, volume).await;
        fixture.release(&name).await;
        match is_deleted {
            true => fixture.volume_gone(&name).await,
            false => fixture.event(&name, "VolumeFailedDelete", "was not created by Skiff").await,
        }
        assert_eq!(path.join("data").exists(), !is_deleted, "{directory}");
    }
}

#[tokio::test]
async fn a_volume_expands_to_any_size() {
    let fixture = Fixture::start().await;
    let claim = fixture.claim("a", "plain", "n1", json!({})).await;
    fixture.provisioned(&claim).await;
    let (place, name) = (("", CLAIMS, "a"), volume_name(&claim));
    let bound = name.clone();
    fixture.cluster.edit(place, move |claim| claim["spec"]["volumeName"] = json!(bound)).await;
    fixture
        .cluster
        .edit_status(place, |status| *status = json!({ "phase": "Bound", "capacity": { "storage": "1Mi" } }))
        .await;
    let resize = |size: &'static str| {
        fixture
            .cluster
            .edit(place, move |claim| claim["spec"]["resources"]["requests"]["storage"] = json!(size))
    };
    resize("2Mi").await;
    fixture.cluster.until(place, |claim| claim["status"]["capacity"]["storage"] == "2Mi").await;
    resize("7Ei").await;
    fixture
        .cluster
        .until(("", VOLUMES, &name), |volume| volume["spec"]["capacity"]["storage"] == "7Ei")
        .await;
}

#[tokio::test]
async fn the_packaged_class_becomes_the_default_unless_there_is_one() {
    let beta = "storageclass.beta.kubernetes.io/is-default-class";
    for (key, has_default) in [(IS_DEFAULT, false), (IS_DEFAULT, true), (beta, true)] {
        let fixture = Fixture::start().await;
        let annotated = |key: &str, value: &str| json!({ "metadata": { "annotations": { key: value } } });
        fixture.class("own", annotated(key, &has_default.to_string())).await;
        fixture.class("local-path", annotated("objectset.rio.cattle.io/owner-name", "local-storage")).await;
        let mark = |class: &Value| class["metadata"]["annotations"][IS_DEFAULT].clone();
        let class =
            fixture.cluster.until((CLASSES.0, CLASSES.1, "local-path"), |class| !mark(class).is_null()).await;
        assert_eq!(mark(&class), (!has_default).to_string());
    }
}

#[tokio::test]
async fn a_disabled_provisioner_leaves_the_data_and_no_finalizer() {
    let mut fixture = Fixture::start().await;
    let claim = fixture.claim("a", "plain", "n1", json!({})).await;
    let path = volume_path(&fixture.provisioned(&claim).await);
    fixture.cluster.add_node("hung").await;
    fixture.claim("b", "plain", "hung", json!({})).await;
    fixture.cluster.until(("", CLAIMS, "b"), harness::is_pending).await;
    fixture.disable().await;
    fixture.cluster.until(("", CLAIMS, "b"), |claim| !harness::is_pending(claim)).await;
    fixture.delete(VOLUMES, &volume_name(&claim)).await;
    fixture.volume_gone(&volume_name(&claim)).await;
    assert!(path.is_dir());
}

#[tokio::test]
async fn data_stays_while_there_is_a_custom_teardown() {
    let fixture = Fixture::start().await;
    let config = json!({ "nodePathMap": [{ "node": "n1", "paths": [fixture.base()] }] }).to_string();
    fixture.configure(json!({ "config.json": config, "teardown": "mv $VOL_DIR /archive" })).await;
    let mut volumes = Vec::new();
    for name in ["kept", "deleted"] {
        let claim = fixture.claim(name, "plain", "n1", json!({})).await;
        let (volume, path) = (volume_name(&claim), volume_path(&fixture.provisioned(&claim).await));
        fixture.delete_claim(name).await;
        fixture.release(&volume).await;
        fixture.event(&volume, "VolumeFailedDelete", "custom teardown").await;
        volumes.push((volume, path));
    }
    let [kept, deleted] = volumes.try_into().unwrap();
    fixture.delete(VOLUMES, &kept.0).await;
    fixture.volume_gone(&kept.0).await;
    fixture.configure(json!({ "config.json": config, "teardown": "rm -rf $VOL_DIR" })).await;
    fixture.volume_gone(&deleted.0).await;
    assert!(kept.1.exists() && !deleted.1.exists());
}
