//! Every write and every request to the node is interrupted once, before and after it takes effect.

use std::fs;

use serde_json::json;

use super::harness::{CLAIMS, Fixture, VOLUMES, volume_name, volume_path};

/// Two for each: the claim is marked, the node asked, the volume created, and the mark removed.
const PROVISIONING_STEPS: usize = 8;
/// Two for each: the node is asked, the volume deleted, and its finalizer removed.
const DELETION_STEPS: usize = 6;

/// The server is killed, or else the request fails, as when the agent is killed.
async fn interrupt_every_step(kills_server: bool, deletes_claim: bool) {
    let mut fixture = Fixture::start().await;
    for step in 0..PROVISIONING_STEPS {
        let name = format!("claim-{step}");
        fixture.stop_at(step);
        let claim = fixture.claim(&name, "plain", "n1", json!({})).await;
        let volume = volume_name(&claim);
        fixture.stopped().await;
        if deletes_claim {
            fixture.delete_claim(&name).await;
        }
        fixture.resume(kills_server).await;
        if !deletes_claim {
            fs::write(volume_path(&fixture.provisioned(&claim).await).join("file"), "data").unwrap();
            fixture.delete_claim(&name).await;
        }
        fixture.cluster.until_gone(("", CLAIMS, &name)).await;
        if fixture.exists(VOLUMES, &volume).await {
            assert!(!fixture.is_clean(), "step {step}: a volume has lost its directory");
            if !deletes_claim {
                fixture.stop_at(step % DELETION_STEPS);
            }
            fixture.release(&volume).await;
            if !deletes_claim {
                fixture.stopped().await;
                fixture.resume(kills_server).await;
            }
            fixture.volume_gone(&volume).await;
        }
        assert!(fixture.is_clean(), "step {step} has leaked");
    }
}

#[tokio::test]
async fn a_killed_server_finishes_each_step() {
    interrupt_every_step(true, false).await;
}

#[tokio::test]
async fn a_killed_server_cleans_up_after_a_deleted_claim() {
    interrupt_every_step(true, true).await;
}

#[tokio::test]
async fn a_failed_request_is_repeated() {
    interrupt_every_step(false, false).await;
}

#[tokio::test]
async fn a_failed_request_is_undone_for_a_deleted_claim() {
    interrupt_every_step(false, true).await;
}

#[tokio::test]
async fn a_directory_is_replaced_if_the_configuration_changes_before_its_volume_exists() {
    let mut fixture = Fixture::start().await;
    fixture.stop_at(3);
    let claim = fixture.claim("a", "plain", "n1", json!({})).await;
    fixture.stopped().await;
    let config = json!({ "nodePathMap": [{ "node": "n1", "paths": [fixture.path("new")] }] });
    fixture.configure(json!({ "config.json": config.to_string() })).await;
    fixture.resume(true).await;
    assert!(volume_path(&fixture.provisioned(&claim).await).starts_with(fixture.path("new")));
    assert_eq!(fs::read_dir(fixture.base()).unwrap().count(), 0);
}
