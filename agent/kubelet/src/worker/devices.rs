//! A pod's devices. Calls to plugins and drivers are jobs, so that one that hangs holds up nothing else.
//!
//! Upstream: `PrepareDynamicResources`, `UnprepareDynamicResources` and `GetResources` in `pkg/kubelet/cm`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_cri::pb;
use skiff_devices::{Error, RunOptions};
use skiff_kube::core::{Pod, PodStatus};
use skiff_kube::{Backoff, Object, resourceclaim};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{Blocked, Worker};
use crate::context::Context;
use crate::job::Job;
use crate::state::PodHandle;

const MIN_RETRY: Duration = Duration::from_millis(250);
const RETRY: Backoff = Backoff::new(MIN_RETRY, Duration::from_secs(30));

#[derive(Default)]
enum Stage {
    #[default]
    New,
    /// The receiver ends with the job, also with a cancelled one.
    Preparing(Job<()>, oneshot::Receiver<()>),
    Prepared,
    Releasing(Job<()>),
    Released,
}

#[derive(Default)]
pub(super) struct PodDevices {
    stage: Stage,
    /// By the name of the container.
    pre_starts: HashMap<String, Job<()>>,
}

/// Repeats a step until it succeeds, with an event for each failure.
async fn retry<F: Future<Output = Result<(), Error>>>(
    (context, handle): (Arc<Context>, Arc<PodHandle>),
    reason: &'static str,
    step: impl Fn(skiff_devices::Devices, Arc<Pod>) -> F,
) {
    let (mut backoff, mut changes) = (RETRY, context.devices.subscribe());
    loop {
        let pod = handle.pod();
        match step(context.devices.clone(), pod.clone()).await {
            Ok(()) => return,
            Err(error) if pod.spec.is_some() => {
                context.recorder.warning(&pod.reference(), reason, error.to_string())
            }
            Err(error) => {
                tracing::warn!(uid = handle.uid, %error, "cannot release the devices of an orphaned pod")
            }
        }
        sleep(MIN_RETRY).await;
        let _ = timeout(backoff.delay(), changes.changed()).await;
    }
}

impl Worker {
    fn device_job_context(&self) -> (Arc<Context>, Arc<PodHandle>) {
        (self.context.clone(), self.handle.clone())
    }

    /// Returns whether the sandbox and the containers can start.
    pub(super) fn prepare_devices(&mut self, pod: &Pod) -> bool {
        match &self.devices.stage {
            Stage::New if !self.context.devices.are_needed_by(pod) => return true,
            Stage::New => {
                let has_claims = skiff_kube::pod::spec(pod).resource_claims.is_some()
                    || resourceclaim::extended(pod).is_some();
                let reason =
                    if has_claims { "FailedPrepareDynamicResources" } else { "FailedAllocateDevices" };
                let prepare = retry(self.device_job_context(), reason, |devices, pod| async move {
                    devices.prepare(&pod).await
                });
                let (alive, ended) = oneshot::channel();
                let job = Job::spawn(&self.handle.notify, async move {
                    prepare.await;
                    drop(alive);
                });
                self.devices.stage = Stage::Preparing(job, ended);
            }
            Stage::Preparing(job, _) if job.take().is_some() => self.devices.stage = Stage::Prepared,
            _ => {}
        }
        matches!(self.devices.stage, Stage::Prepared)
    }

    /// Adds the variables, mounts, annotations and device files of its devices to a container that is about to be
    /// created, and returns its CDI devices.
    pub(super) fn add_devices(
        &mut self,
        name: &str,
        request: &mut pb::CreateContainerRequest,
        files: &mut Vec<pb::Device>,
    ) -> Result<Vec<String>, Blocked> {
        if self.context.devices.needs_pre_start(&self.handle.uid, name) && !self.pre_start(name) {
            return Err(Blocked::default());
        }
        let options = self.context.devices.run_options(&self.handle.pod(), name);
        Ok(merge(options, request.config.get_or_insert_default(), files))
    }

    /// Returns whether the plugins are ready for this start of a container.
    fn pre_start(&mut self, name: &str) -> bool {
        if !self.devices.pre_starts.contains_key(name) {
            let container = name.to_owned();
            let pre_start = retry(self.device_job_context(), "Failed", move |devices, pod| {
                let container = container.clone();
                async move { devices.pre_start(pod.uid(), &container).await }
            });
            self.devices.pre_starts.insert(name.to_owned(), Job::spawn(&self.handle.notify, pre_start));
        }
        self.devices.pre_starts.get(name).and_then(Job::take).is_some()
            && self.devices.pre_starts.remove(name).is_some()
    }

    /// Returns whether the devices of a stopped pod are free. Until then its phase must not be terminal, or its claims
    /// would be deallocated.
    pub(super) fn release_devices(&mut self) -> bool {
        self.devices.pre_starts.clear();
        let preparing = match std::mem::replace(&mut self.devices.stage, Stage::Released) {
            Stage::Releasing(job) if job.take().is_none() => {
                self.devices.stage = Stage::Releasing(job);
                return false;
            }
            Stage::Preparing(_, ended) => Some(ended),
            _ if self.context.devices.are_held_by(&self.handle.uid) => None,
            _ => return true,
        };
        let release = retry(self.device_job_context(), "FailedKillPod", |devices, pod| async move {
            devices.release(pod.uid()).await
        });
        self.devices.stage = Stage::Releasing(Job::spawn(&self.handle.notify, async move {
            if let Some(ended) = preparing {
                let _ = ended.await;
            }
            release.await;
        }));
        false
    }

    /// Sets each container's `allocatedResourcesStatus`. A stopped pod keeps the last, which may explain its failure.
    pub(super) fn report_device_health(&self, pod: &Pod, status: &mut PodStatus, last: Option<&PodStatus>) {
        let is_released = matches!(self.devices.stage, Stage::Releasing(_) | Stage::Released);
        let lists = [&mut status.init_container_statuses, &mut status.container_statuses];
        for container in lists.into_iter().flatten().flatten() {
            container.allocated_resources_status = if is_released {
                let lists = last
                    .into_iter()
                    .flat_map(|last| [&last.init_container_statuses, &last.container_statuses]);
                let before = lists.flatten().flatten().find(|before| before.name == container.name);
                before.and_then(|before| before.allocated_resources_status.clone())
            } else {
                Some(self.context.devices.health(pod, &container.name)).filter(|all| !all.is_empty())
            };
        }
    }
}

/// What the pod's spec sets wins, and then the first plugin. Returns the CDI devices.
fn merge(all: Vec<RunOptions>, config: &mut pb::ContainerConfig, files: &mut Vec<pb::Device>) -> Vec<String> {
    let mut cdi_devices = Vec::new();
    for options in all {
        for (key, value) in options.envs {
            if config.envs.iter().all(|variable| variable.key != key) {
                config.envs.push(pb::KeyValue { key, value: value.into_bytes() });
            }
        }
        for mount in options.mounts {
            if config.mounts.iter().all(|other| other.container_path != mount.container_path) {
                let (container_path, host_path, readonly) =
                    (mount.container_path, mount.host_path, mount.read_only);
                config.mounts.push(pb::Mount { container_path, host_path, readonly, ..Default::default() });
            }
        }
        for file in options.devices {
            if files.iter().all(|other| other.container_path != file.container_path) {
                let (container_path, host_path) = (file.container_path, file.host_path);
                files.push(pb::Device { container_path, host_path, permissions: file.permissions });
            }
        }
        for (key, value) in options.annotations {
            config.annotations.entry(key).or_insert(value);
        }
        for device in options.cdi_devices {
            if !cdi_devices.contains(&device.name) {
                cdi_devices.push(device.name);
            }
        }
    }
    cdi_devices
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_spec_wins_over_a_plugin_and_nothing_is_added_twice() {
        let options: RunOptions = serde_json::from_value(json!({
            "envs": {"A": "plugin", "B": "plugin"},
            "mounts": [{"container_path": "/lib", "host_path": "/opt", "read_only": true}],
            "devices": [{"container_path": "/dev/a", "host_path": "/dev/b", "permissions": "rw"}],
            "annotations": {},
            "cdi_devices": [{"name": "example.com/gpu=0"}],
        }))
        .unwrap();
        let envs = vec![pb::KeyValue { key: "A".into(), value: "spec".into() }];
        let (mut config, mut files) = (pb::ContainerConfig { envs, ..Default::default() }, Vec::new());
        assert_eq!(merge(vec![options.clone(), options], &mut config, &mut files), ["example.com/gpu=0"]);
        let values: Vec<_> =
            config.envs.iter().map(|variable| String::from_utf8_lossy(&variable.value)).collect();
        assert_eq!(values, ["spec", "plugin"]);
        assert_eq!((config.mounts.len(), config.mounts[0].readonly, files.len()), (1, true, 1));
    }
}
