//! The status of an inner pod, from that of the host's. Upstream: `updatePodStatus` of virtual-kubelet.

use skiff_kube::core::{Pod, PodCondition, PodStatus};
use skiff_kube::{conditions, pod};

/// The conditions that a kubelet owns. The inner cluster keeps its others, such as PodScheduled and readiness gates.
const KUBELETS: [&str; 7] = [
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodResizePending",
    "PodResizeInProgress",
    "AllContainersRestarting",
];
const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// Gives the inner pod the host's status.
pub(super) fn copy(inner: &mut Pod, host: &Pod) {
    let (own, real) = (inner.status.take().unwrap_or_default(), host.status.clone().unwrap_or_default());
    let generation = inner.metadata.generation;
    let mut conditions = own.conditions.unwrap_or_default();
    let is_copied = |kind: &str| {
        KUBELETS.contains(&kind)
            || (kind == DISRUPTION_TARGET && conditions::find(&real.conditions, kind).is_some())
    };
    conditions.retain(|condition| !is_copied(&condition.type_));
    let copied = real.conditions.iter().flatten().filter(|condition| is_copied(&condition.type_));
    conditions.extend(
        copied.map(|condition| PodCondition { observed_generation: generation, ..condition.clone() }),
    );
    // The host's LimitRange may have given its pod another class, and the inner one's cannot change.
    inner.status = Some(PodStatus {
        conditions: Some(conditions).filter(|conditions| !conditions.is_empty()),
        nominated_node_name: None,
        observed_generation: generation,
        qos_class: own.qos_class,
        ..real
    });
}

/// Gives the host's pod the inner one's readiness gates, so that the host's Services wait for them too.
pub(super) fn copy_gates(host: &mut Pod, inner: &Pod) {
    let gates = pod::spec(inner).readiness_gates.iter().flatten().map(|gate| gate.condition_type.as_str());
    for gate in
        gates.filter(|gate| !KUBELETS.contains(gate) && *gate != "PodScheduled" && *gate != DISRUPTION_TARGET)
    {
        if let Some(set) = inner.status.as_ref().and_then(|status| conditions::find(&status.conditions, gate))
        {
            conditions::set(&mut host.status.get_or_insert_default().conditions, gate, &set.status, "", "");
        }
    }
}

/// Says why a pod has none on the host yet.
pub(super) fn wait(inner: &mut Pod, reason: &str, message: String) {
    let status = inner.status.get_or_insert_default();
    (status.reason, status.message) = (Some(reason.to_owned()), Some(message));
}

/// Ends a pod whose host's pod has gone, as a Job needs it to count it.
pub(super) fn fail(inner: &mut Pod) {
    let status = inner.status.get_or_insert_default();
    status.phase = Some("Failed".to_owned());
    for kind in ["Ready", "ContainersReady"] {
        conditions::set(&mut status.conditions, kind, "False", "PodFailed", "");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{object, value};

    #[test]
    fn the_inner_pod_keeps_its_class_and_its_own_conditions() {
        let condition = |kind: &str, status: &str| json!({"type": kind, "status": status});
        let mut inner: Pod = object(json!({"status": {
            "qosClass": "BestEffort", "reason": "FailedSync",
            "conditions": [condition("PodScheduled", "True"), condition("gate", "True"), condition("Ready", "False")],
        }}));
        let host = object(json!({"status": {
            "phase": "Running", "qosClass": "Burstable", "conditions": [condition("PodScheduled", "False"), condition("Ready", "True")],
        }}));
        copy(&mut inner, &host);
        let conditions =
            [condition("PodScheduled", "True"), condition("gate", "True"), condition("Ready", "True")];
        assert_eq!(
            value(&inner)["status"],
            json!({"phase": "Running", "qosClass": "BestEffort", "conditions": conditions})
        );
    }
}
