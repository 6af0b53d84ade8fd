//! Addresses for the pods of each node.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;
use skiff_controllers::PodNetworks;

use crate::cluster::Cluster;

fn has(range: &'static str) -> impl Fn(&Value) -> bool {
    move |node| node["spec"]["podCIDR"] == range && node["spec"]["podCIDRs"][0] == range
}

#[tokio::test]
async fn every_node_has_a_range_and_gives_it_back() {
    let cluster = Cluster::idle().await;
    let old = json!({ "metadata": { "name": "old" }, "spec": { "podCIDR": "10.42.0.0/24", "podCIDRs": ["10.42.0.0/24"] } });
    cluster.create("", "nodes", old).await;
    let networks = ["10.42.0.0/23", "fd00:42::/56"].map(str::to_owned);
    let networks = PodNetworks::new(&networks).unwrap();
    cluster.manage_as("a", move |manager| manager.with_networks(networks.clone()));
    let first = cluster.until(("", "nodes", "n1"), has("10.42.1.0/24")).await;
    assert_eq!(first["spec"]["podCIDRs"], json!(["10.42.1.0/24", "fd00:42::/64"]));

    // The node from before the second family keeps its range, and is told.
    let told = |events: &[Value]| {
        events
            .iter()
            .any(|event| event["reason"] == "PodCIDRMissing" && event["involvedObject"]["name"] == "old")
    };
    cluster.until_all("", "events", told).await;

    // There is none left.
    cluster.add_node("n2").await;
    let told = |events: &[Value]| {
        events.iter().any(|event| event["message"] == "Node n2 status is now: CIDRNotAvailable")
    };
    cluster.until_all("", "events", told).await;
    cluster.delete(("", "nodes", "old"), Propagation::Background).await;
    cluster.until(("", "nodes", "n2"), has("10.42.0.0/24")).await;
}
