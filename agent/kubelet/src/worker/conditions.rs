//! A pod's conditions. Upstream: `pkg/kubelet/status/generate.go`.

use std::collections::HashMap;

use skiff_kube::core::{ContainerStatus, Pod, PodCondition, PodStatus};
use skiff_kube::now;
use skiff_kube::pod::spec;

use crate::state::{ALL_RESTARTING, PodContainer, ResizePending, Role};

/// A message names no more readiness gates than these.
const MAX_NAMED_GATES: usize = 32;
pub(super) const GATES_NOT_READY: &str = "ReadinessGatesNotReady";

/// What the conditions follow from, beside the containers' statuses.
#[derive(Default)]
pub(super) struct Facts<'a> {
    pub(super) has_sandbox: bool,
    pub(super) initialized: bool,
    /// It has failed by `activeDeadlineSeconds`, although its containers may still be stopping.
    pub(super) past_deadline: bool,
    pub(super) resize_pending: Option<&'a ResizePending>,
    /// There while a resize is in progress, with its error.
    pub(super) resizing: Option<Option<&'a str>>,
    /// There if a rule can restart all containers: whether they are being stopped for that.
    pub(super) restarting_all: Option<bool>,
    /// The message of an eviction under node pressure, of a preemption, or of a node shutdown.
    pub(super) evicted: Option<&'a str>,
}

/// Whether a condition holds, its reason and its message.
type Verdict = (bool, &'static str, String);

const HOLDS: Verdict = (true, "", String::new());

/// `before` is the status that was reported last, whose transition times are kept.
pub(super) fn of(
    pod: &Pod,
    members: &[PodContainer<'_>],
    status: &PodStatus,
    facts: &Facts<'_>,
    before: Option<&PodStatus>,
) -> Vec<PodCondition> {
    let statuses = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let statuses: HashMap<_, _> = statuses.map(|status| (status.name.as_str(), status)).collect();
    let lacking = |holds: fn(Role, &ContainerStatus) -> bool| {
        let lacks = |member: &&PodContainer<'_>| {
            statuses.get(member.name()).is_some_and(|status| !holds(member.role, status))
        };
        members.iter().filter(lacks).map(PodContainer::name).collect::<Vec<_>>().join(" ")
    };
    let phase = status.phase.as_deref();
    let initialized = match phase {
        Some("Succeeded") => (true, "PodCompleted", String::new()),
        _ if facts.initialized => HOLDS,
        _ => {
            let names = lacking(|role, status| match role {
                Role::Init => status.ready,
                Role::Sidecar => status.started == Some(true),
                _ => true,
            });
            (false, "ContainersNotInitialized", format!("containers with incomplete status: [{names}]"))
        }
    };
    let containers_ready = match (phase, lacking(|role, status| role == Role::Init || status.ready)) {
        (Some("Succeeded"), _) => (false, "PodCompleted", String::new()),
        _ if phase == Some("Failed") || facts.past_deadline => (false, "PodFailed", String::new()),
        (_, names) if names.is_empty() => HOLDS,
        (_, names) => (false, "ContainersNotReady", format!("containers with unready status: [{names}]")),
    };
    let ready = if containers_ready.0 { readiness_gates(pod) } else { containers_ready.clone() };
    let all = [
        ("DisruptionTarget", facts.evicted.map(|message| (true, "TerminationByKubelet", message.to_owned()))),
        (
            "PodResizePending",
            facts.resize_pending.map(|pending| (true, pending.reason, pending.message.clone())),
        ),
        (
            "PodResizeInProgress",
            facts.resizing.map(|error| error.map_or(HOLDS, |error| (true, "Error", error.to_owned()))),
        ),
        ("PodReadyToStartContainers", Some((facts.has_sandbox, "", String::new()))),
        ("Initialized", Some(initialized)),
        ("Ready", Some(ready)),
        ("ContainersReady", Some(containers_ready)),
        ("PodScheduled", Some(HOLDS)),
        (
            ALL_RESTARTING,
            facts
                .restarting_all
                .map(|now| (now, if now { "RestartAllContainersStarted" } else { "" }, String::new())),
        ),
    ];
    let conditions = all.into_iter().filter_map(|(kind, verdict)| {
        let (holds, reason, message) = verdict?;
        let status = if holds { "True" } else { "False" };
        let same = condition(before, kind).filter(|before| before.status == status);
        Some(PodCondition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: (!reason.is_empty()).then(|| reason.to_owned()),
            message: (!message.is_empty()).then_some(message),
            last_transition_time: same
                .and_then(|same| same.last_transition_time.clone())
                .or_else(|| Some(now())),
            last_probe_time: None,
            observed_generation: pod.metadata.generation,
        })
    });
    conditions.collect()
}

fn condition<'a>(status: Option<&'a PodStatus>, kind: &str) -> Option<&'a PodCondition> {
    status?.conditions.iter().flatten().find(|condition| condition.type_ == kind)
}

fn readiness_gates(pod: &Pod) -> Verdict {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let statuses: HashMap<_, _> =
        conditions.rev().map(|found| (&found.type_, found.status.as_str())).collect();
    let closed = spec(pod).readiness_gates.iter().flatten().filter_map(|gate| {
        let gate = &gate.condition_type;
        match statuses.get(gate).copied() {
            Some("True") => None,
            Some(status) => {
                Some(format!("the status of pod readiness gate {gate:?} is not \"True\", but {status}"))
            }
            None => Some(format!("corresponding condition of pod readiness gate {gate:?} does not exist.")),
        }
    });
    let closed: Vec<_> = closed.take(MAX_NAMED_GATES).collect();
    if closed.is_empty() { HOLDS } else { (false, GATES_NOT_READY, closed.join(", ")) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::state::members;
    use crate::testing::object;

    #[test]
    fn messages_name_the_containers_and_gates_that_are_waited_for() {
        let named = |names: &[&str], ready: bool| -> Value {
            names.iter().map(|name| json!({"name": name, "ready": ready})).collect()
        };
        let message = |kind: &str, ready: bool| {
            let spec = json!({"initContainers": named(&["init1", "init2"], ready), "containers": named(&["a"], ready), "readinessGates": [{"conditionType": "g"}]});
            let status = json!({"initContainerStatuses": spec["initContainers"], "containerStatuses": spec["containers"]});
            let pod: Pod = object(json!({"spec": spec, "status": status}));
            let facts = Facts { initialized: ready, ..Facts::default() };
            let conditions = of(&pod, &members(&pod), pod.status.as_ref().unwrap(), &facts, None);
            conditions
                .into_iter()
                .find(|condition| condition.type_ == kind)
                .unwrap()
                .message
                .unwrap_or_default()
        };
        assert_eq!(message("Initialized", false), "containers with incomplete status: [init1 init2]");
        assert_eq!(message("Ready", false), "containers with unready status: [a]");
        assert_eq!(message("ContainersReady", true), "");
        assert_eq!(
            message("Ready", true),
            "corresponding condition of pod readiness gate \"g\" does not exist."
        );
    }
}
