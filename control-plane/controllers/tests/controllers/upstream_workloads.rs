//! Workloads that kube-controller-manager rolled out keep their pods, although its hashes differ from ours.
//! `tests/differential/stored.py` records `upstream_workloads.jsonl`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::cluster::{Cluster, is_observed, names};

const WORKLOADS: [(&str, &str, &str); 3] = [
    ("deployments", "web", "updatedReplicas"),
    ("daemonsets", "agent", "updatedNumberScheduled"),
    ("statefulsets", "db", "updatedReplicas"),
];

/// The names of what a rollout would replace or add to.
async fn dependents(cluster: &Cluster) -> Vec<String> {
    let mut all = Vec::new();
    for (group, plural) in [("", "pods"), ("apps", "replicasets"), ("apps", "controllerrevisions")] {
        let objects = cluster.list(group, plural).await;
        let uids = objects.iter().map(|object| &object["metadata"]["uid"]);
        all.extend(names(&objects).iter().zip(uids).map(|(name, uid)| format!("{plural}/{name} {uid}")));
    }
    all
}

#[tokio::test]
async fn upstreams_replica_sets_and_revisions_are_adopted_without_a_rollout() {
    let cluster = Cluster::idle().await;
    for line in include_str!("upstream_workloads.jsonl").lines() {
        let pair: Value = serde_json::from_str(line).unwrap();
        let value = STANDARD.decode(pair["value"].as_str().unwrap()).unwrap();
        cluster.store_bytes(pair["key"].as_str().unwrap(), value).await;
    }
    for (group, plural, count) in
        [("", "pods", 3), ("apps", "replicasets", 2), ("apps", "controllerrevisions", 4)]
    {
        cluster.until_all(group, plural, |all| all.len() == count).await;
    }
    let before = dependents(&cluster).await;
    cluster.manage("a");
    for (plural, name, updated) in WORKLOADS {
        // A new generation shows when our controller has reconciled it.
        let place = ("apps", plural, name);
        cluster.until(place, is_observed).await;
        cluster.edit(place, |set| set["spec"]["revisionHistoryLimit"] = 5.into()).await;
        let set =
            cluster.until(place, |set| set["spec"]["revisionHistoryLimit"] == 5 && is_observed(set)).await;
        assert_eq!(set["status"][updated], 1, "{set:#}");
    }
    assert_eq!(dependents(&cluster).await, before);
}
