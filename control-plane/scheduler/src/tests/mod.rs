//! Filters, scores and preemption together, on a cache without an API server.

mod devices;
mod limits;
mod profiles;
mod queue;
mod volumes;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use serde_json::{Value, json};
use skiff_kube::cache::{ControllerRef, RawObject};
use skiff_kube::{Cached, WatchEvent};

use crate::algorithm::{Cycle, FitError, Preemption, feasible_nodes, schedule_pod};
use crate::cache::Cache;
use crate::config::Profile;
use crate::framework::PodInfo;
use crate::nominator::{Nomination, Nominator};
use crate::preemption::{Budget, find_candidate};
use crate::services::ServiceSelectors;

static PROFILE: LazyLock<Profile> = LazyLock::new(Profile::default);

const HOSTNAME: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

#[derive(Debug)]
struct FakeObject {
    metadata: Value,
    json: Vec<u8>,
}

impl RawObject for FakeObject {
    fn name(&self) -> &str {
        self.metadata["name"].as_str().unwrap()
    }

    fn namespace(&self) -> &str {
        self.metadata["namespace"].as_str().unwrap_or_default()
    }

    fn revision(&self) -> i64 {
        1
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.metadata["labels"][key].as_str()
    }

    fn controller(&self) -> Option<ControllerRef<'_>> {
        None
    }

    fn is_deleting(&self) -> bool {
        self.metadata.get("deletionTimestamp").is_some()
    }

    fn selectable_fields(&self) -> &[Box<str>] {
        &[]
    }

    fn json(&self) -> &[u8] {
        &self.json
    }
}

fn cached<K>(object: Value) -> Cached<K> {
    Cached::new(Arc::new(FakeObject {
        metadata: object["metadata"].clone(),
        json: object.to_string().into(),
    }))
}

fn add_node(cache: &mut Cache, name: &str, zone: &str, spec: Value) {
    let metadata = json!({ "name": name, "labels": { HOSTNAME: name, ZONE: zone } });
    let status = json!({ "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "20" } });
    cache.update_node(&cached(json!({ "metadata": metadata, "spec": spec, "status": status }))).unwrap();
}

pub(crate) fn pod(name: &str, cpu: &str, spec: Value) -> Arc<PodInfo> {
    pod_in("a", name, cpu, spec)
}

fn pod_in(namespace: &str, name: &str, cpu: &str, spec: Value) -> Arc<PodInfo> {
    let mut object = json!({
        "metadata": { "name": name, "namespace": namespace, "uid": name, "labels": { "app": "x", "name": name } },
        "spec": { "containers": [{ "resources": { "requests": { "cpu": cpu } } }] },
    });
    for (field, value) in spec.as_object().into_iter().flatten() {
        object["spec"][field] = value.clone();
    }
    Arc::new(PodInfo::new(&cached(object)).unwrap())
}

fn schedule_from(cache: &mut Cache, pod: &Arc<PodInfo>, next_start: &mut usize) -> Result<String, FitError> {
    let namespaces =
        |name: &str| Some(cached(json!({ "metadata": { "name": name, "labels": { "team": name } } })));
    let node =
        schedule_pod(&Cycle::new(pod, cache, &Nominator::default(), &namespaces, &PROFILE), next_start)?;
    cache.add_pod(pod.clone(), &node);
    Ok(node)
}

fn schedule(cache: &mut Cache, pod: &Arc<PodInfo>) -> Result<String, FitError> {
    schedule_from(cache, pod, &mut 0)
}

fn reasons(cache: &mut Cache, pod: &Arc<PodInfo>) -> Vec<String> {
    schedule(cache, pod).unwrap_err().reasons.into_keys().collect()
}

fn cluster() -> Cache {
    let mut cache = Cache::default();
    for (name, zone) in [("a1", "a"), ("a2", "a"), ("b1", "b")] {
        add_node(&mut cache, name, zone, json!({}));
    }
    cache
}

fn term(topology_key: &str) -> Value {
    json!({ "topologyKey": topology_key, "labelSelector": { "matchLabels": { "app": "x" } } })
}

fn requires(kind: &str, term: Value) -> Value {
    json!({ "affinity": { kind: { "requiredDuringSchedulingIgnoredDuringExecution": [term] } } })
}

#[test]
fn a_pod_needs_enough_allocatable_resources() {
    let mut cache = cluster();
    let nodes: BTreeSet<String> =
        (0..3).map(|n| schedule(&mut cache, &pod(&format!("p{n}"), "3", json!({}))).unwrap()).collect();
    assert_eq!(nodes.len(), 3, "each node fits one");
    let error = schedule(&mut cache, &pod("more", "2", json!({}))).unwrap_err();
    let message = "0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available: 3 No \
                   preemption victims found for incoming pod.";
    assert_eq!(error.message(Preemption::NoCandidate), message);
    cache.remove_pod("p1");
    assert!(schedule(&mut cache, &pod("more", "2", json!({}))).is_ok());
}

#[test]
fn tainted_and_cordoned_nodes_need_tolerations() {
    let mut cache = Cache::default();
    add_node(&mut cache, "cordoned", "a", json!({ "unschedulable": true }));
    let taints = json!({ "taints": [{ "key": "k", "value": "v", "effect": "NoSchedule" }] });
    add_node(&mut cache, "tainted", "a", taints);
    let expected = ["node(s) had untolerated taint(s)", "node(s) were unschedulable"];
    assert_eq!(reasons(&mut cache, &pod("p", "1", json!({}))), expected);
    let tolerations = json!({ "tolerations": [{ "key": "k", "operator": "Exists" }] });
    assert_eq!(schedule(&mut cache, &pod("q", "1", tolerations)).unwrap(), "tainted");
}

#[test]
fn required_pod_affinity_and_anti_affinity_hold() {
    let mut cache = cluster();
    let anti_affinity = requires("podAntiAffinity", term(ZONE));
    let zones = ["1", "2"]
        .map(|name| schedule(&mut cache, &pod(name, "1", anti_affinity.clone())).unwrap().remove(0));
    assert_ne!(zones[0], zones[1]);
    assert!(reasons(&mut cache, &pod("3", "1", anti_affinity))[0].contains("anti-affinity"));
    // The anti-affinity of existing pods also excludes a pod that has none.
    assert!(reasons(&mut cache, &pod("4", "1", json!({})))[0].contains("existing pods"));

    let mut cache = cluster();
    let affinity = requires("podAffinity", term(HOSTNAME));
    let first = schedule(&mut cache, &pod("1", "1", affinity.clone())).unwrap();
    assert_eq!(schedule(&mut cache, &pod("2", "1", affinity)).unwrap(), first);
}

#[test]
fn a_namespace_selector_adds_the_namespaces_that_it_selects() {
    let team = |name: &str| json!({ "matchLabels": { "team": name } });
    // Whether a term of a pod in the namespace `a` applies to a pod in another.
    let applies_to = |namespace: &str, names: Value, selector: Value| {
        let mut term = term(HOSTNAME);
        (term["namespaces"], term["namespaceSelector"]) = (names, selector);
        let owner = pod("owner", "1", requires("podAntiAffinity", term));
        let other = pod_in(namespace, "other", "1", json!({}));
        let [incoming, existing] = [(&other, &owner), (&owner, &other)].map(|(first, second)| {
            let mut cache = Cache::default();
            add_node(&mut cache, "n1", "a", json!({}));
            cache.add_pod(first.clone(), "n1");
            schedule(&mut cache, second).is_err()
        });
        assert_eq!(incoming, existing, "anti-affinity is symmetric");
        incoming
    };
    assert!(applies_to("b", Value::Null, team("b")));
    assert!(!applies_to("c", Value::Null, team("b")));
    assert!(!applies_to("a", Value::Null, team("b")), "the pod's own namespace is only the default");
    assert!(applies_to("c", json!(["c"]), team("b")) && applies_to("b", json!(["c"]), team("b")));
    assert!(applies_to("c", Value::Null, json!({})), "an empty selector selects all");
    assert!(applies_to("a", Value::Null, Value::Null) && !applies_to("b", Value::Null, Value::Null));
}

#[test]
fn topology_spread_limits_the_skew() {
    let mut cache = cluster();
    let spread = json!({ "topologySpreadConstraints": [{
        "maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "app": "x" } } }] });
    let nodes: Vec<String> =
        (0..6).map(|n| schedule(&mut cache, &pod(&n.to_string(), "100m", spread.clone())).unwrap()).collect();
    assert_eq!(nodes.iter().filter(|node| node.starts_with('a')).count(), 3, "{nodes:?}");
}

#[test]
fn by_default_a_pod_avoids_the_live_pods_of_its_controller() {
    let controlled = |name: &str, controller: &str, is_terminating: bool| {
        let pod = Arc::into_inner(pod(name, "0", json!({}))).unwrap();
        Arc::new(PodInfo { controller: Some(controller.into()), is_terminating, ..pod })
    };
    let scores = |cache: &Cache| {
        let nodes = ["a1", "a2"].map(|name| cache.node(name).unwrap());
        let scores =
            crate::plugins::podtopologyspread::scores(&controlled("new", "set", false), cache, &nodes);
        scores[0].cmp(&scores[1])
    };
    let mut cache = cluster();
    cache.add_pod(controlled("stranger", "other", false), "a1");
    assert!(scores(&cache).is_eq());
    // An update of a pod does not count it again.
    for _ in 0..2 {
        cache.add_pod(controlled("first", "set", false), "a1");
        assert!(scores(&cache).is_lt());
    }
    cache.add_pod(controlled("second", "set", false), "a2");
    assert!(scores(&cache).is_eq());
    cache.add_pod(controlled("first", "set", true), "a1");
    assert!(scores(&cache).is_gt());
    cache.remove_pod("first");
    cache.remove_pod("second");
    assert!(scores(&cache).is_eq());
}

#[test]
fn a_budget_beyond_the_limit_of_its_selector_is_not_parsed() {
    let is_parsed = |count: usize| {
        let labels: Value = (0..count).map(|number| (format!("k{number}"), "v")).collect();
        let budget = json!({ "metadata": {}, "spec": { "selector": { "matchLabels": labels } } });
        Budget::new(serde_json::from_value(budget).unwrap()).is_some()
    };
    assert_eq!([is_parsed(1000), is_parsed(1001)], [true, false]);
}

/// The node and the victims that preemption selects, beside a PDB on some labels.
fn victims(cache: &Cache, pod: &PodInfo, protected: Value, allowed: i32) -> Option<String> {
    let budget = json!({
        "metadata": { "namespace": "a" },
        "spec": { "selector": { "matchLabels": protected } },
        "status": { "disruptionsAllowed": allowed },
    });
    let budgets = Vec::from_iter(Budget::new(serde_json::from_value(budget).unwrap()));
    let nominator = Nominator::default();
    let cycle = Cycle::new(pod, cache, &nominator, &|_| None, &PROFILE);
    let found = find_candidate(&cycle, &schedule_pod(&cycle, &mut 0).unwrap_err().resolvable, &budgets)?;
    let mut victims: Vec<&str> = found.victims.iter().map(|victim| victim.uid.as_str()).collect();
    victims.sort_unstable();
    Some(format!("{}: {}", found.node, victims.join(",")))
}

fn spread_with(fields: Value) -> Value {
    let mut constraint = term(ZONE);
    (constraint["maxSkew"], constraint["whenUnsatisfiable"]) = (1.into(), "DoNotSchedule".into());
    constraint.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({ "priority": 1, "topologySpreadConstraints": [constraint] })
}

#[test]
fn preferred_spread_counts_a_domains_pods_on_nodes_that_are_not_scored() {
    let mut cache = cluster();
    cache.add_pod(pod("p", "0", json!({})), "a2");
    let nodes = ["a1", "b1"].map(|name| cache.node(name).unwrap());
    let scores = |key: &str| {
        let spec = spread_with(json!({ "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway" }));
        crate::plugins::podtopologyspread::scores(&pod("new", "0", spec), &cache, &nodes)
    };
    assert_eq!(scores(ZONE), [0, 100]);
    assert_eq!(scores(HOSTNAME), [100, 100]);
}

/// Zone `a` has two pods, and the only node of zone `b` is tainted.
fn skewed() -> Cache {
    let mut cache = Cache::default();
    add_node(&mut cache, "a1", "a", json!({}));
    add_node(&mut cache, "b1", "b", json!({ "taints": [{ "key": "k", "effect": "NoSchedule" }] }));
    ["p", "q"].iter().for_each(|name| cache.add_pod(pod(name, "0", json!({})), "a1"));
    cache
}

#[test]
fn topology_spread_counts_only_what_it_selects_and_includes() {
    let fits = |fields: Value| schedule(&mut skewed(), &pod("new", "0", spread_with(fields))).is_ok();
    assert!(!fits(json!({})));
    assert!(fits(json!({ "labelSelector": null })) && fits(json!({ "labelSelector": {} })));
    assert!(fits(json!({ "nodeTaintsPolicy": "Honor" })));
    assert!(!fits(json!({ "nodeTaintsPolicy": "Honor", "minDomains": 2 })));
    let mut cache = skewed();
    for name in ["p", "q"] {
        let metadata = json!({ "name": name, "namespace": "a", "uid": name, "labels": { "app": "x" }, "deletionTimestamp": "2020-01-01T00:00:00Z" });
        cache.add_pod(Arc::new(PodInfo::new(&cached(json!({ "metadata": metadata }))).unwrap()), "a1");
    }
    assert!(
        schedule(&mut cache, &pod("new", "0", spread_with(json!({})))).is_ok(),
        "terminating pods do not count"
    );
}

#[test]
fn preemption_resolves_anti_affinity_and_skew() {
    let mut apart = requires(
        "podAntiAffinity",
        json!({ "topologyKey": HOSTNAME, "labelSelector": { "matchLabels": { "name": "q" } } }),
    );
    apart["priority"] = 1.into();
    assert_eq!(victims(&skewed(), &pod("new", "0", apart), json!({}), 0).unwrap(), "a1: q");
    let spread = pod("new", "0", spread_with(json!({ "maxSkew": 2 })));
    assert_eq!(victims(&skewed(), &spread, json!({ "name": "q" }), 0).unwrap(), "a1: p");
    assert_eq!(victims(&skewed(), &spread, json!({ "name": "q" }), 1).unwrap(), "a1: q", "its PDB allows it");
}

#[test]
fn the_preferences_of_existing_pods_count_too() {
    for (kind, is_together) in [("podAffinity", true), ("podAntiAffinity", false)] {
        let mut cache = cluster();
        let preferred = json!([{ "weight": 100, "podAffinityTerm": term(ZONE) }]);
        let spec =
            json!({ "affinity": { kind: { "preferredDuringSchedulingIgnoredDuringExecution": preferred } } });
        cache.add_pod(pod("first", "0", spec), "b1");
        // Free resources alone would decide the other way.
        for node in if is_together { &["b1"][..] } else { &["a1", "a2"] } {
            cache.add_pod(pod(node, "2", json!({})), node);
        }
        assert_eq!(schedule(&mut cache, &pod("new", "1", json!({}))).unwrap() == "b1", is_together);
    }
}

#[test]
fn pod_level_requests_and_a_pending_resize_count() {
    assert_eq!(
        pod("p", "1", json!({ "resources": { "requests": { "cpu": "3" } } })).requests.get("cpu"),
        3000
    );
    let resources = |cpu: &str| json!({ "name": "c", "resources": { "requests": { "cpu": cpu } } });
    let requests = |wanted: &str, reason: &str| {
        let status = json!({ "containerStatuses": [resources("2")], "conditions": [{ "type": "PodResizePending", "reason": reason }] });
        let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [resources(wanted)] }, "status": status });
        PodInfo::new(&cached(pod)).unwrap().requests.get("cpu")
    };
    assert_eq!(
        [requests("1", "Deferred"), requests("3", "Deferred"), requests("3", "Infeasible")],
        [2000, 3000, 2000]
    );
    let pod_level = |wanted: &str, allocated: &str| {
        let status = json!({ "resources": { "requests": { "cpu": "2" } }, "allocatedResources": { "cpu": allocated } });
        let spec = json!({ "containers": [], "resources": { "requests": { "cpu": wanted } } });
        let pod = json!({ "metadata": { "name": "p" }, "spec": spec, "status": status });
        PodInfo::new(&cached(pod)).unwrap().requests.get("cpu")
    };
    assert_eq!([pod_level("1", "1"), pod_level("1", "3"), pod_level("4", "2")], [2000, 3000, 4000]);
}

#[test]
fn preemption_takes_the_lowest_priorities_first() {
    let mut cache = Cache::default();
    ["n1", "n2"].iter().for_each(|name| add_node(&mut cache, name, "a", json!({})));
    for (name, node, cpu, priority) in [("low", "n1", "1", 1), ("mid", "n1", "3", 5), ("high", "n2", "4", 9)]
    {
        cache.add_pod(pod(name, cpu, json!({ "priority": priority })), node);
    }
    let find = |cpu: &str, priority: i32, protected: &str| {
        victims(&cache, &pod("new", cpu, json!({ "priority": priority })), json!({ "name": protected }), 0)
    };
    assert_eq!(find("1", 7, "").unwrap(), "n1: low");
    assert_eq!(find("3", 7, "").unwrap(), "n1: mid");
    assert_eq!(find("4", 10, "").unwrap(), "n1: low,mid");
    assert_eq!(find("4", 10, "low").unwrap(), "n2: high", "a PDB violation is avoided");
    assert_eq!(find("1", 1, ""), None, "pods of equal priority are not preempted");
}

#[test]
fn many_pods_are_scheduled_in_a_large_cluster() {
    let mut cache = Cache::default();
    (0..1000).for_each(|n| add_node(&mut cache, &format!("n{n}"), &format!("z{}", n % 3), json!({})));
    let (began, mut next_start) = (std::time::Instant::now(), 0);
    for n in 0..1000 {
        schedule_from(&mut cache, &pod(&n.to_string(), "100m", json!({})), &mut next_start).unwrap();
    }
    println!("1000 pods on 1000 nodes: {:?}", began.elapsed());
    assert_eq!(cache.nodes().map(|node| node.pods.len()).sum::<usize>(), 1000);
}

#[test]
fn by_default_a_zone_counts_the_siblings_on_its_other_eligible_nodes() {
    let controlled = |name: &str, spec: Value| {
        let pod = Arc::into_inner(pod(name, "0", spec)).unwrap();
        Arc::new(PodInfo { controller: Some("set".into()), ..pod })
    };
    let scores = |cache: &Cache, spec: Value| {
        let nodes = ["a2", "b1"].map(|name| cache.node(name).unwrap());
        crate::plugins::podtopologyspread::scores(&controlled("new", spec), cache, &nodes)
    };
    let mut cache = cluster();
    cache.add_pod(controlled("first", json!({})), "a1");
    // The sums are 6 + ln 4 and 6.
    assert_eq!(scores(&cache, json!({})), [85, 100]);
    assert_eq!(scores(&cache, node_name_is("NotIn", "a1")), [100, 100]);
    add_node(&mut cache, "a1", "b", json!({}));
    assert_eq!(scores(&cache, json!({})), [100, 85]);
    cache.remove_node("a1");
    assert_eq!(scores(&cache, json!({})), [100, 100]);
    cache.remove_pod("first");
    assert!(cache.controlled_by("set").is_none());
}

fn node_name_is(operator: &str, name: &str) -> Value {
    let field = json!({ "key": "metadata.name", "operator": operator, "values": [name] });
    let terms = json!({ "nodeSelectorTerms": [{ "matchFields": [field] }] });
    json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": terms } } })
}

#[test]
fn a_pod_that_names_its_node_needs_no_search_but_must_fit() {
    let (mut cache, mut searched) = (cluster(), 0);
    let node = schedule_from(&mut cache, &pod("p", "3", node_name_is("In", "b1")), &mut searched).unwrap();
    assert_eq!((node.as_str(), searched), ("b1", 0));
    assert_eq!(reasons(&mut cache, &pod("q", "3", node_name_is("In", "b1")))[0], "Insufficient cpu");
    cache.remove_node("b1");
    assert!(schedule(&mut cache, &pod("q", "0", node_name_is("In", "b1"))).is_err());
}

#[test]
fn an_image_counts_once_for_each_node_that_has_it_now() {
    let mut cache = cluster();
    for (image, expected) in [("i:1", Some(0.25)), ("i:1", Some(0.25)), ("i:2", None)] {
        let node = json!({ "metadata": { "name": "n" }, "status": { "images": [{ "names": [image] }] } });
        cache.update_node(&cached(node)).unwrap();
        assert_eq!(cache.image_spread("i:1"), expected);
    }
    ["a1", "a2", "a2"].iter().for_each(|name| cache.remove_node(name));
    assert_eq!(cache.image_spread("i:2"), Some(0.5));
    cache.remove_node("n");
    assert_eq!(cache.image_spread("i:2"), None);
}

#[test]
fn a_pod_without_a_controller_avoids_the_pods_of_its_service() {
    let (mut cache, mut services) = (cluster(), ServiceSelectors::default());
    let service = cached(
        json!({ "metadata": { "name": "s", "namespace": "a" }, "spec": { "selector": { "app": "x" } } }),
    );
    services.apply(&WatchEvent::added(service.clone(), 1));
    let stranger = pod_in("b", "stranger", "0", json!({}));
    assert!(services.of(&stranger).is_none());
    cache.add_pod(stranger, "b1");
    cache.add_pod(pod("first", "0", json!({})), "a1");
    let mut new = Arc::into_inner(pod("new", "0", json!({}))).unwrap();
    new.service_selector = services.of(&new);
    let scores = crate::plugins::podtopologyspread::scores(&new, &cache, &cache.nodes().collect::<Vec<_>>());
    assert!(scores[0] < scores[1] && scores[1] < scores[2], "{scores:?}");
    services.apply(&WatchEvent { revision: 2, old: Some(service), new: None });
    assert!(services.of(&new).is_none());
}

#[test]
fn the_nodes_for_scores_and_extenders_are_from_all_zones_even_with_a_nomination() {
    let (mut cache, mut nominator, pod) = (Cache::default(), Nominator::default(), pod("p", "1", json!({})));
    nominator.add(Nomination { pod: pod.clone(), node: "a0".to_owned(), victims: Vec::new() });
    for (zone, expected) in [("a", 100), ("b", 50)] {
        (0..100).for_each(|n| add_node(&mut cache, &format!("{zone}{n}"), zone, json!({})));
        let found =
            feasible_nodes(&Cycle::new(&pod, &cache, &nominator, &|_| None, &PROFILE), &mut 0).unwrap();
        assert_eq!(found.iter().filter(|node| node.name.starts_with(zone)).count(), expected);
    }
}
