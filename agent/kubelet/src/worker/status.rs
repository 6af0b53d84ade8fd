//! A pod's status. Upstream: `generateAPIPodStatus` and `convertToAPIContainerStatuses`.

use skiff_kube::core::{
    ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ContainerUser, HostIP, LinuxContainerUser, Pod, PodIP, PodStatus,
};
use skiff_kube::meta::Time;
use skiff_kube::pod::{is_terminal, qos, requests, spec};

use super::conditions::{self, Facts};
use super::view::{ContainerRecord, LOST, RuntimePodStatus, SUPERSEDED};
use super::{Waiting, Worker, plan, restart_all};
use crate::spec::container::status_of_mounts;
use crate::spec::{is_host_network, resources};
use crate::state::{KillCause, PodContainer, PodState, Role, Stage};

fn non_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}

fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn time(nanos: i64) -> Option<Time> {
    (nanos > 0).then(|| skiff_kube::time(nanos / 1_000_000_000))
}

impl Worker {
    /// The address of the node's own family first.
    pub(super) fn pod_ips(&self, pod: &Pod) -> Vec<String> {
        let node = &self.context.config.node_ips;
        let mut ips = if is_host_network(pod) {
            node.iter().map(ToString::to_string).collect()
        } else {
            self.view.ips.clone()
        };
        ips.sort_by_key(|ip| ip.contains(':') != node.first().is_some_and(|own| own.is_ipv6()));
        ips.dedup_by_key(|ip| ip.contains(':'));
        ips
    }

    /// A status with the addresses alone.
    pub(super) fn addresses(&self, pod: &Pod) -> PodStatus {
        let (mut host, own) = (self.context.config.node_ips.clone(), self.pod_ips(pod));
        host.dedup_by_key(|ip| ip.is_ipv6());
        host.truncate(2);
        PodStatus {
            host_ip: host.first().map(ToString::to_string),
            host_ips: non_empty(host.iter().map(|ip| HostIP { ip: ip.to_string() }).collect()),
            pod_ip: own.first().cloned(),
            pod_ips: non_empty(own.into_iter().map(|ip| PodIP { ip }).collect()),
            ..PodStatus::default()
        }
    }

    pub(super) fn status(
        &self,
        pod: &Pod,
        members: &[PodContainer<'_>],
        state: &PodState,
        stage: Stage,
    ) -> PodStatus {
        let stopped = stage > Stage::Running;
        let kill = state.kill.as_ref().filter(|_| stopped);
        let phase = match pod.status.as_ref().and_then(|status| status.phase.as_deref()) {
            Some(stored) if is_terminal(pod) => stored,
            _ if kill.is_some() => "Failed",
            _ if stopped => plan::final_phase(members, &self.view),
            _ => plan::live_phase(members, &self.view),
        };
        let mut status = PodStatus {
            phase: Some(phase.to_owned()),
            reason: kill.map(|kill| kill.reason.clone()),
            message: kill.map(|kill| kill.message.clone()),
            start_time: Some(self.start_time.clone()),
            qos_class: Some(qos(pod).as_str().to_owned()),
            observed_generation: pod.metadata.generation,
            ..PodStatus::default()
        };
        if kill.is_some_and(|kill| kill.cause == KillCause::Rejected) {
            return status;
        }
        let PodStatus { host_ip, host_ips, pod_ip, pod_ips, .. } = self.addresses(pod);
        (status.host_ip, status.host_ips, status.pod_ip, status.pod_ips) =
            (host_ip, host_ips, pod_ip, pod_ips);

        let is_resizing = self.ending.is_none() && self.is_resizing(pod, members);
        // Until a resize is done, the pod has what it had.
        let before = state.status.as_ref().filter(|_| is_resizing).and_then(|old| old.resources.clone());
        status.resources = Some(before.unwrap_or_else(|| resources::of_pod(pod)))
            .filter(|resources| resources.requests.is_some() || resources.limits.is_some());
        status.allocated_resources = Some(requests(pod)).filter(|list| !list.is_empty());

        let report = Report {
            pod,
            view: &self.view,
            runtime: &self.context.runtime_name,
            stopped,
            initialized: is_initialized(members, &self.view),
        };
        let of = |roles: &[Role]| {
            let waiting = |member: &PodContainer<'_>| {
                self.starts.get(member.name()).and_then(|starts| starts.waiting.as_ref())
            };
            let chosen = members.iter().filter(|member| roles.contains(&member.role));
            non_empty(chosen.map(|member| report.container(member, waiting(member))).collect())
        };
        status.init_container_statuses = of(&[Role::Init, Role::Sidecar]);
        status.container_statuses = of(&[Role::Regular]);
        status.ephemeral_container_statuses = of(&[Role::Ephemeral]);
        self.report_device_health(pod, &mut status, state.status.as_deref());
        // As upstream lists them.
        for list in [&mut status.container_statuses, &mut status.ephemeral_container_statuses] {
            list.iter_mut().for_each(|list| list.sort_by(|a, b| a.name.cmp(&b.name)));
        }
        let facts = Facts {
            has_sandbox: self.view.has_ready_sandbox(pod),
            initialized: report.initialized,
            past_deadline: state.kill.as_ref().is_some_and(|kill| kill.cause == KillCause::Deadline),
            restarting_all: restart_all::has_rule(members).then(|| self.view.is_restarting_all()),
            resize_pending: state.resize_pending.as_ref().filter(|_| !stopped),
            resizing: is_resizing.then_some(self.resize.error.as_deref()),
            evicted: kill.filter(|kill| kill.cause.is_disruption()).map(|kill| kill.message.as_str()),
        };
        status.conditions = Some(conditions::of(pod, members, &status, &facts, state.status.as_deref()));
        status
    }
}

/// Whether the regular containers may start, or ever have.
fn is_initialized(members: &[PodContainer<'_>], view: &RuntimePodStatus) -> bool {
    let is_done = |member: &PodContainer<'_>| {
        !member.is_init() || view.latest(member.name()).is_some_and(|run| run.lets_next_start(member))
    };
    members.iter().all(is_done)
        || members.iter().any(|member| member.role == Role::Regular && view.latest(member.name()).is_some())
}

/// What the statuses of a pod's containers follow from.
struct Report<'a> {
    pod: &'a Pod,
    view: &'a RuntimePodStatus,
    /// The scheme of ids.
    runtime: &'a str,
    /// None runs or ever will.
    stopped: bool,
    initialized: bool,
}

impl Report<'_> {
    fn id(&self, run: &ContainerRecord) -> Option<String> {
        text(run.id()).map(|id| format!("{}://{id}", self.runtime))
    }

    fn terminated(&self, run: &ContainerRecord) -> ContainerState {
        let terminated = ContainerStateTerminated {
            container_id: self.id(run),
            exit_code: run.status.exit_code,
            reason: text(if run.superseded { SUPERSEDED } else { &run.status.reason }),
            message: run.message.as_deref().and_then(text),
            started_at: time(run.status.started_at),
            finished_at: time(run.status.finished_at),
            signal: None,
        };
        ContainerState { terminated: Some(terminated), ..Default::default() }
    }

    /// The state of a container that has never run.
    fn not_started(&self, member: &PodContainer<'_>, waiting: Option<&Waiting>) -> ContainerState {
        let first_init = spec(self.pod).init_containers.iter().flatten().next();
        if self.stopped && (self.initialized || first_init.is_some_and(|first| first.name == member.name())) {
            let (exit_code, reason, message) = (LOST.0, text(LOST.1), text(LOST.2));
            let terminated = ContainerStateTerminated { exit_code, reason, message, ..Default::default() };
            return ContainerState { terminated: Some(terminated), ..Default::default() };
        }
        let usual = if first_init.is_some() && member.role != Role::Ephemeral {
            "PodInitializing"
        } else {
            "ContainerCreating"
        };
        waiting_state(waiting.map_or((usual, ""), |waiting| (waiting.reason, &waiting.message)))
    }

    fn container(&self, member: &PodContainer<'_>, waiting: Option<&Waiting>) -> ContainerStatus {
        // Until its postStart hook has ended, a container is not running.
        let mut runs = self.view.runs(member.name()).filter(|run| !run.starting || run.has_exited());
        let (latest, previous) = (runs.next(), runs.next().filter(|run| run.has_exited()));
        let (state, last) = match (latest, waiting) {
            (None, _) => (self.not_started(member, waiting), None),
            (Some(run), _) if run.is_running() => {
                let running = ContainerStateRunning { started_at: time(run.status.started_at) };
                (ContainerState { running: Some(running), ..Default::default() }, previous)
            }
            (Some(run), Some(waiting)) if !self.stopped && plan::will_restart(self.pod, member, run) => {
                (waiting_state((waiting.reason, &waiting.message)), latest)
            }
            (Some(run), None) if !self.stopped && run.superseded => (waiting_state((SUPERSEDED, "")), latest),
            // The API server would not let it leave `terminated` unless its restart policy says so.
            (Some(run), None) if !self.stopped && run.stop.as_ref().is_some_and(|stop| stop.restart) => {
                (waiting_state(("ContainerCreating", "")), latest)
            }
            // Nor one with exit code 0, which an init container may have after an OOM kill.
            (Some(run), None)
                if !self.stopped
                    && !self.initialized
                    && member.role == Role::Init
                    && run.has_succeeded()
                    && plan::will_restart(self.pod, member, run) =>
            {
                (waiting_state(("PodInitializing", "")), latest)
            }
            (Some(run), _) => (self.terminated(run), previous),
        };
        let running = latest.filter(|run| run.is_running());
        let allocated = member.spec.resources.clone().unwrap_or_default();
        let has_resources = member.role != Role::Ephemeral && latest.is_some();
        let user =
            latest.and_then(|run| run.status.user.as_ref()?.linux.clone()).map(|user| LinuxContainerUser {
                uid: user.uid,
                gid: user.gid,
                supplemental_groups: non_empty(user.supplemental_groups),
            });
        ContainerStatus {
            name: member.name().to_owned(),
            image: latest
                .and_then(|run| text(&run.status.image.as_ref()?.image))
                .unwrap_or_else(|| member.image().to_owned()),
            image_id: latest.map(|run| run.status.image_ref.clone()).unwrap_or_default(),
            container_id: latest.and_then(|run| self.id(run)),
            restart_count: latest.map_or(0, |run| run.attempt().try_into().unwrap_or(i32::MAX)),
            started: Some(running.is_some_and(|run| run.health.started)),
            ready: match member.role {
                Role::Init => latest.is_some_and(|run| run.has_succeeded() && !run.superseded),
                Role::Ephemeral => false,
                Role::Sidecar | Role::Regular => running
                    .is_some_and(|run| run.health.ready && (run.stop.is_none() || run.is_outdated(member))),
            },
            state: Some(state),
            last_state: Some(last.map(|run| self.terminated(run)).unwrap_or_default()),
            allocated_resources: allocated.requests.clone().filter(|_| has_resources),
            resources: has_resources
                .then(|| running.and_then(|run| run.resources.clone()).unwrap_or(allocated)),
            user: user.map(|linux| ContainerUser { linux: Some(linux) }),
            volume_mounts: status_of_mounts(member, latest.map_or(&[], |run| &run.status.mounts)),
            ..ContainerStatus::default()
        }
    }
}

fn waiting_state((reason, message): (&str, &str)) -> ContainerState {
    ContainerState {
        waiting: Some(ContainerStateWaiting { reason: text(reason), message: text(message) }),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::plan::tests::view;
    use super::super::view::Stop;
    use super::*;
    use crate::state::members;
    use crate::testing::pod;

    #[test]
    fn a_container_that_a_resize_restarts_is_never_terminated() {
        let pod = pod(json!({"restartPolicy": "OnFailure", "containers": [{"name": "a"}]}));
        let mut view = view("a=0");
        view.instances[0].stop = Some(Stop { message: String::new(), grace: None, restart: true });
        let report = Report { pod: &pod, view: &view, runtime: "x", stopped: false, initialized: true };
        let status = report.container(&members(&pod)[0], None);
        assert_eq!(status.state, Some(waiting_state(("ContainerCreating", ""))));
    }

    #[test]
    fn a_container_waits_only_if_it_will_run_again() {
        let backoff = Waiting { reason: "CrashLoopBackOff", message: String::new() };
        for (policy, runs, stopped, expected) in [
            ("Always", "a=1", false, "CrashLoopBackOff after 1"),
            ("Always", "a=up a=2", false, "running after 2"),
            ("Always", "a=1 a=2", true, "exited 1 after 2"),
            ("Never", "a=1", false, "exited 1"),
            ("Never", "", true, "exited 137"),
        ] {
            let (pod, view) =
                (pod(json!({"restartPolicy": policy, "containers": [{"name": "a"}]})), view(runs));
            let report = Report { pod: &pod, view: &view, runtime: "x", stopped, initialized: true };
            let status = report.container(&members(&pod)[0], Some(&backoff));
            let now = match status.state.unwrap() {
                ContainerState { waiting: Some(waiting), .. } => waiting.reason.unwrap(),
                ContainerState { terminated: Some(ended), .. } => format!("exited {}", ended.exit_code),
                _ => "running".to_owned(),
            };
            let before =
                status.last_state.unwrap().terminated.map(|ended| format!(" after {}", ended.exit_code));
            assert_eq!(now + &before.unwrap_or_default(), expected);
        }
    }

    #[test]
    fn of_a_pod_that_ends_before_anything_ran_the_first_init_container_has_failed() {
        let pod =
            pod(json!({"initContainers": [{"name": "i"}, {"name": "j"}], "containers": [{"name": "a"}]}));
        let report = Report { pod: &pod, view: &view(""), runtime: "x", stopped: true, initialized: false };
        let code =
            |member: &PodContainer<'_>| Some(report.container(member, None).state?.terminated?.exit_code);
        assert_eq!(members(&pod).iter().map(code).collect::<Vec<_>>(), [Some(137), None, None]);
    }
}
