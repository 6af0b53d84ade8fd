//! The controllers crash after each of their writes to claims, volumes, attachments and nodes' status.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_controllers::{Component, Manager};
use skiff_kube::{Method, Request};
use tokio::sync::watch;

use super::attach::lists;
use super::*;
use crate::idle::counting::Counting;

fn is_storage_write(request: &Request) -> bool {
    let path = &request.path;
    request.method != Method::GET
        && (path.contains(VOLUMES)
            || path.contains(CLAIMS)
            || path.contains(ATTACHMENTS)
            || path.contains("/nodes/"))
}

/// Runs a scenario, with a check of the state that each crash leaves; returns the number of crashes.
async fn with_crashes(
    cluster: &Cluster,
    scenario: impl Future<Output = ()>,
    mut check: impl AsyncFnMut(),
) -> usize {
    let mut crashes = 0;
    let restarts = async {
        loop {
            let server = Counting::crashing(cluster.server.clone(), is_storage_write);
            let manager = Manager::new(server.clone(), Component::Controllers, "a").unwrap();
            let (_stop, stopping) = watch::channel(false);
            tokio::select! {
                () = manager.run(stopping) => unreachable!("nothing stops it"),
                () = server.crashed() => crashes += 1,
            }
            check().await;
        }
    };
    tokio::select! {
        () = scenario => {}
        () = restarts => {}
    }
    check().await;
    crashes
}

#[tokio::test]
async fn binding_provisioning_and_releasing_converge() {
    let cluster = Cluster::idle().await;
    let names = ["a", "b", "p-scratch"];
    for name in names {
        cluster.create("", VOLUMES, volume(name, "1Gi", json!({}))).await;
    }
    cluster.create("", CLAIMS, claim("a", "1Gi", json!({}))).await;
    cluster.create("", CLAIMS, claim("b", "1Gi", json!({}))).await;
    cluster.create("", "pods", with_ephemeral("p", json!({}))).await;
    cluster.create(STORAGE, "storageclasses", class("dynamic", "Immediate")).await;
    let scenario = async {
        for name in names {
            cluster.until_phase(CLAIMS, name, "Bound").await;
            cluster.until_phase(VOLUMES, name, "Bound").await;
        }
        cluster.create("", CLAIMS, claim("d", "1Gi", json!({ "storageClassName": "dynamic" }))).await;
        let claim =
            cluster.until(("", CLAIMS, "d"), |claim| claim["metadata"]["annotations"][PROVISIONER] == DRIVER);
        cluster.create("", VOLUMES, provisioned("d", &claim.await)).await;
        cluster.until_phase(CLAIMS, "d", "Bound").await;
        cluster.remove(("", CLAIMS, "d")).await;
        cluster.until_phase(VOLUMES, "d", "Released").await;
        cluster.remove(("", VOLUMES, "d")).await;
    };
    let mut owners = BTreeMap::<&str, Value>::new();
    let check = async || {
        for name in names {
            let owner = cluster.live(("", VOLUMES, name)).await.unwrap()["spec"]["claimRef"]["name"].take();
            if !owner.is_null() || owners.contains_key(name) {
                assert_eq!(*owners.entry(name).or_insert(owner.clone()), owner, "{name} has changed hands");
                assert_eq!(owners.values().filter(|other| **other == owner).count(), 1, "{owners:?}");
            }
        }
        for name in names {
            let claim = cluster.live(("", CLAIMS, name)).await.unwrap_or_default();
            if let Some(volume) = claim["spec"]["volumeName"].as_str() {
                let volume = cluster.live(("", VOLUMES, volume)).await.unwrap();
                assert_eq!(volume["spec"]["claimRef"]["name"], name, "the claimRef comes first");
            }
        }
    };
    let crashes = with_crashes(&cluster, scenario, check).await;
    // Four writes bind each of the three.
    assert!(crashes >= 12, "{crashes}");
}

#[tokio::test]
async fn attaching_and_detaching_converge() {
    let cluster = Cluster::idle().await;
    cluster.manage_two_nodes().await;
    let scenario = async {
        cluster.add_bound("data", json!({})).await;
        cluster.create("", "pods", consumer("first", "n1", "data")).await;
        cluster.attach("data", "n1").await;
        cluster.set_in_use("n1", &["data"]).await;
        cluster.create("", "pods", consumer("second", "n2", "data")).await;
        cluster.remove(("", "pods", "first")).await;
        cluster.set_in_use("n1", &[]).await;
        cluster.detach("data", "n1").await;
        cluster.attach("data", "n2").await;
    };
    // The scenario goes on meanwhile, so what must come later is read first.
    let check = async || {
        let second = cluster.attachment("data", "n2").await;
        let first = cluster.attachment("data", "n1").await;
        assert!(first.is_none() || second.is_none(), "it is attached twice");
        if first.is_some_and(|first| first["metadata"]["deletionTimestamp"].is_string()) {
            let node = cluster.live(("", "nodes", "n1")).await.unwrap();
            assert!(!lists(&node, "data") && node["status"]["volumesInUse"][0].is_null(), "{node}");
        }
    };
    let crashes = with_crashes(&cluster, scenario, check).await;
    // Four writes bind, and two each attach and detach; the last may end the scenario before it is counted.
    assert!(crashes >= 9, "{crashes}");
}
