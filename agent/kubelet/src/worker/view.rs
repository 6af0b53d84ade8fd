//! A pod as the runtime has it. Upstream: `kubecontainer.PodStatus`.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use skiff_cri::Cri;
use skiff_cri::pb::{self, ContainerState, PodSandboxState};
use skiff_kube::core::{self, Pod, PodStatus, ResourceRequirements};
use skiff_kube::meta::Time;

use super::conditions::GATES_NOT_READY;
use crate::prober::Health;
use crate::spec::container::{HASH, hash};
use crate::spec::{is_host_network, resources};
use crate::state::{ALL_RESTARTING, PodContainer, Role};

/// The end of a container that the runtime has lost.
pub(super) const LOST: (i32, &str, &str) =
    (137, "ContainerStatusUnknown", "The container could not be located when the pod was terminated");
/// The reason in the status of a superseded run, and the pod's condition while some still run.
pub(super) const SUPERSEDED: &str = "RestartingAllContainers";
const NANOS: i64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct RuntimePodStatus {
    /// The newest first.
    pub(super) sandboxes: Vec<Sandbox>,
    /// The newest of each name first.
    pub(super) instances: Vec<ContainerRecord>,
    /// The addresses of the newest sandbox that had some.
    pub(super) ips: Vec<String>,
    /// Whether the runtime has been read.
    pub(super) is_known: bool,
    /// The ids of the containers that a shutdown has stopped.
    pub(super) interrupted: Arc<HashSet<String>>,
}

#[derive(Debug, Default)]
pub(super) struct Sandbox {
    pub(super) id: String,
    pub(super) attempt: u32,
    pub(super) ready: bool,
    pub(super) has_ip: bool,
    /// Whether this worker has stopped it. One that has died holds its address until then.
    pub(super) stopped: bool,
}

/// One run of a container.
#[derive(Debug, Default)]
pub(super) struct ContainerRecord {
    pub(super) status: pb::ContainerStatus,
    /// The id of its sandbox; `None` for one that is only remembered.
    pub(super) sandbox: Option<String>,
    pub(super) health: Health,
    /// Its termination message, once that has been read.
    pub(super) message: Option<String>,
    /// The resources that it runs with.
    pub(super) resources: Option<ResourceRequirements>,
    /// The limits that it has from its pod.
    pub(super) inherited: Option<[Option<i64>; 2]>,
    /// Its postStart hook has not ended.
    pub(super) starting: bool,
    /// It is to be stopped, although its pod goes on.
    pub(super) stop: Option<Stop>,
    /// It is from before a restart of all containers.
    pub(super) superseded: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Stop {
    /// For the event.
    pub(super) message: String,
    /// Seconds, where not the pod's.
    pub(super) grace: Option<i64>,
    /// Whether it starts again, whatever its exit code.
    pub(super) restart: bool,
}

impl ContainerRecord {
    pub(super) fn id(&self) -> &str {
        &self.status.id
    }

    pub(super) fn name(&self) -> &str {
        self.status.metadata.as_ref().map_or("", |metadata| &metadata.name)
    }

    pub(super) fn attempt(&self) -> u32 {
        self.status.metadata.as_ref().map_or(0, |metadata| metadata.attempt)
    }

    /// Also where the runtime does not know: it has to be stopped then.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.status.state(), ContainerState::ContainerRunning | ContainerState::ContainerUnknown)
    }

    pub(super) fn has_exited(&self) -> bool {
        self.status.state() == ContainerState::ContainerExited
    }

    /// It was created and never started.
    pub(super) fn is_unstarted(&self) -> bool {
        self.status.state() == ContainerState::ContainerCreated
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.has_exited() && self.status.exit_code == 0
    }

    /// Whether an init container has done its work. Its shell can exit with 0 after an OOM kill of a command.
    pub(super) fn has_initialized(&self) -> bool {
        self.has_succeeded() && self.status.reason != "OOMKilled"
    }

    /// Whether this run of an init container or a sidecar has come far enough for the next container.
    pub(super) fn lets_next_start(&self, member: &PodContainer<'_>) -> bool {
        match member.role {
            Role::Sidecar => self.is_running() && self.health.started,
            _ => self.has_initialized(),
        }
    }

    /// Whether this run is to be replaced for a changed definition. An init container runs to its end.
    pub(super) fn is_outdated(&self, member: &PodContainer<'_>) -> bool {
        matches!(member.role, Role::Sidecar | Role::Regular)
            && self.status.annotations.get(HASH) != Some(&hash(member))
    }

    /// What an earlier status says of a run.
    fn remembered(
        of: &core::ContainerStatus,
        state: &core::ContainerState,
        attempt: u32,
    ) -> Option<ContainerRecord> {
        let nanos =
            |time: &Option<Time>| time.as_ref().map_or(0, |time| time.0.as_second().saturating_mul(NANOS));
        let id = |id: &Option<String>| {
            id.as_deref().and_then(|id| id.split_once("://")).map_or("", |(_, id)| id).to_owned()
        };
        let mut instance = ContainerRecord::default();
        let status = &mut instance.status;
        status.metadata = Some(pb::ContainerMetadata { name: of.name.clone(), attempt });
        status.image = Some(pb::ImageSpec { image: of.image.clone(), ..Default::default() });
        status.image_ref = of.image_id.clone();
        if let Some(running) = &state.running {
            (status.id, status.started_at) = (id(&of.container_id), nanos(&running.started_at));
            status.set_state(ContainerState::ContainerRunning);
            instance.health = Health { started: of.started == Some(true), ready: of.ready, failed: None };
            instance.resources = of.resources.clone();
        } else {
            let ended = state.terminated.as_ref()?;
            (status.id, status.started_at, status.finished_at) =
                (id(&ended.container_id), nanos(&ended.started_at), nanos(&ended.finished_at));
            (status.exit_code, status.reason) = (ended.exit_code, ended.reason.clone().unwrap_or_default());
            status.set_state(ContainerState::ContainerExited);
            instance.superseded = ended.reason.as_deref() == Some(SUPERSEDED);
            instance.message = Some(ended.message.clone().unwrap_or_default());
        }
        Some(instance)
    }

    /// The runtime does not have it. How it ended is kept, so that it is not run twice.
    fn lose(&mut self) {
        self.sandbox = None;
        if !self.has_exited() {
            self.status.set_state(ContainerState::ContainerExited);
            (self.status.exit_code, self.status.reason, self.message) =
                (LOST.0, LOST.1.to_owned(), Some(LOST.2.to_owned()));
        }
    }
}

/// Whether the node lifecycle controller has overruled the containers' readiness, which is too old to trust then.
fn was_marked_not_ready(status: &PodStatus) -> bool {
    let ready = status.conditions.iter().flatten().find(|condition| condition.type_ == "Ready");
    skiff_kube::conditions::is_true(&status.conditions, "ContainersReady")
        && ready
            .is_some_and(|ready| ready.status != "True" && ready.reason.as_deref() != Some(GATES_NOT_READY))
}

impl RuntimePodStatus {
    /// Starts from the pod's last status, which has what the runtime does not know or has forgotten: readiness,
    /// restart counts, how containers ended.
    pub(super) fn remembering(status: &PodStatus) -> RuntimePodStatus {
        let lists = [
            &status.init_container_statuses,
            &status.container_statuses,
            &status.ephemeral_container_statuses,
        ];
        let mut instances: Vec<ContainerRecord> = Vec::new();
        for container in lists.into_iter().flatten().flatten() {
            let attempt = container.restart_count.max(0).unsigned_abs();
            let current = container
                .state
                .as_ref()
                .and_then(|state| ContainerRecord::remembered(container, state, attempt));
            let attempt = attempt.saturating_sub(current.is_some().into());
            let last = container
                .last_state
                .as_ref()
                .and_then(|state| ContainerRecord::remembered(container, state, attempt));
            instances.extend(current.into_iter().chain(last));
        }
        if let Some(pod_level) = &status.resources {
            for run in &mut instances {
                run.inherited =
                    run.resources.as_ref().map(|own| resources::inherited(Some(pod_level), Some(own)));
            }
        }
        if was_marked_not_ready(status) {
            instances.iter_mut().for_each(|run| run.health.ready = false);
        }
        if skiff_kube::conditions::is_true(&status.conditions, ALL_RESTARTING) {
            instances.iter_mut().for_each(|run: &mut ContainerRecord| run.superseded = true);
        }
        let ips = status.pod_ips.iter().flatten().map(|address| address.ip.clone()).collect();
        RuntimePodStatus { instances, ips, ..RuntimePodStatus::default() }
    }

    /// Reads the runtime; asks for the status only of what has changed.
    pub(super) async fn refresh(&mut self, cri: &Cri, uid: &str) -> skiff_cri::Result<()> {
        let (mut sandboxes, containers) =
            tokio::try_join!(cri.sandboxes(Some(uid)), cri.containers(Some(uid)))?;
        let attempt =
            |sandbox: &pb::PodSandbox| sandbox.metadata.as_ref().map_or(0, |metadata| metadata.attempt);
        sandboxes.sort_by_key(|sandbox| (attempt(sandbox), sandbox.created_at));
        let mut listed = Vec::new();
        for sandbox in sandboxes {
            let (ready, known) = (
                sandbox.state() == PodSandboxState::SandboxReady,
                self.sandboxes.iter().find(|known| known.id == sandbox.id),
            );
            let mut has_ip = known.is_some_and(|known| known.has_ip);
            if ready && !known.is_some_and(|known| known.ready) {
                let network =
                    cri.sandbox_status(&sandbox.id).await?.network.filter(|network| !network.ip.is_empty());
                has_ip = network.is_some();
                if let Some(network) = network {
                    self.ips = [network.ip]
                        .into_iter()
                        .chain(network.additional_ips.into_iter().map(|address| address.ip))
                        .collect();
                }
            }
            let stopped = known.is_some_and(|known| known.stopped);
            listed.insert(0, Sandbox { attempt: attempt(&sandbox), id: sandbox.id, ready, has_ip, stopped });
        }
        let mut changed = Vec::new();
        for container in &containers {
            let is_current = |known: &ContainerRecord| {
                known.id() == container.id && known.sandbox.is_some() && known.status.state == container.state
            };
            if !self.instances.iter().any(is_current) {
                changed.push((cri.container_status(&container.id).await?, container.pod_sandbox_id.clone()));
            }
        }
        self.sandboxes = listed;
        self.update(changed, |id| containers.iter().any(|container| container.id == id));
        Ok(())
    }

    /// Takes the statuses that have changed, each with the id of its sandbox.
    pub(super) fn update(
        &mut self,
        changed: Vec<(pb::ContainerStatus, String)>,
        exists: impl Fn(&str) -> bool,
    ) {
        self.instances.retain(|instance| !instance.is_unstarted() || exists(instance.id()));
        self.instances.iter_mut().filter(|instance| !exists(instance.id())).for_each(ContainerRecord::lose);
        for (mut status, sandbox) in changed {
            // As the runtime reports a container that was running when the power failed.
            if status.state() == ContainerState::ContainerExited
                && status.exit_code == 0
                && self.interrupted.contains(&status.id)
            {
                (status.exit_code, status.reason) = (255, "Unknown".to_owned());
            }
            match self.by_id(&status.id) {
                Some(known) => (known.status, known.sandbox) = (status, Some(sandbox)),
                None => self.instances.push(ContainerRecord {
                    status,
                    sandbox: Some(sandbox),
                    ..ContainerRecord::default()
                }),
            }
        }
        self.instances.sort_by_key(|instance| Reverse((instance.attempt(), instance.status.created_at)));
        self.is_known = true;
    }

    /// How many of the pod's containers a later one has followed in the newest sandbox.
    pub(super) fn passed(&self, members: &[PodContainer<'_>]) -> usize {
        let has_run = |member: &PodContainer<'_>| {
            member.role != Role::Ephemeral && self.current(member.name()).is_some()
        };
        members.iter().rposition(has_run).unwrap_or(0)
    }

    /// An init container that a later container has followed has completed, even if it was removed from the runtime
    /// before a status said so.
    pub(super) fn complete_lost_init_containers(&mut self, members: &[PodContainer<'_>]) {
        for member in members.iter().take(self.passed(members)).filter(|member| member.role == Role::Init) {
            let latest = self.latest(member.name());
            if latest.is_some_and(|run| run.sandbox.is_some() || run.has_succeeded()) {
                continue;
            }
            let attempt = latest.map_or(0, ContainerRecord::attempt);
            let status = pb::ContainerStatus {
                metadata: Some(pb::ContainerMetadata { name: member.name().to_owned(), attempt }),
                state: ContainerState::ContainerExited.into(),
                reason: "Completed".to_owned(),
                ..Default::default()
            };
            let message =
                Some("The runtime no longer has the container, and a later one has started".to_owned());
            self.instances.retain(|run| run.name() != member.name() || run.sandbox.is_some());
            self.instances.insert(0, ContainerRecord { status, message, ..ContainerRecord::default() });
        }
    }

    pub(super) fn by_id(&mut self, id: &str) -> Option<&mut ContainerRecord> {
        self.instances.iter_mut().find(|instance| instance.id() == id)
    }

    /// The runs of a container, the newest first.
    pub(super) fn runs<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a ContainerRecord> {
        self.instances.iter().filter(move |instance| instance.name() == name && !instance.is_unstarted())
    }

    pub(super) fn latest(&self, name: &str) -> Option<&ContainerRecord> {
        self.runs(name).next()
    }

    /// The newest run of a container, if it is in the newest sandbox and not superseded.
    pub(super) fn current(&self, name: &str) -> Option<&ContainerRecord> {
        let sandbox = &self.sandboxes.first()?.id;
        self.latest(name)
            .filter(|instance| instance.sandbox.as_ref() == Some(sandbox) && !instance.superseded)
    }

    pub(super) fn is_restarting_all(&self) -> bool {
        self.instances.iter().any(|run| run.superseded && run.is_running())
    }

    pub(super) fn is_running(&self) -> bool {
        self.instances.iter().any(ContainerRecord::is_running)
    }

    pub(super) fn has_ready_sandbox(&self, pod: &Pod) -> bool {
        self.sandboxes.first().is_some_and(|sandbox| {
            sandbox.ready && !sandbox.stopped && (sandbox.has_ip || is_host_network(pod))
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::plan::tests::view;
    use super::*;
    use crate::state::members;
    use crate::testing::{object, pod};

    #[test]
    fn readiness_outlives_a_restart_and_a_container_that_is_gone_has_failed() {
        let running = |name: &str| json!({"name": name, "containerID": format!("x://{name}"), "restartCount": 3, "ready": true, "started": true, "state": {"running": {}}});
        let pod: Pod = object(json!({"status": {"containerStatuses": [running("kept"), running("gone")]}}));
        let mut view = RuntimePodStatus::remembering(&pod.status.unwrap());
        let status = pb::ContainerStatus { started_at: 5, ..view.latest("kept").unwrap().status.clone() };
        view.update(vec![(status, "s".to_owned())], |id| id == "kept");
        let (kept, gone) = (view.latest("kept").unwrap(), view.latest("gone").unwrap());
        assert!(kept.is_running() && kept.health.ready && kept.status.started_at == 5);
        assert_eq!((gone.has_exited(), gone.status.exit_code, gone.attempt()), (true, 137, 3));
    }

    #[test]
    fn readiness_from_before_the_node_was_lost_is_probed_again() {
        for (ready, reason, kept) in
            [("True", "", true), ("False", GATES_NOT_READY, true), ("False", "", false)]
        {
            let pod: Pod = object(json!({"status": {
                "conditions": [{"type": "ContainersReady", "status": "True"}, {"type": "Ready", "status": ready, "reason": reason}],
                "containerStatuses": [{"name": "a", "ready": true, "state": {"running": {}}}],
            }}));
            let view = RuntimePodStatus::remembering(&pod.status.unwrap());
            assert_eq!(view.latest("a").unwrap().health.ready, kept, "{ready} {reason}");
        }
    }

    #[test]
    fn a_lost_init_container_has_completed_only_if_a_later_one_has_started() {
        let pod = pod(json!({"initContainers": [{"name": "i"}], "containers": [{"name": "a"}]}));
        for (runs, code) in
            [("i=run a=up", Some(0)), ("a=up", Some(0)), ("i=run", Some(137)), ("a=1@old", None)]
        {
            let mut view = view(runs);
            view.update(Vec::new(), |id| id == "a");
            view.complete_lost_init_containers(&members(&pod));
            assert_eq!(view.latest("i").map(|run| run.status.exit_code), code, "{runs}");
        }
    }
}
