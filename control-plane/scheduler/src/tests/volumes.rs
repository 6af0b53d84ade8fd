//! The volume plugins.

use skiff_kube::{Object, WatchEvent};

use super::*;
use crate::plugins::volumebinding::{BindError, PodVolumes};
use crate::storage::{Info, Store};

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";

fn merge(object: &mut Value, patch: Value) {
    match patch {
        Value::Object(fields) => fields.into_iter().for_each(|(key, value)| merge(&mut object[key], value)),
        value => *object = value,
    }
}

/// Stores an object with a patch; returns whether that may help an unschedulable pod.
fn put<K: Object, T: Info<K>>(store: &mut Store<K, T>, name: &str, mut object: Value, patch: Value) -> bool {
    merge(&mut object, json!({ "metadata": { "name": name, "uid": name } }));
    merge(&mut object, patch);
    store.apply(&WatchEvent::added(cached(object), 1))
}

fn claim(cache: &mut Cache, name: &str, patch: Value) -> bool {
    let spec = json!({
        "storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "2Gi" } },
    });
    put(&mut cache.storage.claims, name, json!({ "metadata": { "namespace": "a" }, "spec": spec }), patch)
}

fn bound_to(volume: &str) -> Value {
    json!({ "metadata": { "annotations": { "pv.kubernetes.io/bind-completed": "yes" } }, "spec": { "volumeName": volume } })
}

/// An available PV on a node, or on all for an empty name.
fn volume(cache: &mut Cache, name: &str, node: &str, patch: Value) {
    let mut spec = json!({ "storageClassName": "local", "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "2Gi" } });
    if !node.is_empty() {
        let term = json!({ "matchExpressions": [{ "key": HOSTNAME, "operator": "In", "values": [node] }] });
        spec["nodeAffinity"] = json!({ "required": { "nodeSelectorTerms": [term] } });
    }
    put(&mut cache.storage.volumes, name, json!({ "spec": spec, "status": { "phase": "Available" } }), patch);
}

/// Three nodes, and the WaitForFirstConsumer class `local`.
fn cluster_with(class: Value) -> Cache {
    let mut cache = cluster();
    let local =
        json!({ "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer" });
    put(&mut cache.storage.classes, "local", local, class);
    cache
}

fn user(name: &str, priority: i32, claims: &[&str]) -> Arc<PodInfo> {
    let volume = |claim| json!({ "name": "v", "persistentVolumeClaim": { "claimName": claim } });
    pod(name, "0", json!({ "priority": priority, "volumes": Vec::from_iter(claims.iter().map(volume)) }))
}

/// The nodes that pass the filters.
fn feasible(cache: &Cache, pod: &PodInfo) -> Vec<String> {
    let nominator = Nominator::default();
    let cycle = Cycle::new(pod, cache, &nominator, &|_| None, &super::PROFILE);
    cache.nodes().filter(|node| cycle.filter(node, &[]).is_ok()).map(|node| node.name.clone()).collect()
}

fn assume(cache: &mut Cache, pod: &PodInfo, node: &str) -> PodVolumes {
    let volumes = Cycle::new(pod, cache, &Nominator::default(), &|_| None, &super::PROFILE).pod_volumes(node);
    volumes.assume(&mut cache.storage, node);
    volumes
}

#[test]
fn a_claim_that_cannot_be_used_rejects_the_pod_with_upstreams_message() {
    let mut cache = cluster_with(json!({}));
    claim(&mut cache, "lost", json!({ "spec": { "volumeName": "v" }, "status": { "phase": "Lost" } }));
    claim(&mut cache, "deleted", json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }));
    claim(&mut cache, "immediate", json!({ "spec": { "storageClassName": "" } }));
    claim(&mut cache, "prebound", json!({ "spec": { "volumeName": "v" } }));
    claim(&mut cache, "dangling", bound_to("v"));
    claim(&mut cache, "stranger-data", json!({}));
    let ephemeral = |name| pod(name, "0", json!({ "volumes": [{ "name": "data", "ephemeral": {} }] }));
    let unbound = "pod has unbound immediate PersistentVolumeClaims";
    for (pod, reason) in [
        (user("p", 0, &["missing"]), r#"persistentvolumeclaim "missing" not found"#),
        (
            user("p", 0, &["lost"]),
            r#"persistentvolumeclaim "lost" bound to non-existent persistentvolume "v""#,
        ),
        (user("p", 0, &["immediate", "deleted"]), r#"persistentvolumeclaim "deleted" is being deleted"#),
        (user("p", 0, &["immediate"]), unbound),
        (user("p", 0, &["prebound"]), unbound),
        (user("p", 0, &["dangling"]), r#"persistentvolume "v" not found"#),
        (
            ephemeral("p"),
            r#"waiting for ephemeral volume controller to create the persistentvolumeclaim "p-data""#,
        ),
        (ephemeral("stranger"), "PVC a/stranger-data was not created for pod a/stranger (pod is not owner)"),
    ] {
        let preemption = "0/3 nodes are available: 3 Preemption is not helpful for scheduling.";
        assert_eq!(
            schedule(&mut cache, &pod).unwrap_err().message(Preemption::NoCandidate),
            format!("0/3 nodes are available: {reason}. preemption: {preemption}")
        );
    }
    let owner = json!({ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true });
    claim(&mut cache, "p-data", json!({ "metadata": { "ownerReferences": [owner] } }));
    volume(&mut cache, "free", "b1", json!({}));
    assert_eq!(schedule(&mut cache, &ephemeral("p")).unwrap(), "b1");
}

#[test]
fn a_bound_volume_restricts_its_pod_by_node_affinity_and_zone() {
    let mut cache = cluster();
    let pod = user("p", 0, &["c"]);
    claim(&mut cache, "c", bound_to("v"));
    volume(&mut cache, "v", "a2", json!({}));
    assert_eq!(feasible(&cache, &pod), ["a2"]);
    volume(&mut cache, "v", "gone", json!({}));
    assert_eq!(reasons(&mut cache, &pod), ["node(s) didn't match PersistentVolume's node affinity"]);
    for (label, zones, nodes) in
        [(ZONE, "a", &["a1", "a2"][..]), ("failure-domain.beta.kubernetes.io/zone", "c__b", &["b1"])]
    {
        volume(&mut cache, "v", "", json!({ "metadata": { "labels": { label: zones } } }));
        assert_eq!(feasible(&cache, &pod), nodes);
    }
    volume(&mut cache, "v", "", json!({ "metadata": { "labels": { ZONE: "c" } } }));
    assert_eq!(reasons(&mut cache, &pod), ["node(s) had no available volume zone"]);
    let unlabelled = json!({ "metadata": { "name": "plain" }, "status": { "allocatable": { "pods": "9" } } });
    cache.update_node(&cached(unlabelled)).unwrap();
    assert_eq!(feasible(&cache, &pod), ["plain"]);
}

#[test]
fn a_volume_must_match_its_claim_in_every_respect() {
    let mut cache = cluster_with(json!({}));
    let pod = user("p", 0, &["c"]);
    claim(
        &mut cache,
        "c",
        json!({ "spec": { "selector": { "matchExpressions": [{ "key": "slow", "operator": "DoesNotExist" }] } } }),
    );
    for mismatch in [
        json!({ "spec": { "capacity": { "storage": "2G" } } }),
        json!({ "spec": { "storageClassName": "other" } }),
        json!({ "spec": { "accessModes": ["ReadOnlyMany"] } }),
        json!({ "spec": { "volumeMode": "Block" } }),
        json!({ "spec": { "volumeAttributesClassName": "gold" } }),
        json!({ "spec": { "claimRef": { "namespace": "a", "name": "c", "uid": "earlier" } } }),
        json!({ "metadata": { "labels": { "slow": "yes" } } }),
        json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }),
        json!({ "status": { "phase": "Pending" } }),
    ] {
        volume(&mut cache, "v", "a1", mismatch.clone());
        assert!(feasible(&cache, &pod).is_empty(), "{mismatch}");
    }
    assert_eq!(reasons(&mut cache, &pod), [NO_VOLUME]);
    volume(&mut cache, "v", "a1", json!({}));
    assert_eq!(feasible(&cache, &pod), ["a1"]);
    assert_eq!(feasible(&cache, &user("twice", 0, &["c", "c"])), ["a1"]);
    volume(
        &mut cache,
        "reserved",
        "b1",
        json!({ "spec": { "claimRef": { "namespace": "a", "name": "c" } } }),
    );
    assert_eq!(feasible(&cache, &pod), ["b1"]);
}

#[test]
fn each_claim_takes_the_smallest_volume_that_is_not_assumed() {
    let mut cache = cluster_with(json!({}));
    for (name, size) in [("large", "9Gi"), ("medium", "3Gi"), ("small", "2Gi")] {
        volume(&mut cache, name, "a1", json!({ "spec": { "capacity": { "storage": size } } }));
        claim(&mut cache, name, json!({}));
    }
    claim(&mut cache, "fourth", json!({}));
    let first = assume(&mut cache, &user("first", 0, &["small", "medium"]), "a1");
    assert_eq!(
        BTreeSet::from_iter(cache.storage.assumed_claim_refs.keys().map(String::as_str)),
        ["medium", "small"].into()
    );
    let second = user("second", 0, &["large", "fourth"]);
    assert_eq!(reasons(&mut cache, &second), [NO_VOLUME]);
    first.revert(&mut cache.storage);
    assert_eq!(feasible(&cache, &second), ["a1"]);
}

#[test]
fn provisioning_needs_an_allowed_topology_and_capacity_and_stays_on_its_node() {
    let topologies = json!([{ "matchLabelExpressions": [{ "key": ZONE, "values": ["a"] }] }]);
    let mut cache = cluster_with(json!({ "provisioner": "csi", "allowedTopologies": topologies }));
    let pod = user("p", 0, &["c"]);
    claim(&mut cache, "c", json!({}));
    assert_eq!(feasible(&cache, &pod), ["a1", "a2"]);
    let assumed = assume(&mut cache, &pod, "a2");
    assert_eq!(feasible(&cache, &user("sharer", 0, &["c"])), ["a2"]);
    assumed.revert(&mut cache.storage);

    put(&mut cache.storage.drivers, "csi", json!({ "spec": { "storageCapacity": true } }), json!({}));
    assert_eq!(reasons(&mut cache, &pod), ["node(s) did not have enough free storage", NO_VOLUME]);
    for (node, patch) in [("a1", json!({})), ("a2", json!({ "maximumVolumeSize": "1Gi" }))] {
        let topology = json!({ "matchLabels": { HOSTNAME: node } });
        let capacity = json!({ "storageClassName": "local", "capacity": "2Gi", "nodeTopology": topology });
        put(&mut cache.storage.capacities, node, capacity, patch);
    }
    assert_eq!(feasible(&cache, &pod), ["a1"]);
}

#[test]
fn prebind_fails_only_once_the_cache_has_seen_its_write() {
    let mut cache = cluster_with(json!({ "provisioner": "csi" }));
    claim(&mut cache, "c", json!({}));
    let provision = assume(&mut cache, &user("p", 0, &["c"]), "a1");
    // Every object here has the resourceVersion 1.
    let check = |volumes: &PodVolumes, cache: &Cache, written| {
        volumes.check(&cache.storage, cache.node("a1").unwrap(), &[written])
    };
    assert_eq!(check(&provision, &cache, 2), Ok(false));
    assert_eq!(check(&provision, &cache, 1), Err(BindError::ProvisioningFailed("c".into())));
    assert!(claim(&mut cache, "c", json!({ "metadata": { "annotations": { SELECTED_NODE: "a1" } } })));
    assert!(!claim(
        &mut cache,
        "c",
        json!({ "metadata": { "annotations": { SELECTED_NODE: "a1", "other": "" } } })
    ));
    assert_eq!(check(&provision, &cache, 1), Ok(false));
    claim(&mut cache, "c", bound_to("v"));
    assert_eq!(check(&provision, &cache, 1), Ok(false), "the PV is not in the cache yet");
    volume(&mut cache, "v", "b1", json!({}));
    assert!(matches!(check(&provision, &cache, 1), Err(BindError::NodeAffinity { .. })));
    volume(&mut cache, "v", "a1", json!({}));
    assert_eq!(check(&provision, &cache, 1), Ok(true));
    claim(&mut cache, "c", json!({ "metadata": { "uid": "new" } }));
    assert_eq!(check(&provision, &cache, 1), Err(BindError::ClaimDeleted("c".into())));

    let existing = assume(&mut cache, &user("p", 0, &["c"]), "a1");
    assert_eq!(check(&existing, &cache, 2), Ok(false));
    assert_eq!(check(&existing, &cache, 1), Err(BindError::ClaimRefReset("v".into())));
}

#[test]
fn a_read_write_once_pod_claim_has_one_pod_which_can_be_preempted() {
    let mut cache = cluster();
    let mut exclusive = bound_to("v");
    exclusive["spec"]["accessModes"] = json!(["ReadWriteOncePod"]);
    claim(&mut cache, "c", exclusive);
    volume(&mut cache, "v", "", json!({}));
    cache.add_pod(user("holder", 0, &["c"]), "a2");
    cache.add_pod(user("bystander", -1, &[]), "a2");
    cache.add_pod(user("elsewhere", -1, &[]), "a1");
    assert!(reasons(&mut cache, &user("equal", 0, &["c"]))[0].contains("ReadWriteOncePod"));
    assert_eq!(victims(&cache, &user("equal", 0, &["c"]), json!({}), 0), None);
    assert_eq!(victims(&cache, &user("high", 1, &["c"]), json!({}), 0).unwrap(), "a2: holder");
    cache.remove_pod("holder");
    assert_eq!(feasible(&cache, &user("equal", 0, &["c"])).len(), 3);
}

#[test]
fn a_csi_node_limits_the_distinct_volumes_of_a_driver() {
    let mut cache = cluster_with(json!({ "provisioner": "csi" }));
    let drivers = json!([{ "name": "csi", "nodeID": "a1", "allocatable": { "count": 2 } }]);
    put(&mut cache.storage.csi_nodes, "a1", json!({ "spec": { "drivers": drivers } }), json!({}));
    for (name, driver) in [("used", "csi"), ("detaching", "csi"), ("new", "csi"), ("foreign", "other")] {
        volume(
            &mut cache,
            name,
            "a1",
            json!({ "spec": { "csi": { "driver": driver, "volumeHandle": name } } }),
        );
        claim(&mut cache, name, bound_to(name));
    }
    claim(&mut cache, "unbound", json!({}));
    cache.add_pod(user("one", 0, &["used", "foreign"]), "a1");
    cache.add_pod(user("two", 0, &["used"]), "a1");
    cache.add_pod(user("bystander", 0, &["foreign"]), "a1");
    assert_eq!(feasible(&cache, &user("p", 0, &["new", "used"])), ["a1"]);
    assert!(feasible(&cache, &user("p", 0, &["new", "unbound"])).is_empty());
    let spec =
        json!({ "attacher": "csi", "nodeName": "a1", "source": { "persistentVolumeName": "detaching" } });
    put(&mut cache.storage.attachments, "attachment", json!({ "spec": spec }), json!({}));
    assert!(
        reasons(&mut cache, &user("p", 0, &["new"])).contains(&"node(s) exceed max volume count".to_owned())
    );
    assert_eq!(feasible(&cache, &user("p", 0, &["detaching"])), ["a1"]);
    assert_eq!(victims(&cache, &user("high", 1, &["new"]), json!({}), 0).unwrap(), "a1: one,two");
}

#[test]
fn a_preemptor_has_victims_only_where_its_volume_is() {
    let mut cache = cluster();
    claim(&mut cache, "c", bound_to("v"));
    volume(&mut cache, "v", "b1", json!({}));
    for (node, priority) in [("a1", -1), ("a2", -1), ("b1", 0)] {
        cache.add_pod(pod(node, "4", json!({ "priority": priority })), node);
    }
    let volumes = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]);
    let high = pod("high", "1", json!({ "priority": 1, "volumes": volumes }));
    assert_eq!(victims(&cache, &high, json!({}), 0).unwrap(), "b1: b1");
}

#[test]
fn of_equal_claims_the_pods_first_gets_the_existing_volume() {
    let mut cache = cluster_with(json!({ "provisioner": "csi" }));
    ["y", "z"].iter().for_each(|name| _ = claim(&mut cache, name, json!({})));
    volume(&mut cache, "v", "", json!({}));
    assume(&mut cache, &user("p", 0, &["z", "y", "z"]), "a1");
    assert_eq!(cache.storage.assumed_claim_refs["v"].uid, "z");
    assert_eq!(Vec::from_iter(cache.storage.assumed_nodes.keys()), ["y"]);
}
