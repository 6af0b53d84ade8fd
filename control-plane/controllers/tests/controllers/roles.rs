//! Aggregated ClusterRoles.

use serde_json::{Value, json};

use crate::cluster::Cluster;

const RBAC: &str = "rbac.authorization.k8s.io";

#[tokio::test]
async fn aggregated_rules_belong_to_upstreams_field_manager() {
    let cluster = Cluster::start().await;
    let [whole, part] = ["whole", "part"].map(|name| (RBAC, "clusterroles", name));
    let labels = json!({ "part-of": "whole" });
    let rules = json!([{ "apiGroups": [""], "resources": ["pods"], "verbs": ["get"] }]);
    let aggregation = json!({ "clusterRoleSelectors": [{ "matchLabels": labels }] });
    for role in [
        json!({ "metadata": { "name": "whole" }, "aggregationRule": aggregation }),
        json!({ "metadata": { "name": "part", "labels": labels }, "rules": rules }),
    ] {
        cluster.create(RBAC, "clusterroles", role).await;
    }

    let role = cluster.until(whole, |role| role["rules"] == rules).await;
    let entries = role["metadata"]["managedFields"].as_array().unwrap();
    let owner = entries.iter().find(|entry| entry["fieldsV1"].get("f:rules").is_some()).unwrap();
    assert_eq!(owner["manager"], "clusterrole-aggregation-controller");
    assert_eq!(owner["operation"], "Apply");
    assert_eq!(owner["fieldsV1"], json!({ "f:rules": {} }));

    cluster.edit(part, |role| role["metadata"]["labels"] = Value::Null).await;
    let role = cluster.until(whole, |role| role["rules"].as_array().is_none_or(Vec::is_empty)).await;
    assert_eq!(role["aggregationRule"], aggregation);
}
