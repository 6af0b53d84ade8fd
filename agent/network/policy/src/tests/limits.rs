//! Who bears a node's limits. These need no kernel.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde_json::{Value, json};
use skiff_kube::Object;

use crate::plan::Plan;
use crate::pod::PodInfo;
use crate::topology::Topology;

/// The plan of a node with so many pods of each namespace, and so many policies with the given ingress rules.
fn plan(namespaces: &[(&str, u32, usize)], rules: impl Fn(&str, usize) -> Value) -> Plan {
    let (mut sandboxes, mut policies) = (Vec::new(), Vec::new());
    for &(namespace, pods, count) in namespaces {
        for _ in 0..pods {
            let address = Ipv4Addr::from_bits((10 << 24) + sandboxes.len() as u32);
            let pod =
                json!({"metadata": {"namespace": namespace, "uid": address}, "status": {"podIP": address}});
            sandboxes.push(Arc::new(PodInfo::new(&serde_json::from_value(pod).unwrap())));
        }
        for index in 0..count {
            let metadata = json!({"namespace": namespace, "name": format!("p{index}")});
            let spec = json!({"podSelector": {}, "ingress": rules(namespace, index)});
            policies
                .push(Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()));
        }
    }
    let plan = Plan::new(&policies, &Topology::new("here", &[], &sandboxes, &[], Vec::new()), None);
    assert_eq!(plan.base.sets["ingress-ip"].elements.len(), sandboxes.len(), "every pod is isolated");
    plan
}

/// How many policies of each namespace allow nothing; all for this cause.
fn refused<'a>(plan: &'a Plan, cause: &str) -> Vec<(&'a str, usize)> {
    let mut counts = BTreeMap::new();
    for part in &plan.parts {
        assert_eq!(part.problem.is_some(), part.ruleset.is_empty());
        if let Some(problem) = &part.problem {
            assert!(problem.contains(cause), "{problem}");
            *counts.entry(part.object.namespace()).or_default() += 1;
        }
    }
    counts.into_iter().collect()
}

/// A peer that selects all pods of the namespace, and equals no other.
fn peer(key: String) -> Value {
    json!({"podSelector": {"matchExpressions": [{"key": key, "operator": "DoesNotExist"}]}})
}

#[test]
fn many_small_policies_cost_their_own_namespace_and_not_one_with_a_larger_policy() {
    let plan = plan(&[("shop", 1, 1), ("team", 1, 410), ("web", 1, 1)], |namespace, policy| {
        let rules = if namespace == "team" { 10 } else { 12 };
        (0..rules).map(|rule| json!({"from": [peer(format!("k{policy}-{rule}"))]})).collect()
    });
    assert_eq!(refused(&plan, "4000 nftables sets"), [("team", 13)]);
}

#[test]
fn policies_by_pods_count_as_rules() {
    let plan = plan(&[("team", 98, 1000), ("web", 1, 1)], |_, _| json!([{}]));
    assert_eq!(refused(&plan, "40000 rules"), [("team", 601)]);
    assert!(plan.ruleset(|_| true).chains.values().map(|chain| chain.rules.len()).sum::<usize>() < 40_000);
}

#[test]
fn a_set_that_namespaces_share_counts_once() {
    let names: Vec<_> = (0..200).map(|index| format!("n{index}")).collect();
    let namespaces: Vec<_> = names.iter().map(|name| (name.as_str(), 10, 1)).collect();
    assert_eq!(refused(&plan(&namespaces, |_, _| json!([{"from": [{"namespaceSelector": {}}]}])), ""), []);
}

#[test]
fn selectors_by_pods_are_bounded_for_a_policy_and_for_its_namespace() {
    let labels: BTreeMap<_, _> = (0..6000).map(|index| (format!("k{index}"), "v")).collect();
    let plan = plan(&[("one", 1000, 3), ("two", 1000, 3), ("web", 1, 1)], |namespace, policy| {
        match (namespace, policy) {
            ("one", 0) | ("two", 0 | 1) => json!([{"from": [{"podSelector": {"matchLabels": labels}}]}]),
            _ => json!([{"from": [peer("k".to_owned())]}]),
        }
    });
    assert_eq!(refused(&plan, "5000000 steps"), [("one", 1), ("two", 3)]);
}

#[test]
fn rules_by_ports_by_pods_are_bounded() {
    let from: Vec<_> =
        (0..8).map(|n| json!({"ipBlock": {"cidr": format!("192.0.2.{}/32", 2 * n)}})).collect();
    let ports: Vec<_> = (1..=8).map(|n| json!({"port": 2 * n})).collect();
    let rules = json!(vec![json!({"from": from, "ports": ports}); 1000]);
    let plan = plan(&[("few", 10, 1), ("many", 100, 1)], |_, _| rules.clone());
    assert_eq!(refused(&plan, "5000000 steps"), [("many", 1)]);
}
