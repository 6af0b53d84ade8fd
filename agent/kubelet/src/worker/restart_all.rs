//! `RestartAllContainers` rules. The runs of all containers are superseded and stopped; the pod then starts from its
//! first init container, in the same sandbox and with the same volumes.
//!
//! Upstream: `ShouldAllContainersRestart` and `getContainersToReset`.

use super::view::{RuntimePodStatus, Stop};
use crate::state::{PodContainer, Role};

const ACTION: &str = "RestartAllContainers";

/// Whether the first rule that matches an exit code restarts all.
fn triggers(member: &PodContainer<'_>, code: i32) -> bool {
    let first = member.spec.restart_policy_rules.iter().flatten().find(|rule| {
        rule.exit_codes.as_ref().is_some_and(|codes| {
            codes.values.iter().flatten().any(|value| *value == code) == (codes.operator == "In")
        })
    });
    first.is_some_and(|rule| rule.action == ACTION)
}

pub(super) fn has_rule(members: &[PodContainer<'_>]) -> bool {
    members
        .iter()
        .flat_map(|member| member.spec.restart_policy_rules.iter().flatten())
        .any(|rule| rule.action == ACTION)
}

/// Supersedes all runs if a container's exit calls for that, and marks them to be stopped. Returns whether one did.
pub(super) fn apply(members: &[PodContainer<'_>], view: &mut RuntimePodStatus) -> bool {
    let triggered = members.iter().any(|member| {
        // One that the kubelet replaces, for a resize or a new image, has not ended by itself.
        let run = view
            .current(member.name())
            .filter(|run| !run.stop.as_ref().is_some_and(|stop| stop.restart && run.health.failed.is_none()));
        run.is_some_and(|run| run.has_exited() && triggers(member, run.status.exit_code))
    });
    for run in view.instances.iter_mut().filter(|run| triggered || run.superseded) {
        run.superseded =
            members.iter().any(|member| member.name() == run.name() && member.role != Role::Ephemeral);
        if run.superseded && run.is_running() {
            let message = format!("Stopping container {} to restart all containers", run.name());
            run.stop = Some(Stop { message, grace: Some(0), restart: true });
        }
    }
    triggered
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::plan::tests::view;
    use super::super::plan::{has_finished, to_start};
    use super::*;
    use crate::state::members;
    use crate::testing::pod;

    #[test]
    fn all_containers_stop_and_then_start_from_the_first_init_container() {
        let rules = json!([
            {"action": "Restart", "exitCodes": {"operator": "In", "values": [1]}},
            {"action": ACTION, "exitCodes": {"operator": "NotIn", "values": [0]}},
        ]);
        let containers = json!([{"name": "a", "restartPolicyRules": rules}, {"name": "b"}]);
        let pod = pod(
            json!({"restartPolicy": "Never", "initContainers": [{"name": "i"}], "containers": containers}),
        );
        let members = members(&pod);
        let next = |view: &RuntimePodStatus| {
            to_start(&pod, &members, view).iter().map(|member| member.name()).collect::<String>()
        };
        assert!(!apply(&members, &mut view("i=0 a=0 b=up")) && !apply(&members, &mut view("i=0 a=1 b=up")));

        let mut now = view("i=0 a=2 b=up");
        assert!(apply(&members, &mut now));
        assert!(now.instances[2].stop.is_some() && next(&now).is_empty());
        now.instances[2].status = view("b=137").instances.remove(0).status;
        assert!(!apply(&members, &mut now) && !has_finished(&pod, &members, &now));
        assert_eq!(next(&now), "i");
        now.instances.insert(0, view("i=0").instances.remove(0));
        assert_eq!(next(&now), "ab");
    }
}
