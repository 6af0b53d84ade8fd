//! The pod's cgroup, and changes of resources while containers run. Upstream: `doPodResizeAction`.
//!
//! The pod's limits are raised before those of its containers and lowered after them.

use std::time::Duration;

use serde_json::json;
use skiff_cgroups::Limits;
use skiff_kube::Object;
use skiff_kube::core::{Pod, ResourceRequirements};

use super::Worker;
use super::view::Stop;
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

fn differs_in(actuated: &ResourceRequirements, member: &PodContainer<'_>, resource: &str) -> bool {
    let amounts = |resources| (request(resources, resource), limit(resources, resource));
    amounts(Some(actuated)) != amounts(member.spec.resources.as_ref())
}

/// Whether a container is to have other resources than it runs with.
pub(super) fn differ(actuated: &ResourceRequirements, member: &PodContainer<'_>) -> bool {
    differs_in(actuated, member, "cpu") || differs_in(actuated, member, "memory")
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
    /// The running containers whose resources are not the allocated ones, with their ids and those resources.
    fn outdated<'a, 'p>(
        &self,
        pod: &Pod,
        members: &'a [PodContainer<'p>],
    ) -> Vec<(&'a PodContainer<'p>, String, ResourceRequirements)> {
        let outdated = members.iter().filter(|member| member.role != Role::Ephemeral).filter_map(|member| {
            let run = self.view.latest(member.name()).filter(|run| run.is_running())?;
            let pod_resized = run.inherited.is_some_and(|limits| limits != inherited_limits(pod, member));
            let actuated =
                run.resources.as_ref().filter(|actuated| pod_resized || differ(actuated, member))?;
            Some((member, run.id().to_owned(), actuated.clone()))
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
        for (member, id, actuated) in self.outdated(pod, members) {
            let mut policies = member
                .spec
                .resize_policy
                .iter()
                .flatten()
                .filter(|policy| policy.restart_policy == "RestartContainer");
            if policies.any(|policy| differs_in(&actuated, member, &policy.resource_name)) {
                let message = format!("Container {} resize requires restart", member.name());
                if let Some(run) = self.view.by_id(&id).filter(|run| run.stop.is_none()) {
                    (run.stop, changed) = (Some(Stop { message, grace: None, restart: true }), true);
                }
                continue;
            }
            match self.update_container(pod, member, &id, &actuated).await {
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
        actuated: &ResourceRequirements,
    ) -> Result<(), ResizeError> {
        if let Some(lower) =
            is_lower(limit(member.spec.resources.as_ref(), "memory"), limit(Some(actuated), "memory"))
        {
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
