//! What the scheduler and the kubelets do to pods.

use std::sync::Arc;

use serde_json::{Value, json};

use super::api::Api;
use super::record::{Kind, Record};

/// Where a daemon pod names its node.
const TARGET_NODE: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution\
                           /nodeSelectorTerms/0/matchFields/0/values/0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    Ready,
    Unready,
    Succeed,
    Fail,
    /// The end of a graceful deletion.
    Stop,
}

pub(super) fn add_node(api: &mut Api) {
    let name = format!("n{}", api.all(Kind::Node).count());
    let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
    api.create(Kind::Node, json!({ "metadata": { "name": name }, "spec": {}, "status": status })).unwrap();
}

pub(super) fn bind(pod: &mut Value) {
    pod["spec"]["nodeName"] = pod.pointer(TARGET_NODE).cloned().unwrap_or_else(|| "n0".into());
    pod["status"] = json!({ "phase": "Pending" });
}

/// A pod cannot start without its claim.
pub(super) fn lacks_claim(api: &Api, pod: &Record) -> bool {
    let claim = pod.value["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"].as_str();
    claim.is_some_and(|name| api.get(Kind::PersistentVolumeClaim, name).is_none())
}

pub(super) fn report(api: &mut Api, pod: &Arc<Record>, transition: Transition) {
    let (phase, ready) = match transition {
        Transition::Ready => ("Running", "True"),
        Transition::Unready => ("Running", "False"),
        Transition::Succeed => ("Succeeded", "False"),
        Transition::Fail | Transition::Stop => ("Failed", "False"),
    };
    let condition = json!({ "type": "Ready", "status": ready, "lastTransitionTime": api.now() });
    let pod = match pod.is_terminal() {
        true => pod.clone(),
        false => api.patch(pod, &json!({ "status": { "phase": phase, "conditions": [condition] } })),
    };
    if transition == Transition::Stop {
        api.delete(&pod, Some(0));
    }
}
