//! Which parts of a pod's status are the kubelet's. Upstream: `mergePodStatus` in `pkg/kubelet/status`.

use skiff_kube::core::{ContainerStatus, Pod, PodCondition, PodStatus};
use skiff_kube::pod::{is_terminal, spec};

use super::mirror;

pub(crate) const ALL_RESTARTING: &str = "AllContainersRestarting";

/// Whether the kubelet alone writes, and removes, conditions of a type.
pub(crate) fn owns_condition(kind: &str) -> bool {
    matches!(
        kind,
        "PodReadyToStartContainers"
            | "Initialized"
            | "Ready"
            | "ContainersReady"
            | "PodScheduled"
            | "PodResizePending"
            | "PodResizeInProgress"
            | ALL_RESTARTING
    )
}

/// The worker's status, with what others own of the stored one.
pub(crate) fn merge(stored: &Pod, own: &PodStatus) -> PodStatus {
    let old = stored.status.clone().unwrap_or_default();
    let old_conditions = old.conditions.unwrap_or_default();
    let mut conditions = own.conditions.clone().unwrap_or_default();
    for condition in &mut conditions {
        let same = |old: &&PodCondition| old.type_ == condition.type_ && old.status == condition.status;
        if let Some(since) = old_conditions.iter().find(same).and_then(|old| old.last_transition_time.clone())
        {
            condition.last_transition_time = Some(since);
        }
    }
    let is_foreign = |old: &&PodCondition| {
        !owns_condition(&old.type_) && !conditions.iter().any(|own| own.type_ == old.type_)
    };
    let foreign: Vec<_> = old_conditions.iter().filter(is_foreign).cloned().collect();
    let mut merged = PodStatus {
        conditions: Some(foreign.into_iter().chain(conditions).collect()),
        start_time: old.start_time.or_else(|| own.start_time.clone()),
        qos_class: old.qos_class.or_else(|| own.qos_class.clone()),
        nominated_node_name: old.nominated_node_name,
        resource_claim_statuses: old.resource_claim_statuses,
        extended_resource_claim_status: old.extended_resource_claim_status,
        node_allocatable_resource_claim_statuses: old.node_allocatable_resource_claim_statuses,
        ..own.clone()
    };
    keep_completed_init_containers(stored, &mut merged);
    if mirror::mirrored_uid(stored).is_some() {
        merged.observed_generation = None;
    } else if is_terminal(stored) {
        (merged.phase, merged.reason, merged.message) = (old.phase, old.reason, old.message);
    }
    merged
}

/// A new sandbox runs the init containers again. The API server refuses the whole status if it shows that of one
/// that has completed and whose restart policy is not `Always`, so such a run is reported only when it has ended.
fn keep_completed_init_containers(stored: &Pod, merged: &mut PodStatus) {
    let exit_code = |status: &ContainerStatus| Some(status.state.as_ref()?.terminated.as_ref()?.exit_code);
    let spec = spec(stored);
    let old = stored.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    let mut rules = skiff_kube::pod::containers(stored).flat_map(|c| c.restart_policy_rules.iter().flatten());
    if rules.any(|rule| rule.action == "RestartAllContainers") {
        return;
    }
    // All three lists are in the order of the spec.
    let statuses = old.zip(merged.init_container_statuses.iter_mut().flatten());
    for (container, (old, new)) in spec.init_containers.iter().flatten().zip(statuses) {
        let policy = container.restart_policy.as_ref().or(spec.restart_policy.as_ref());
        let runs_again = old.name == new.name && exit_code(old) == Some(0) && exit_code(new).is_none();
        if runs_again && policy.is_some_and(|policy| policy != "Always") {
            new.clone_from(old);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    #[test]
    fn a_completed_init_container_runs_again_only_under_always() {
        let pod = |policy, state| {
            object::<Pod>(json!({
                "metadata": {},
                "spec": {"restartPolicy": policy, "initContainers": [{"name": "i"}]},
                "status": {"initContainerStatuses": [{"name": "i", "state": state}]},
            }))
        };
        let (completed, running) = (json!({"terminated": {"exitCode": 0}}), json!({"running": {}}));
        for (policy, expected) in [("Always", &running), ("OnFailure", &completed)] {
            let merged = merge(&pod(policy, &completed), &pod(policy, &running).status.unwrap());
            let expected = pod(policy, expected).status.unwrap();
            assert_eq!(merged.init_container_statuses, expected.init_container_statuses);
        }
    }

    #[test]
    fn what_others_wrote_stays_and_a_terminal_phase_is_final() {
        let (then, now) = ("2020-01-01T00:00:00Z", "2021-01-01T00:00:00Z");
        let condition =
            |kind, status, time| json!({"type": kind, "status": status, "lastTransitionTime": time});
        let pod = |status| object::<Pod>(json!({"metadata": {}, "status": status}));
        let stored = pod(json!({"phase": "Failed", "reason": "NodeLost", "startTime": then, "conditions": [
            condition("example.com/gate", "True", then), condition("Ready", "False", then),
            condition("Initialized", "True", then), condition("PodResizePending", "True", then),
        ]}));
        let own = pod(json!({"phase": "Running", "startTime": now, "conditions": [
            condition("Initialized", "True", now), condition("Ready", "True", now),
        ]}));
        let expected =
            pod(json!({"phase": "Failed", "reason": "NodeLost", "startTime": then, "conditions": [
                condition("example.com/gate", "True", then), condition("Initialized", "True", then),
                condition("Ready", "True", now),
            ]}));
        assert_eq!(Some(merge(&stored, &own.status.unwrap())), expected.status);
    }
}
