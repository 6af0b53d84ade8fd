//! Removes what a pod no longer needs. Upstream: `kuberuntime_gc.go` and `SyncTerminatedPod`.

use std::collections::HashMap;
use std::io;
use std::ops::ControlFlow;

use skiff_kube::Object;
use skiff_kube::core::Pod;
use skiff_volumes::{PodVolumes, TearDownError};

use super::Worker;
use super::view::ContainerRecord;
use crate::job::blocking;
use crate::logs;
use crate::spec::container::{log_file, termination_log};
use crate::state::{KillCause, PodState, Stage};
use crate::volumes::Progress;

/// The runs of a container that are kept: the newest, and the one for `lastState` and `logs --previous`.
const KEPT_RUNS: usize = 2;

#[derive(Debug, thiserror::Error)]
enum CleanupError {
    #[error(transparent)]
    Runtime(#[from] skiff_cri::Error),
    #[error("cannot remove logs: {0}")]
    Logs(#[from] io::Error),
    #[error(transparent)]
    Cgroup(#[from] skiff_cgroups::Error),
    #[error(transparent)]
    Volumes(#[from] TearDownError),
}

impl Worker {
    /// Removes old runs with their logs, containers that never started, and sandboxes without containers.
    pub(super) async fn prune(&mut self, pod: &Pod) {
        if let Err(error) = self.try_prune(pod).await {
            tracing::debug!(pod = %self.handle.key, %error, "cannot remove dead containers; trying again");
            self.wake_in(std::time::Duration::from_secs(10));
        }
    }

    async fn remove_run(&self, pod: &Pod, run: &ContainerRecord) -> Result<(), CleanupError> {
        if run.sandbox.is_some() {
            self.context.cri.remove_container(run.id()).await?;
        }
        // The name is the runtime's or an old status's; only one of the spec is known to be no path.
        if crate::state::members(pod).iter().any(|member| member.name() == run.name()) {
            let config = &self.context.config;
            let log = logs::pod_dir(config, pod).join(log_file(run.name(), run.attempt()));
            let link = logs::link(config, pod, run.name(), &run.id().replace('/', ""));
            let message = termination_log(config, &self.handle.uid, run.name(), run.attempt());
            blocking(move || {
                logs::remove(&log, &link).and(skiff_files::ignore_not_found(std::fs::remove_file(message)))
            })
            .await?;
        }
        Ok(())
    }

    /// Goes on after an error, and returns one of them.
    async fn try_prune(&mut self, pod: &Pod) -> Result<(), CleanupError> {
        let mut result = Ok(());
        let (mut runs, mut at) = (HashMap::<String, usize>::new(), 0);
        while let Some(run) = self.view.instances.get(at) {
            let kept = runs.entry(run.name().to_owned()).or_default();
            if run.is_running() || (run.has_exited() && *kept < KEPT_RUNS) {
                (*kept, at) = (*kept + 1, at + 1);
                continue;
            }
            match self.remove_run(pod, run).await {
                Ok(()) => drop(self.view.instances.remove(at)),
                failed => (result, at) = (failed, at + 1),
            }
        }
        if !self.view.instances.iter().any(|run| run.is_running() && run.stop.is_some()) {
            result = result.and(self.stop_sandboxes(1).await.map_err(Into::into));
        }
        for sandbox in self.view.sandboxes.iter().skip(1) {
            if !self.view.instances.iter().any(|run| run.sandbox.as_ref() == Some(&sandbox.id)) {
                result = result.and(self.context.cri.remove_sandbox(&sandbox.id).await.map_err(Into::into));
            }
        }
        result
    }

    /// Releases the cgroup and volumes of a pod that has stopped. Its containers and logs stay until it is
    /// removed, unless it was evicted. It breaks when nothing is left of a removed pod.
    pub(super) async fn release(&mut self, state: &PodState) -> ControlFlow<()> {
        if state.stage == Stage::Released && self.is_torn_down && !state.removed && !state.reclaim {
            return ControlFlow::Continue(());
        }
        let progress = self.volume_manager.tear_down();
        if let Progress::Pending(left) = progress {
            self.wake_in(left);
            return ControlFlow::Continue(());
        }
        let evicted = state
            .kill
            .as_ref()
            .is_some_and(|kill| matches!(kill.cause, KillCause::NodePressure | KillCause::StorageLimit));
        let everything = state.removed || state.reclaim || evicted || self.view.sandboxes.is_empty();
        if let Err(error) = self.try_release(everything, progress).await {
            self.failed("clean up after the pod", &error);
            return ControlFlow::Continue(());
        }
        let mut shared = self.handle.state();
        (shared.stage, shared.reclaim) = (Stage::Released, shared.reclaim && !state.reclaim);
        self.context.pods.outdated.add(self.handle.key.clone());
        if state.removed && self.is_torn_down { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// The directory or the sandbox goes last: orphans are found by them.
    async fn try_release(&mut self, everything: bool, volumes: Progress) -> Result<(), CleanupError> {
        let (context, uid) = (self.context.clone(), self.handle.uid.clone());
        let released = self.handle.state().stage == Stage::Released;
        blocking(move || {
            if everything {
                logs::remove_pod(&context.config, &uid)?;
            }
            if !released {
                context.cgroups.remove_pod(&uid)?;
            }
            Ok::<_, CleanupError>(())
        })
        .await?;
        if !self.is_torn_down && volumes == Progress::Done {
            match skiff_volumes::tear_down(&self.context.config.pod_dir(&self.handle.uid)).await {
                // The directory stays as an orphan's, which is looked at again until the files are gone.
                Err(kept @ TearDownError::NotEmpty(_)) => {
                    tracing::warn!(pod = %self.handle.key, uid = self.handle.uid, "{kept}");
                    let pod = self.handle.pod();
                    if pod.spec.is_some() {
                        self.context.recorder.warning(&pod.reference(), "FailedUnmount", kept.to_string());
                    }
                }
                removed => removed?,
            }
            self.context.user_namespaces.release(&self.handle.uid);
            // The worker of a finished pod stays, and its volumes would count in the metrics.
            self.volumes = PodVolumes::new(self.context.config.pod_dir(&self.handle.uid));
            self.is_torn_down = true;
        }
        let mut result = Ok(());
        for sandbox in self.view.sandboxes.iter().filter(|_| everything) {
            result = result.and(self.context.cri.remove_sandbox(&sandbox.id).await);
        }
        Ok(result?)
    }
}
