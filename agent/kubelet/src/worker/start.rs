//! Starts containers. Upstream: `startContainer` and `doBackOff` in `pkg/kubelet/kuberuntime`.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use skiff_cri::pb;
use skiff_kube::Object;
use skiff_kube::core::Pod;
use skiff_volumes::Volume;
use tokio::time::sleep;

use super::supervise::age;
use super::view::ContainerRecord;
use super::{Blocked, RetryBackoff, Waiting, Worker, plan};
use crate::images::Wanted;
use crate::job::{Job, blocking};
use crate::logs;
use crate::prober::action::{self, HookError};
use crate::spec::container::{self, HASH, Setting, hash};
use crate::spec::large_environment::{self, Permit};
use crate::spec::resources::inherited_limits;
use crate::spec::{SpecError, describe};
use crate::state::{PodContainer, Role};

/// The first restart is at once, the second after this long; then the delay doubles.
const FIRST_BACKOFF: Duration = Duration::from_secs(10);
/// A container that has run for this long is restarted at once again.
const BACKOFF_RESET: Duration = Duration::from_secs(600);
/// A configuration that cannot be made is tried again when a source changes, and this often.
const CONFIG_RETRY: Duration = Duration::from_secs(10);

const HOOK_RETRY: Duration = Duration::from_secs(2);

/// How the starts of one container have gone.
#[derive(Default)]
pub(super) struct Starts {
    /// Why it does not run.
    pub(super) waiting: Option<Waiting>,
    /// The time from its next end to its next start.
    backoff: Duration,
    pace: RetryBackoff,
}

impl Starts {
    /// The back-off that follows a run which lasted so long.
    fn backoff_after(&self, lasted: Duration) -> Duration {
        if lasted >= BACKOFF_RESET { Duration::ZERO } else { self.backoff }
    }

    fn restarted(&mut self, after: Duration, max: Duration) {
        self.backoff = (after * 2).clamp(FIRST_BACKOFF.min(max), max);
    }
}

/// What the containers that start in one sync share. Each part is as large as the pod, and is made when first needed.
#[derive(Default)]
struct Batch {
    /// How many containers the pod has.
    containers: usize,
    /// With the runtime handler.
    sandbox: Option<(pb::PodSandboxConfig, String)>,
    /// The pod with its addresses in its status.
    addressed: Option<Pod>,
    /// An earlier container is at its first attempt to pull an image. Pods rely on the order of first starts: a
    /// proxy's postStart hook holds the application back.
    awaits_pull: bool,
}

impl Worker {
    /// Says whether it has created any.
    pub(super) async fn start_containers(&mut self, pod: &Pod, members: &[PodContainer<'_>]) -> bool {
        let due = plan::to_start(pod, members, &self.view);
        let is_mounted = |image: &str| {
            skiff_kube::pod::spec(pod).volumes.iter().flatten().any(|volume| {
                volume.image.as_ref().and_then(|source| source.reference.as_deref()) == Some(image)
            })
        };
        self.pulls.retain(|name, image| {
            due.iter().any(|member| member.name() == name && (member.image() == image || is_mounted(image)))
        });
        if due.is_empty() || !self.is_network_admitted(pod) {
            return false;
        }
        let known = self.view.instances.len();
        let mut batch = Batch { containers: members.len(), ..Batch::default() };
        for member in due {
            // `kubectl debug` must get into a pod whose hook hangs.
            if self.post_start.is_some() && member.role != Role::Ephemeral {
                continue;
            }
            let blocked = self.start(pod, member, &mut batch).await.err();
            let starts = self.starts.entry(member.name().to_owned()).or_default();
            let Some(Blocked { waiting, retry }) = blocked else {
                (starts.waiting, starts.pace) = (None, RetryBackoff::default());
                continue;
            };
            starts.waiting = waiting.or(starts.waiting.take());
            batch.awaits_pull |= starts.waiting.is_none() && self.pulls.is_pulling(member.name());
            if let Some(delay) = retry {
                self.wake_in(delay);
            }
        }
        self.view.instances.len() > known
    }

    /// The back-off that this start ends, or how long it still lasts.
    fn check_backoff(&mut self, pod: &Pod, member: &PodContainer<'_>) -> Result<Option<Duration>, Blocked> {
        let starts = self.starts.entry(member.name().to_owned()).or_default();
        if let Some(left) = starts.pace.remaining() {
            return Err(Blocked::default().retry_in(left));
        }
        let Some(run) = self.view.latest(member.name()) else { return Ok(None) };
        let resized = super::resize::Change::of(run, pod, member).is_some();
        if resized || run.status.annotations.get(HASH).is_some_and(|ran| *ran != hash(member)) {
            starts.backoff = Duration::ZERO;
            return Ok(None);
        }
        let pb::ContainerStatus { started_at, finished_at, .. } = run.status;
        let lasted =
            if started_at > 0 { age(started_at).saturating_sub(age(finished_at)) } else { Duration::ZERO };
        let backoff = starts.backoff_after(lasted);
        // An end in the future means that the clock was set back, perhaps by years.
        if age(finished_at).is_zero() {
            return Ok(Some(backoff));
        }
        let Some(left) = backoff.checked_sub(age(finished_at)).filter(|left| !left.is_zero()) else {
            return Ok(Some(backoff));
        };
        let (name, described) = (member.name(), describe(pod));
        let message = format!("Back-off restarting failed container {name} in pod {described}");
        self.context.recorder.warning(&member.reference(pod), "BackOff", message);
        let delay = match (backoff.as_secs() / 60, backoff.as_secs() % 60) {
            (0, seconds) => format!("{seconds}s"),
            (minutes, seconds) => format!("{minutes}m{seconds}s"),
        };
        let message = format!("back-off {delay} restarting failed container={name} pod={described}");
        Err(Blocked::waiting("CrashLoopBackOff", message).retry_in(left))
    }

    async fn start(
        &mut self,
        pod: &Pod,
        member: &PodContainer<'_>,
        batch: &mut Batch,
    ) -> Result<(), Blocked> {
        let backoff = self.check_backoff(pod, member)?;
        let (mut request, mut devices, permit) = self.request(pod, member, batch).await?;
        let cdi_devices = self.add_devices(member.name(), &mut request, &mut devices)?;
        let (context, reference, name) = (self.context.clone(), member.reference(pod), member.name());
        let config = request.config.as_ref();
        let (metadata, log_file) =
            (config.and_then(|c| c.metadata.clone()), config.map(|c| c.log_path.clone()).unwrap_or_default());
        context.metrics.started_containers.with_label_values(&[container_type(member)]).inc();
        let id = match context.cri.create_container_with_cdi_devices(request, devices, cdi_devices).await {
            Ok(id) => id,
            Err(error) => return Err(self.runtime_refused(pod, member, "CreateContainerError", &error)),
        };
        drop(permit);
        context.recorder.normal(&reference, "Created", "Container created");
        self.pulls.retain(|container, _| container != name);

        let hook = member.spec.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.clone());
        let status = pb::ContainerStatus { id: id.clone(), metadata, ..Default::default() };
        let resources = Some(member.spec.resources.clone().unwrap_or_default());
        self.view.instances.push(ContainerRecord {
            status,
            resources,
            inherited: Some(inherited_limits(pod, member)),
            starting: hook.is_some(),
            ..ContainerRecord::default()
        });
        if let Some(backoff) = backoff {
            self.starts
                .entry(name.to_owned())
                .or_default()
                .restarted(backoff, context.config.max_container_restart_period);
        }
        if let Err(error) = context.cri.start_container(&id).await {
            // Whether it runs after all, the runtime says at the next sync. No hook is waited for then.
            self.view.by_id(&id).into_iter().for_each(|run| run.starting = false);
            return Err(self.runtime_refused(pod, member, "RunContainerError", &error));
        }
        context.recorder.normal(&reference, "Started", "Container started");

        let (log, link) =
            (logs::pod_dir(&context.config, pod).join(log_file), logs::link(&context.config, pod, name, &id));
        if let Err(error) = tokio::fs::symlink(log, &link).await {
            tracing::warn!(link = %link.display(), %error, "cannot link a container's log for collectors");
        }
        if let Some(hook) = hook {
            let target = self.target(pod, member, &id);
            let job = Job::spawn(&self.handle.notify, async move {
                loop {
                    match action::hook(&context, &target, &hook).await {
                        // Hooks run at least once: a restart of the runtime is no failure of the container.
                        Err(HookError::Runtime(error)) if error.is_unavailable() => sleep(HOOK_RETRY).await,
                        result => return result,
                    }
                }
            });
            self.post_start = Some((id, job));
        }
        Ok(())
    }

    fn runtime_refused(
        &mut self,
        pod: &Pod,
        member: &PodContainer<'_>,
        reason: &'static str,
        error: &skiff_cri::Error,
    ) -> Blocked {
        let delay = self.starts.entry(member.name().to_owned()).or_default().pace.failed();
        match error.is_disconnected() {
            true => Blocked::default(),
            false => self.refused(pod, member, reason, error.message()),
        }
        .retry_in(delay)
    }

    fn refused(&self, pod: &Pod, member: &PodContainer<'_>, reason: &'static str, message: &str) -> Blocked {
        self.context
            .metrics
            .started_containers_errors
            .with_label_values(&[container_type(member), reason])
            .inc();
        self.context.recorder.warning(&member.reference(pod), "Failed", format!("Error: {message}"));
        Blocked::waiting(reason, message)
    }

    fn misconfigured(&self, pod: &Pod, member: &PodContainer<'_>, error: &SpecError) -> Blocked {
        self.refused(pod, member, "CreateContainerConfigError", &error.to_string()).retry_in(CONFIG_RETRY)
    }

    /// Gets the images and prepares the files of a container.
    async fn request(
        &mut self,
        pod: &Pod,
        member: &PodContainer<'_>,
        batch: &mut Batch,
    ) -> Result<(pb::CreateContainerRequest, Vec<pb::Device>, Permit), Blocked> {
        let newest = self.view.sandboxes.first().ok_or_else(Blocked::default)?;
        let (pod_sandbox_id, attempt) = (newest.id.clone(), newest.attempt);
        let made = match batch.sandbox.take() {
            Some(made) => Ok(made),
            None => self.sandbox_config(pod, attempt).await,
        };
        let (sandbox, handler) =
            &*batch.sandbox.insert(made.map_err(|error| self.misconfigured(pod, member, &error))?);
        let (name, reference) = (member.name(), &member.reference(pod));
        let (image, policy) = (member.image(), member.spec.image_pull_policy.as_deref());
        let wanted = Wanted {
            pod,
            container: name,
            image,
            policy,
            reference,
            sandbox,
            handler,
            sources: &self.sources,
        };
        if batch.awaits_pull && member.role != Role::Ephemeral && self.view.current(name).is_none() {
            self.pulls.prefetch(&wanted).await;
            return Err(Blocked::default());
        }
        let mut volume_images = HashMap::new();
        for mount in member.spec.volume_mounts.iter().flatten() {
            if let Some(Volume::Image { reference, pull_policy }) = self.volumes.volume(&mount.name) {
                // An older runtime would mount an empty directory.
                if !self.context.runtime.borrow().has_image_volumes() {
                    return Err(self.misconfigured(pod, member, &SpecError::Runtime("image volumes")));
                }
                let image = self
                    .pulls
                    .ensure(&Wanted { image: reference, policy: pull_policy.as_deref(), ..wanted })
                    .await?;
                volume_images.insert(mount.name.clone(), image.id);
            }
        }
        let image = self.pulls.ensure(&wanted).await?;

        let addressed = batch.addressed.get_or_insert_with(|| Pod {
            metadata: pod.metadata.clone(),
            spec: pod.spec.clone(),
            status: Some(self.addresses(pod)),
        });
        let attempt = self.view.latest(name).map_or(0, |run| run.attempt().saturating_add(1));
        let target = member.target.as_deref().filter(|target| !target.is_empty());
        let target =
            match target.map(|target| (target, self.view.latest(target).filter(|run| run.is_running()))) {
                Some((target, None)) => {
                    return Err(self.misconfigured(pod, member, &SpecError::Target(target.to_owned())));
                }
                found => found.and_then(|(_, run)| run).map(ContainerRecord::id),
            };
        let setting = Setting {
            context: &self.context,
            pod: addressed,
            member,
            sandbox,
            handler,
            sources: &self.sources,
            volumes: &self.volumes,
            volume_manager: &self.volume_manager,
            image: &image,
            volume_images: &volume_images,
            attempt,
            target,
        };
        let config = async {
            let (config, permit) = large_environment::config(&setting, batch.containers).await?;
            let dir = Path::new(&sandbox.log_directory).join(name);
            blocking(move || fs::create_dir_all(&dir).map_err(|error| SpecError::File(dir, error))).await?;
            Ok((config, container::devices(&setting)?, permit))
        };
        let (config, devices, permit) =
            config.await.map_err(|error| self.misconfigured(pod, member, &error))?;
        tracing::debug!(pod = %pod.key(), container = name, attempt, "creating a container");
        let (config, sandbox_config) = (Some(config), Some(sandbox.clone()));
        Ok((pb::CreateContainerRequest { pod_sandbox_id, config, sandbox_config }, devices, permit))
    }
}

/// The label of a container in metrics.
pub(super) fn container_type(member: &PodContainer<'_>) -> &'static str {
    match member.role {
        Role::Init | Role::Sidecar => "init_container",
        Role::Regular => "container",
        Role::Ephemeral => "ephemeral_container",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_start_that_hangs_is_reported_and_a_missing_runtime_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("cri.sock");
        let start = async || skiff_cri::Cri::new(&socket, None).start_container("a").await.unwrap_err();
        assert!(start().await.is_disconnected());
        let _silent = tokio::net::UnixListener::bind(&socket).unwrap();
        let overdue = start().await;
        assert!(overdue.is_unavailable() && !overdue.is_disconnected(), "{overdue}");
    }

    #[test]
    fn the_back_off_doubles_to_five_minutes_and_a_long_run_ends_it() {
        let mut starts = Starts::default();
        let waited = [1, 1, 1, 1, 1, 1, 1, 599, 600, 1].map(|lasted| {
            let backoff = starts.backoff_after(Duration::from_secs(lasted));
            starts.restarted(backoff, Duration::from_secs(300));
            backoff.as_secs()
        });
        assert_eq!(waited, [0, 10, 20, 40, 80, 160, 300, 300, 0, 10]);
        starts.restarted(Duration::ZERO, Duration::from_secs(3));
        assert_eq!(starts.backoff.as_secs(), 3);
    }
}
