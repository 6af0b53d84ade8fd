//! The pod's cgroup, and changes of resources while containers run. Upstream: `doPodResizeAction`.
//!
//! The pod's limits are raised before those of its containers and lowered after them.

use std::time::Duration;

use serde_json::json;
use skiff_cgroups::Limits;
use skiff_kube::Object;
use skiff_kube::core::{Pod, ResourceRequirements};

use super::Worker;
use super::view::{ContainerRecord, Stop};
use crate::job::blocking;
use crate::spec::resources::{class, inherited_limits, limit, of_container, pod_limits, request};
use crate::state::{PodContainer, Role};

const RESIZE_RETRY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Resize {
    /// What the pod's cgroup is set to.
    cgroup: Option<Limits>,
    pub(super) in_progress: bool,
    /// Why it does not get on.
    pub(super) error: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum ResizeError {
    #[error(
        "cannot decrease memory limits: attempting to set {0} memory limit ({1}) below current usage ({2})"
    )]
    Usage(String, i64, u64),
    #[error(transparent)]
    Runtime(#[from] skiff_cri::Error),
    #[error(transparent)]
    Cgroup(#[from] skiff_cgroups::Error),
}

/// A container's request and limit of one resource. The limit may be its pod's.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Amounts {
    request: Option<i64>,
    limit: Option<i64>,
}

/// Of CPU and of memory.
fn amounts(own: Option<&ResourceRequirements>, [cpu, memory]: [Option<i64>; 2]) -> [Amounts; 2] {
    [("cpu", cpu), ("memory", memory)].map(|(name, inherited)| Amounts {
        request: request(own, name),
        limit: limit(own, name).or(inherited),
    })
}

/// What a container runs with and what it is to have, in CPU and in memory.
pub(super) struct Change {
    actuated: [Amounts; 2],
    allocated: [Amounts; 2],
}

impl Change {
    /// `None` if they are the same, or if it is not known what the run had.
    pub(super) fn of(run: &ContainerRecord, pod: &Pod, member: &PodContainer<'_>) -> Option<Change> {
        let inherited = inherited_limits(pod, member);
        let actuated = amounts(Some(run.resources.as_ref()?), run.inherited.unwrap_or(inherited));
        let allocated = amounts(member.spec.resources.as_ref(), inherited);
        (actuated != allocated).then_some(Change { actuated, allocated })
    }

    fn needs_restart(&self, member: &PodContainer<'_>) -> bool {
        member.spec.resize_policy.iter().flatten().any(|policy| {
            let index = usize::from(policy.resource_name == "memory");
            policy.restart_policy == "RestartContainer" && self.actuated[index] != self.allocated[index]
        })
    }

    /// The new memory limit, if it is a lower one.
    fn lowered_memory(&self) -> Option<i64> {
        is_lower(self.allocated[1].limit, self.actuated[1].limit)
    }
}

/// Limits under which both hold; `None` is unlimited.
fn wider(a: &Limits, b: &Limits) -> Limits {
    let max = |a: Option<i64>, b: Option<i64>| a.zip(b).map(|(a, b)| a.max(b));
    Limits { cpu_quota: max(a.cpu_quota, b.cpu_quota), memory: max(a.memory, b.memory), ..b.clone() }
}

fn is_lower(new: Option<i64>, old: Option<i64>) -> Option<i64> {
    new.filter(|new| old.is_none_or(|old| *new < old))
}

impl Worker {
    /// The running containers whose resources are not the allocated ones, with their ids.
    fn outdated<'a, 'p>(
        &self,
        pod: &Pod,
        members: &'a [PodContainer<'p>],
    ) -> Vec<(&'a PodContainer<'p>, String, Change)> {
        let outdated = members.iter().filter(|member| member.role != Role::Ephemeral).filter_map(|member| {
            let run = self.view.latest(member.name()).filter(|run| run.is_running())?;
            Change::of(run, pod, member).map(|change| (member, run.id().to_owned(), change))
        });
        outdated.collect()
    }

    /// Whether something has yet to get the allocated resources.
    pub(super) fn is_resizing(&self, pod: &Pod, members: &[PodContainer<'_>]) -> bool {
        let desired = || pod_limits(&self.context.config, pod);
        !self.outdated(pod, members).is_empty()
            || self.resize.cgroup.as_ref().is_some_and(|set| *set != desired())
    }

    /// Creates the pod's cgroup, or moves it towards the allocated resources. Only the first can fail.
    pub(super) async fn ensure_cgroup(
        &mut self,
        pod: &Pod,
        members: &[PodContainer<'_>],
    ) -> Result<(), skiff_cgroups::Error> {
        if self.is_resizing(pod, members) && !std::mem::replace(&mut self.resize.in_progress, true) {
            self.record_resize(pod, members, "ResizeStarted", "started");
        }
        let (desired, containers_pending) =
            (pod_limits(&self.context.config, pod), !self.outdated(pod, members).is_empty());
        if self.resize.cgroup.as_ref() != Some(&desired) {
            let (cgroups, class, uid, known) =
                (self.context.cgroups.clone(), class(pod), pod.uid().to_owned(), self.resize.cgroup.clone());
            let set = blocking(move || {
                let current = known
                    .or_else(|| containers_pending.then(|| cgroups.pod_limits(class, &uid).ok()).flatten());
                let limits = current
                    .as_ref()
                    .filter(|_| containers_pending)
                    .map_or(desired.clone(), |current| wider(current, &desired));
                if let Some(limit) = current.and_then(|current| is_lower(limits.memory, current.memory)) {
                    check_usage("pod".to_owned(), limit, cgroups.pod_usage(class, &uid)?.working_set_bytes)?;
                }
                cgroups.ensure_pod(class, &uid, &limits)?;
                Ok(limits)
            });
            match set.await {
                Ok(limits) => self.resize.cgroup = Some(limits),
                Err(ResizeError::Cgroup(error)) if self.resize.cgroup.is_none() => return Err(error),
                Err(error) => self.resize_failed(pod, &error),
            }
        }
        if !self.is_resizing(pod, members) && std::mem::take(&mut self.resize.in_progress) {
            self.resize.error = None;
            self.record_resize(pod, members, "ResizeCompleted", "completed");
        }
        Ok(())
    }

    /// Says whether it has changed a container.
    pub(super) async fn resize_containers(&mut self, pod: &Pod, members: &[PodContainer<'_>]) -> bool {
        let mut changed = false;
        for (member, id, change) in self.outdated(pod, members) {
            if change.needs_restart(member) {
                let message = format!("Container {} resize requires restart", member.name());
                if let Some(run) = self.view.by_id(&id).filter(|run| run.stop.is_none()) {
                    (run.stop, changed) = (Some(Stop { message, grace: None, restart: true }), true);
                }
                continue;
            }
            match self.update_container(pod, member, &id, &change).await {
                Ok(()) => {
                    let allocated = member.spec.resources.clone().unwrap_or_default();
                    if let Some(run) = self.view.by_id(&id) {
                        (run.resources, run.inherited, changed) =
                            (Some(allocated), Some(inherited_limits(pod, member)), true);
                    }
                }
                Err(error) => self.resize_failed(pod, &error),
            }
        }
        changed
    }

    async fn update_container(
        &self,
        pod: &Pod,
        member: &PodContainer<'_>,
        id: &str,
        change: &Change,
    ) -> Result<(), ResizeError> {
        if let Some(lower) = change.lowered_memory() {
            let all = self.context.cri.container_stats().await?;
            let own = all
                .into_iter()
                .find(|stats| stats.attributes.as_ref().is_some_and(|attributes| attributes.id == id));
            let used = own.and_then(|stats| stats.memory?.working_set_bytes).map_or(0, |bytes| bytes.value);
            check_usage(format!("container {:?}", member.name()), lower, used)?;
        }
        Ok(self.context.cri.update_container(id, of_container(&self.context, pod, member)).await?)
    }

    fn resize_failed(&mut self, pod: &Pod, error: &ResizeError) {
        if self.resize.error.replace(error.to_string()).is_none() {
            self.context.recorder.warning(
                &pod.reference(),
                "ResizeError",
                format!("Pod resize error: {error}"),
            );
        }
        self.wake_in(RESIZE_RETRY);
    }

    fn record_resize(&self, pod: &Pod, members: &[PodContainer<'_>], reason: &str, what: &str) {
        let containers = |init: bool| -> Vec<_> {
            let chosen =
                members.iter().filter(|member| member.role != Role::Ephemeral && member.is_init() == init);
            chosen.map(|member| json!({"name": member.name(), "resources": member.spec.resources})).collect()
        };
        let summary = json!({"initContainers": containers(true), "containers": containers(false), "generation": pod.metadata.generation});
        self.context.recorder.normal(&pod.reference(), reason, format!("Pod resize {what}: {summary}"));
    }
}

/// A limit below what is used would have the OOM killer end the container.
fn check_usage(what: String, limit: i64, used: u64) -> Result<(), ResizeError> {
    if used >= limit.unsigned_abs() { Err(ResizeError::Usage(what, limit, used)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::super::view::RuntimePodStatus;
    use super::*;
    use crate::state::members;
    use crate::testing::{object, pod};

    #[test]
    fn a_limit_that_a_container_has_from_its_pod_is_resized_as_its_own() {
        let limits = |cpu: &str, memory: &str| json!({"limits": {"cpu": cpu, "memory": memory}});
        // Whether it restarts, and the memory limit that its usage is compared with.
        let verdict = |own: Value, pod_level: Value| {
            let running = json!({"name": "c", "resources": own, "state": {"running": {}}});
            let status = json!({"resources": limits("1", "100"), "containerStatuses": [running]});
            let before: Pod = object(json!({"status": status}));
            let view = RuntimePodStatus::remembering(&before.status.unwrap());
            let policy = json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
            let container = json!({"name": "c", "resources": own, "resizePolicy": policy});
            let pod = pod(json!({"resources": pod_level, "containers": [container]}));
            let members = members(&pod);
            let change = Change::of(view.latest("c").unwrap(), &pod, &members[0]);
            change.map(|change| (change.needs_restart(&members[0]), change.lowered_memory()))
        };
        assert_eq!(verdict(json!({}), limits("1", "100")), None);
        assert_eq!(verdict(json!({}), limits("2", "100")), Some((true, None)));
        assert_eq!(verdict(json!({}), limits("1", "50")), Some((false, Some(50))));
        assert_eq!(verdict(limits("1", "10"), limits("2", "50")), None);
    }
}
