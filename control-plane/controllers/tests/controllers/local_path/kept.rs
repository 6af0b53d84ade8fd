//! Kept directories after a restore.

use std::fs;

use serde_json::{Value, json};

use super::harness::{CLAIMS, Fixture, VOLUMES, volume_name, volume_path};

/// Provisions a volume with a file, and deletes its claim.
async fn deleted(fixture: &Fixture, name: &str) -> Value {
    let claim = fixture.claim(name, "keeping", "n1", json!({})).await;
    let volume = fixture.provisioned(&claim).await;
    fs::write(volume_path(&volume).join("file"), name).unwrap();
    fixture.delete_claim(name).await;
    fixture.cluster.until_gone(("", CLAIMS, name)).await;
    fixture.release(&volume_name(&claim)).await;
    fixture.volume_gone(&volume_name(&claim)).await;
    volume
}

#[tokio::test]
async fn kept_data_returns_with_its_volume_and_only_its_cluster_deletes_it() {
    let fixture = Fixture::start().await;
    fixture.class("keeping", json!({ "parameters": { "keepDeleted": "1s" } })).await;
    let (back, blocked) = (deleted(&fixture, "back").await, deleted(&fixture, "blocked").await);
    let (foreign, gone) = (deleted(&fixture, "foreign").await, deleted(&fixture, "gone").await);
    let name = |volume: &Value| volume["metadata"]["name"].as_str().unwrap().to_owned();
    let is_kept = |volume: &Value| fixture.base().join(format!(".deleted-{}/file", name(volume))).exists();
    fixture.sweep().await;
    assert_eq!([&back, &blocked, &foreign, &gone].map(is_kept), [true; 4], "no server has confirmed");

    fs::create_dir_all(volume_path(&blocked).join("newer")).unwrap();
    let file = fixture.path(&format!("records/{}.json", name(&foreign)));
    let mut record: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    assert!(std::mem::replace(&mut record["kept"]["cluster"], json!("another")).is_string());
    fs::write(file, record.to_string()).unwrap();
    for volume in [&back, &blocked] {
        let metadata = json!({ "name": name(volume), "annotations": volume["metadata"]["annotations"] });
        fixture.cluster.create("", VOLUMES, json!({ "metadata": metadata, "spec": volume["spec"] })).await;
    }
    fixture.monitor();
    fixture.event(&name(&blocked), "VolumeDirectoryMissing", "is not empty").await;
    fixture.event("n1", "VolumeDirectoryOrphaned", "kept by another cluster").await;
    fixture.sweep().await;
    assert_eq!([&back, &blocked, &foreign, &gone].map(is_kept), [false, true, true, false]);
    assert!(volume_path(&back).join("file").exists());

    fs::remove_dir(volume_path(&blocked).join("newer")).unwrap();
    fixture.event(&name(&blocked), "DirectoryRestored", "").await;
    assert!(volume_path(&blocked).join("file").exists());
}
