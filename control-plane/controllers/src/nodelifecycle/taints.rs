//! The taints that follow from a node's conditions.
//!
//! Upstream: `doNoScheduleTaintingPass` and `doNoExecuteTaintingPass` in `pkg/controller/nodelifecycle`.

use skiff_kube::core::{Node, NodeCondition, Taint};
use skiff_kube::scheduling::taints::{NO_EXECUTE, NO_SCHEDULE, same_taint, taint};
use skiff_kube::{conditions, now};

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// The conditions that keep new pods away, with the keys of their taints.
const CONDITION_TAINTS: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];

pub(super) fn of(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

fn condition<'a>(node: &'a Node, type_: &str) -> Option<&'a NodeCondition> {
    conditions::find(&node.status.as_ref()?.conditions, type_)
}

/// Whether a taint is one with which this controller evicts pods.
pub(super) fn is_eviction_taint(taint: &Taint) -> bool {
    taint.effect == NO_EXECUTE && [NOT_READY, UNREACHABLE].contains(&taint.key.as_str())
}

/// Whether this controller adds and removes a taint.
fn is_managed(taint: &Taint) -> bool {
    let mut keys =
        CONDITION_TAINTS.iter().map(|(_, key)| *key).chain([NOT_READY, UNREACHABLE, UNSCHEDULABLE]);
    is_eviction_taint(taint) || taint.effect == NO_SCHEDULE && keys.any(|key| key == taint.key)
}

/// The managed taints that a node must have. Without `may_evict` it has no NoExecute taint.
pub(super) fn desired(node: &Node, may_evict: bool) -> Vec<Taint> {
    let mut desired = Vec::new();
    let key = match condition(node, "Ready").map(|ready| ready.status.as_str()) {
        // A node that never reports becomes Unknown when its grace period ends.
        None | Some("True") => None,
        Some("False") => Some(NOT_READY),
        _ => Some(UNREACHABLE),
    };
    if let Some(key) = key {
        desired.push(taint(key, NO_SCHEDULE));
        if may_evict {
            desired.push(Taint { time_added: Some(now()), ..taint(key, NO_EXECUTE) });
        }
    }
    for (type_, key) in CONDITION_TAINTS {
        if condition(node, type_).is_some_and(|condition| condition.status == "True") {
            desired.push(taint(key, NO_SCHEDULE));
        }
    }
    if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true) {
        desired.push(taint(UNSCHEDULABLE, NO_SCHEDULE));
    }
    desired
}

/// Makes a node's managed taints the desired ones. Those that it has keep their times; other taints stay.
pub(super) fn apply(node: &mut Node, desired: &[Taint]) {
    let mut taints = of(node).to_vec();
    taints.retain(|taint| !is_managed(taint) || desired.iter().any(|other| same_taint(other, taint)));
    for taint in desired {
        if !taints.iter().any(|other| same_taint(other, taint)) {
            taints.push(taint.clone());
        }
    }
    if taints != of(node) {
        node.spec.get_or_insert_default().taints = (!taints.is_empty()).then_some(taints);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn taints_follow_conditions_and_those_of_users_stay() {
        let own = json!({ "key": "mine", "effect": "NoExecute" });
        let keys = |ready: &str, taints: Value, may_evict| {
            let conditions =
                json!([{ "type": "Ready", "status": ready }, { "type": "DiskPressure", "status": "True" }]);
            let node = json!({ "spec": { "taints": taints, "unschedulable": true }, "status": { "conditions": conditions } });
            let mut node: Node = serde_json::from_value(node).unwrap();
            let desired = desired(&node, may_evict);
            apply(&mut node, &desired);
            let short = |taint: &Taint| format!("{}:{}", taint.key.rsplit('/').next().unwrap(), taint.effect);
            of(&node).iter().map(short).collect::<Vec<_>>()
        };
        let always = ["disk-pressure:NoSchedule", "unschedulable:NoSchedule"];
        let unreachable = keys("Unknown", json!([own]), true);
        assert_eq!(unreachable[..3], ["mine:NoExecute", "unreachable:NoSchedule", "unreachable:NoExecute"]);
        assert_eq!(unreachable[3..], always);
        assert!(!keys("Unknown", json!([]), false).contains(&"unreachable:NoExecute".to_owned()));
        let stale = json!([own, { "key": UNREACHABLE, "effect": "NoExecute" }, { "key": UNREACHABLE, "effect": "NoSchedule" }]);
        assert_eq!(keys("True", stale, true), ["mine:NoExecute", always[0], always[1]]);
    }
}
