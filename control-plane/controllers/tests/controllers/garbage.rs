//! What goes with its owner, before it, or not at all.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, controlled_by, names};

async fn map(cluster: &Cluster, name: &str, owners: &[(&Value, bool)]) -> Value {
    let owners = owners.iter().map(|(owner, blocks)| {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "blockOwnerDeletion": blocks,
            "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"],
        })
    });
    let object = json!({ "metadata": { "name": name, "ownerReferences": owners.collect::<Vec<_>>() } });
    cluster.create("", "configmaps", object).await
}

fn place(name: &str) -> (&str, &str, &str) {
    ("", "configmaps", name)
}

#[tokio::test]
async fn what_is_owned_goes_after_its_last_owner() {
    let cluster = Cluster::start().await;
    let (one, two) = (map(&cluster, "one", &[]).await, map(&cluster, "two", &[]).await);
    map(&cluster, "both", &[(&one, false), (&two, false)]).await;
    let child = map(&cluster, "child", &[(&one, false)]).await;
    map(&cluster, "grandchild", &[(&child, false)]).await;
    cluster.delete(place("one"), Propagation::Background).await;
    cluster.until_gone(place("grandchild")).await;
    cluster.until_gone(place("child")).await;
    let owners = |map: &Value| map["metadata"]["ownerReferences"].as_array().map_or(0, Vec::len);
    cluster.until(place("both"), |map| owners(map) == 1).await;
    cluster.delete(place("two"), Propagation::Background).await;
    cluster.until_gone(place("both")).await;
    // Whose owner never was goes too.
    map(&cluster, "lost", &[(&json!({ "metadata": { "name": "x", "uid": "y" } }), false)]).await;
    cluster.until_gone(place("lost")).await;
}

#[tokio::test]
async fn an_owner_waits_for_what_it_owns_where_that_is_wanted() {
    let cluster = Cluster::start().await;
    let owner = map(&cluster, "owner", &[]).await;
    let child = map(&cluster, "child", &[(&owner, true)]).await;
    map(&cluster, "grandchild", &[(&child, true)]).await;
    let hold = |map: &mut Value| map["metadata"]["finalizers"] = json!(["example.com/hold"]);
    cluster.edit(place("grandchild"), hold).await;
    cluster.delete(place("owner"), Propagation::Foreground).await;
    cluster.until(place("grandchild"), |map| map["metadata"].get("deletionTimestamp").is_some()).await;
    let maps = cluster.list("", "configmaps").await;
    assert!(names(&maps).contains(&"owner") && names(&maps).contains(&"child"), "{:?}", names(&maps));
    cluster.edit(place("grandchild"), |map| map["metadata"]["finalizers"] = json!([])).await;
    cluster.until_gone(place("owner")).await;
}

#[tokio::test]
async fn objects_that_own_each_other_do_not_wait_for_ever() {
    let cluster = Cluster::start().await;
    let one = map(&cluster, "one", &[]).await;
    let two = map(&cluster, "two", &[(&one, true)]).await;
    let (name, uid) = (two["metadata"]["name"].clone(), two["metadata"]["uid"].clone());
    let owned = move |map: &mut Value| {
        map["metadata"]["ownerReferences"] = json!([{ "apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid, "blockOwnerDeletion": true }]);
    };
    cluster.edit(place("one"), owned).await;
    cluster.delete(place("one"), Propagation::Foreground).await;
    cluster.until_gone(place("one")).await;
    cluster.until_gone(place("two")).await;
}

#[tokio::test]
async fn what_is_left_alone_stays_and_belongs_to_nobody() {
    let cluster = Cluster::start().await;
    let owner = map(&cluster, "owner", &[]).await;
    map(&cluster, "child", &[(&owner, true)]).await;
    cluster.delete(place("owner"), Propagation::Orphan).await;
    cluster.until_gone(place("owner")).await;
    cluster.until(place("child"), |map| map["metadata"].get("ownerReferences").is_none()).await;
}

#[tokio::test]
async fn a_cluster_scoped_object_that_names_a_namespaced_owner_stays() {
    let cluster = Cluster::start().await;
    let owner = map(&cluster, "owner", &[]).await;
    let role = json!({ "metadata": { "name": "owned", "ownerReferences": controlled_by(&owner) } });
    cluster.create("rbac.authorization.k8s.io", "clusterroles", role).await;
    cluster.until_event("owned", "OwnerRefInvalidNamespace").await;
    let child = map(&cluster, "child", &[(&owner, false)]).await;
    map(&cluster, "grandchild", &[(&child, false)]).await;
    cluster.delete(place("owner"), Propagation::Background).await;
    cluster.until_gone(place("grandchild")).await;
    cluster
        .client
        .get(&cluster.target(("rbac.authorization.k8s.io", "clusterroles", "owned")))
        .await
        .unwrap();
}

#[tokio::test]
async fn custom_resources_are_collected_where_their_storage_version_is_not_served() {
    let cluster = Cluster::idle().await;
    cluster.define_things().await;
    let add_v2 = |crd: &mut Value| {
        let (mut old, mut new) = (crd["spec"]["versions"][0].clone(), crd["spec"]["versions"][0].clone());
        (old["served"], new["storage"], new["name"]) = (json!(false), json!(false), json!("v2"));
        crd["spec"]["versions"] = json!([old, new]);
    };
    cluster.edit(("apiextensions.k8s.io", "customresourcedefinitions", "things.example.com"), add_v2).await;
    cluster
        .client
        .resource_within("example.com/v2", "Thing", std::time::Duration::from_secs(120))
        .await
        .unwrap();
    cluster.manage("a");
    let metadata =
        json!({ "name": "t", "ownerReferences": controlled_by(&map(&cluster, "owner", &[]).await) });
    let thing = json!({ "apiVersion": "example.com/v2", "kind": "Thing", "metadata": metadata });
    let owners = controlled_by(&cluster.create("example.com", "things", thing).await);
    cluster
        .create("", "configmaps", json!({ "metadata": { "name": "leaf", "ownerReferences": owners } }))
        .await;
    cluster.delete(place("owner"), Propagation::Background).await;
    cluster.until_gone(place("leaf")).await;
}

#[tokio::test]
async fn an_owner_in_another_namespace_counts_as_absent_except_for_objects_from_before_the_upgrade() {
    let cluster = Cluster::idle().await;
    let (maps, owner) = (cluster.target(place("")).resource, json!({ "metadata": { "name": "owner" } }));
    let owner = cluster.client.create(&maps, "kube-system", owner).await.unwrap();
    let mut old = map(&cluster, "old", &[(&owner, false)]).await;
    old["metadata"]["creationTimestamp"] = json!("2020-01-01T00:00:00Z");
    old["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    cluster.store(place("old"), &old).await;
    cluster.manage("a");
    let mut account = cluster.target(("", "serviceaccounts", "generic-garbage-collector"));
    account.namespace = "kube-system".into();
    cluster.until_at(&account, |account| account.is_some()).await;
    cluster.until_event("old", "OwnerRefInvalidNamespace").await;
    map(&cluster, "child", &[(&owner, false)]).await;
    cluster.until_event("child", "OwnerRefInvalidNamespace").await;
    cluster.until_gone(place("child")).await;
    cluster.client.get(&cluster.target(place("old"))).await.unwrap();
}

#[tokio::test]
async fn only_owners_that_were_deleted_with_their_crd_lose_their_dependents() {
    let cluster = Cluster::start().await;
    let crd = ("apiextensions.k8s.io", "customresourcedefinitions", "things.example.com");
    let catch_up = async || {
        map(&cluster, "lost", &[(&json!({ "metadata": { "name": "x", "uid": "y" } }), false)]).await;
        cluster.until_gone(place("lost")).await;
    };
    cluster.define_things().await;
    for (name, finalizers) in [("deleted", json!([])), ("held", json!(["example.com/hold"]))] {
        let metadata = json!({ "name": name, "finalizers": finalizers });
        let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": metadata });
        let owners = controlled_by(&cluster.create("example.com", "things", thing).await);
        let metadata = json!({ "name": name, "labels": { "app": "guarded" }, "ownerReferences": owners });
        cluster.create("", "configmaps", json!({ "metadata": metadata })).await;
    }
    catch_up().await;
    // Nothing is collected until the CRD is gone.
    crate::lost_nodes::guard(&cluster, &["DELETE"], &["configmaps"]).await;
    cluster.delete(("example.com", "things", "deleted"), Propagation::Background).await;
    cluster.delete(crd, Propagation::Background).await;
    cluster.edit(crd, |crd| crd["metadata"]["finalizers"] = json!([])).await;
    while cluster.client.resource("example.com", "things").is_ok() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let webhook = ("admissionregistration.k8s.io", "validatingwebhookconfigurations", "dead");
    cluster.delete(webhook, Propagation::Background).await;
    cluster.until_gone(place("deleted")).await;
    // The graph is rebuilt once its watch has drained.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    catch_up().await;
    cluster.client.get(&cluster.target(place("held"))).await.unwrap();
}
