//! Generic ephemeral volumes.

use serde_json::json;

use super::*;
use crate::cluster::controlled_by;

#[tokio::test]
async fn a_pod_gets_a_claim_that_is_deleted_with_it() {
    let cluster = Cluster::start().await;
    cluster.create("", VOLUMES, volume("v", "1Gi", json!({}))).await;
    let pod = cluster.create("", "pods", with_ephemeral("p", json!({ "a": "b" }))).await;
    let claim = cluster.until_phase(CLAIMS, "p-scratch", "Bound").await;
    assert_eq!(claim["metadata"]["ownerReferences"], controlled_by(&pod));
    assert_eq!(claim["metadata"]["labels"], json!({ "a": "b" }));
    cluster.remove(("", "pods", "p")).await;
    cluster.until_gone(("", CLAIMS, "p-scratch")).await;
    cluster.until_phase(VOLUMES, "v", "Released").await;
}

#[tokio::test]
async fn a_foreign_claim_of_that_name_is_not_adopted() {
    let (cluster, place) = (Cluster::start().await, ("", CLAIMS, "p-scratch"));
    cluster.create("", CLAIMS, claim("p-scratch", "1Gi", json!({}))).await;
    let pod = cluster.create("", "pods", with_ephemeral("p", json!({}))).await;
    let text = "ephemeral volume scratch: PVC default/p-scratch was not created for pod default/p";
    cluster.until_message("p", "FailedBinding", text).await;
    assert!(cluster.live(place).await.unwrap()["metadata"]["ownerReferences"].is_null());
    cluster.delete(place, Propagation::Background).await;
    cluster.until(place, |claim| claim["metadata"]["ownerReferences"] == controlled_by(&pod)).await;
}
