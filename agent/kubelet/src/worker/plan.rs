//! Which containers start next, and the phase that follows. It does no I/O.
//!
//! Upstream: `computePodActions` and `getPhase`.

use skiff_kube::core::Pod;
use skiff_kube::pod::spec;

use super::view::{ContainerRecord, RuntimePodStatus};
use crate::state::{PodContainer, Role};

fn restart_policy<'a>(pod: &'a Pod, member: &'a PodContainer<'_>) -> &'a str {
    match member.role {
        Role::Ephemeral => "Never",
        _ => {
            member.spec.restart_policy.as_deref().or(spec(pod).restart_policy.as_deref()).unwrap_or("Always")
        }
    }
}

/// Whether a container that the kubelet kills as unhealthy starts again.
pub(super) fn restarts_on_failure(pod: &Pod, member: &PodContainer<'_>) -> bool {
    restart_policy(pod, member) != "Never"
}

/// Whether a run that has exited is followed by another in the same sandbox.
pub(super) fn will_restart(pod: &Pod, member: &PodContainer<'_>, run: &ContainerRecord) -> bool {
    let code = run.status.exit_code;
    if run.superseded || run.stop.as_ref().is_some_and(|stop| stop.restart) {
        return true;
    }
    if member.role == Role::Init && code == 0 {
        return !run.has_initialized() && restarts_on_failure(pod, member);
    }
    let mut rules =
        member.spec.restart_policy_rules.iter().flatten().filter_map(|rule| rule.exit_codes.as_ref());
    let by_rule = rules
        .any(|codes| codes.values.iter().flatten().any(|value| *value == code) == (codes.operator == "In"));
    by_rule || matches!((restart_policy(pod, member), code == 0), ("Always", _) | ("OnFailure", false))
}

fn with_role<'a, 'p>(
    members: &'a [PodContainer<'p>],
    role: Role,
) -> impl Iterator<Item = &'a PodContainer<'p>> {
    members.iter().filter(move |member| member.role == role)
}

/// Whether the pod has come to its end by itself; sidecars may still run.
pub(super) fn has_finished(pod: &Pod, members: &[PodContainer<'_>], view: &RuntimePodStatus) -> bool {
    let last_run = |member: &PodContainer<'_>| {
        view.latest(member.name()).filter(|run| run.has_exited() && !will_restart(pod, member, run))
    };
    // A new sandbox would run the init containers a second time.
    let runs_once = with_role(members, Role::Regular).all(|member| !restarts_on_failure(pod, member));
    let has_run =
        members.iter().any(|member| member.role != Role::Ephemeral && view.latest(member.name()).is_some());
    (runs_once && has_run && !view.has_ready_sandbox(pod))
        || with_role(&members[view.passed(members)..], Role::Init)
            .any(|member| last_run(member).is_some_and(|run| !run.has_initialized()))
        || with_role(members, Role::Regular).all(|member| last_run(member).is_some())
}

/// Whether the last regular containers are being killed, and none will start again. Sidecars are neither probed for
/// liveness nor restarted then.
pub(super) fn is_finishing(pod: &Pod, members: &[PodContainer<'_>], view: &RuntimePodStatus) -> bool {
    with_role(members, Role::Regular).all(|member| match view.latest(member.name()) {
        Some(run) if run.has_exited() => !will_restart(pod, member, run),
        Some(ContainerRecord { stop: Some(stop), .. }) => {
            let has_rules = member.spec.restart_policy_rules.iter().flatten().next().is_some();
            !(stop.restart || has_rules || restarts_on_failure(pod, member))
        }
        _ => false,
    })
}

/// Whether the init containers have begun in the newest sandbox, and are not through.
fn is_initializing(members: &[PodContainer<'_>], view: &RuntimePodStatus) -> bool {
    let left = || members[view.passed(members)..].iter().filter(|member| member.is_init());
    left().any(|member| view.current(member.name()).is_some())
        && !left().all(|member| view.current(member.name()).is_some_and(|run| run.lets_next_start(member)))
}

/// The phase of a pod of which something runs or will.
pub(super) fn live_phase(members: &[PodContainer<'_>], view: &RuntimePodStatus) -> &'static str {
    let has_run =
        |member: &PodContainer<'_>| view.runs(member.name()).any(|run| !run.starting || run.has_exited());
    if with_role(members, Role::Regular).all(has_run) && !is_initializing(members, view) {
        "Running"
    } else {
        "Pending"
    }
}

/// The phase of a pod of which nothing runs or will.
pub(super) fn final_phase(members: &[PodContainer<'_>], view: &RuntimePodStatus) -> &'static str {
    let succeeded =
        |member: &PodContainer<'_>| view.latest(member.name()).is_some_and(ContainerRecord::has_succeeded);
    if with_role(members, Role::Regular).all(succeeded) { "Succeeded" } else { "Failed" }
}

/// The containers to start now in the newest sandbox, in their order.
pub(super) fn to_start<'a, 'p>(
    pod: &Pod,
    members: &'a [PodContainer<'p>],
    view: &RuntimePodStatus,
) -> Vec<&'a PodContainer<'p>> {
    // Init containers run once in each sandbox; one that a later container has followed is behind us.
    let (reached, finishing) = (view.passed(members), is_finishing(pod, members, view));
    let (mut due, mut initialized) = (Vec::new(), !view.is_restarting_all());
    for (at, member) in members.iter().enumerate() {
        let passed = reached > at;
        let (latest, current) = (view.latest(member.name()), view.current(member.name()));
        let is_due = |run: Option<&ContainerRecord>| {
            run.is_none_or(|run| run.has_exited() && will_restart(pod, member, run))
        };
        let starts = match member.role {
            Role::Ephemeral => latest.is_none(),
            _ if !initialized => continue,
            Role::Init => !passed && is_due(current),
            Role::Sidecar => !finishing && is_due(latest),
            Role::Regular => is_due(latest),
        };
        initialized &= !member.is_init()
            || passed
            || (!starts && current.is_some_and(|run| run.lets_next_start(member)));
        due.extend(starts.then_some(member));
    }
    due
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};
    use skiff_cri::pb;

    use super::super::view::{Sandbox, Stop};
    use super::*;
    use crate::state::members;
    use crate::testing::pod;

    /// From words such as `a=0` (exited so), `b=run`, `c=up` (started too); `@old` is in an earlier sandbox.
    pub(in super::super) fn view(runs: &str) -> RuntimePodStatus {
        let instances = runs.split_whitespace().map(|word| {
            let (word, sandbox) = word.split_once('@').unwrap_or((word, "new"));
            let (name, state) = word.split_once('=').unwrap();
            let metadata = Some(pb::ContainerMetadata { name: name.to_owned(), attempt: 0 });
            let mut run = ContainerRecord { sandbox: Some(sandbox.to_owned()), ..ContainerRecord::default() };
            run.status = pb::ContainerStatus {
                id: name.to_owned(),
                metadata,
                exit_code: state.parse().unwrap_or(0),
                ..Default::default()
            };
            if state == "oom" {
                run.status.reason = "OOMKilled".to_owned();
            }
            let exited = state == "oom" || state.parse::<i32>().is_ok();
            run.status.set_state(if exited {
                pb::ContainerState::ContainerExited
            } else {
                pb::ContainerState::ContainerRunning
            });
            (run.health.started, run.health.ready) = (state == "up", state == "up");
            run
        });
        RuntimePodStatus {
            sandboxes: vec![Sandbox {
                id: "new".to_owned(),
                ready: true,
                has_ip: true,
                ..Sandbox::default()
            }],
            instances: instances.collect(),
            ..RuntimePodStatus::default()
        }
    }

    /// What starts next, or the phase in which the pod ends.
    fn next(spec: &Value, runs: &str) -> String {
        let (pod, view) = (pod(spec.clone()), view(runs));
        let members = members(&pod);
        match has_finished(&pod, &members, &view) {
            true => final_phase(&members, &view).to_owned(),
            false => to_start(&pod, &members, &view)
                .iter()
                .map(|member| member.name())
                .collect::<Vec<_>>()
                .join(" "),
        }
    }

    #[test]
    fn containers_start_in_order_and_again_as_their_policy_says() {
        let init = json!([{"name": "i"}, {"name": "side", "restartPolicy": "Always"}, {"name": "j"}]);
        for (runs, always, on_failure, never) in [
            ("", "i", "i", "i"),
            ("i=run", "", "", ""),
            ("i=1", "i", "i", "Failed"),
            ("i=oom", "i", "i", "Failed"),
            ("i=oom side=up j=0 a=up b=up", "", "", ""),
            ("i=0", "side", "side", "side"),
            ("i=0 side=run", "", "", ""),
            ("i=0 side=0", "side", "side", "side"),
            ("i=0 side=up", "j", "j", "j"),
            ("i=0 side=1 j=0", "side a b", "side a b", "side a b"),
            ("side=up a=0 b=run", "a", "", ""),
            ("side=up a=0 b=1", "a b", "b", "Failed"),
            ("side=1 a=0 b=0", "side a b", "Succeeded", "Succeeded"),
            ("i=0@old side=255@old j=0@old a=0@old b=255@old", "i", "i", "Failed"),
            ("i=0 side=up j=0 a=0@old b=255@old", "a b", "b", "Failed"),
        ] {
            for (policy, expected) in [("Always", always), ("OnFailure", on_failure), ("Never", never)] {
                let spec = json!({"restartPolicy": policy, "initContainers": init, "containers": [{"name": "a"}, {"name": "b"}]});
                assert_eq!(next(&spec, runs), expected, "{policy}: {runs}");
            }
        }
    }

    #[test]
    fn a_pod_that_never_restarts_gets_no_second_sandbox_once_something_has_run() {
        for (policy, runs, finished) in
            [("Never", "", false), ("Never", "i=0", true), ("OnFailure", "i=0", false)]
        {
            let pod = pod(
                json!({"restartPolicy": policy, "initContainers": [{"name": "i"}], "containers": [{"name": "a"}]}),
            );
            let mut view = view(runs);
            view.sandboxes[0].ready = false;
            assert_eq!(has_finished(&pod, &members(&pod), &view), finished, "{policy}: {runs}");
        }
    }

    #[test]
    fn an_ephemeral_container_starts_at_once_and_never_again() {
        let spec = json!({"initContainers": [{"name": "i"}], "containers": [{"name": "a"}], "ephemeralContainers": [{"name": "e"}]});
        assert_eq!(
            [next(&spec, "i=run"), next(&spec, "i=run e=run"), next(&spec, "i=0 e=1")],
            ["e", "", "a"]
        );
    }

    #[test]
    fn a_containers_own_rules_come_before_the_pods_policy() {
        let rule = json!({"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}});
        let spec =
            json!({"containers": [{"name": "a", "restartPolicy": "Never", "restartPolicyRules": [rule]}]});
        assert_eq!(
            [next(&spec, "a=42"), next(&spec, "a=1"), next(&spec, "a=0")],
            ["a", "Failed", "Succeeded"]
        );
    }

    #[test]
    fn a_pod_is_pending_while_it_initializes_a_new_sandbox() {
        let init = json!([{"name": "i"}, {"name": "side", "restartPolicy": "Always"}]);
        let pod = pod(json!({"initContainers": init, "containers": [{"name": "a"}]}));
        for (runs, phase) in [
            ("i=0@old side=1@old a=1@old", "Running"),
            ("i=run side=1@old a=1@old", "Pending"),
            ("i=0 side=run a=1@old", "Pending"),
            ("i=0 side=up a=1@old", "Running"),
            ("i=0 side=run a=1", "Running"),
        ] {
            assert_eq!(live_phase(&members(&pod), &view(runs)), phase, "{runs}");
        }
    }

    #[test]
    fn a_sidecar_is_not_restarted_while_the_last_container_is_killed_for_good() {
        for (policy, other, starts) in [("Never", "b=0", 0), ("Never", "b=up", 1), ("OnFailure", "b=0", 1)] {
            let init = json!([{"name": "side", "restartPolicy": "Always"}]);
            let pod = pod(
                json!({"restartPolicy": policy, "initContainers": init, "containers": [{"name": "a"}, {"name": "b"}]}),
            );
            let mut view = view(&format!("a=up side=1 {other}"));
            view.instances[0].stop = Some(Stop { message: String::new(), grace: None, restart: false });
            assert_eq!(to_start(&pod, &members(&pod), &view).len(), starts, "{policy}: {other}");
        }
    }
}
