//! What a pod needs before its containers: a directory, a cgroup, volumes and a sandbox.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use skiff_cri::pb;
use skiff_kube::Object;
use skiff_kube::core::Pod;
use tokio::time::Instant;

use super::{RetryBackoff, Worker};
use crate::job::blocking;
use crate::spec::{SpecError, is_host_network, sandbox};
use crate::state::{PodContainer, is_static, remember_static};
use crate::volumes::History;

impl Worker {
    /// Also keeps the volumes of a running pod current. Says whether containers can start.
    pub(super) async fn prepare(&mut self, pod: &Pod, members: &[PodContainer<'_>]) -> bool {
        let context = self.context.clone();
        let warn = |reason, message: String| context.recorder.warning(&pod.reference(), reason, message);
        if !self.has_dir {
            let dir = context.config.pod_dir(pod.uid());
            let manifest = is_static(pod).then(|| pod.encode());
            let made = blocking(move || {
                DirBuilder::new().recursive(true).mode(0o750).create(&dir)?;
                manifest.map_or(Ok(()), |manifest| remember_static(&dir, &manifest))
            });
            if let Err(error) = made.await {
                warn("Failed", format!("error making pod data directories: {error}"));
                return self.try_later();
            }
            self.has_dir = true;
        }
        if let Err(error) = self.ensure_cgroup(pod, members).await {
            warn("FailedCreatePodContainer", format!("unable to ensure pod container exists: {error}"));
            return self.try_later();
        }
        // What a restart needs is fetched now: the API server may be away by then.
        self.sources.watch_environment(members);
        if self.handler.is_none() {
            self.handler = sandbox::handler(&context, pod).await.ok();
        }
        self.sync_volumes(pod).await
    }

    /// Says whether all volumes can be mounted.
    pub(super) async fn sync_volumes(&mut self, pod: &Pod) -> bool {
        let history = match (self.view.is_running(), self.view.sandboxes.is_empty()) {
            (true, _) => History::Running,
            (false, false) => History::Started,
            (false, true) => History::New,
        };
        let history = self.ending.is_none().then_some(history);
        let has_persistent = self.volume_manager.sync(pod, history, &mut self.volumes);
        let set_up = self.volumes.set_up(pod, &self.context.machine.allocatable, &self.sources).await;
        if let Some(at) = set_up.refresh_at {
            self.wake_in(at.saturating_duration_since(Instant::now()));
        }
        for failure in &set_up.failures {
            self.context.recorder.warning(&pod.reference(), "FailedMount", failure.to_string());
        }
        // One that is out of date is better than none.
        has_persistent && set_up.failures.iter().all(|failure| self.volumes.volume(&failure.volume).is_some())
    }

    fn try_later(&mut self) -> bool {
        let delay = self.sandbox_pace.remaining().unwrap_or_else(|| self.sandbox_pace.failed());
        self.wake_in(delay);
        false
    }

    /// The configuration of the sandbox with an attempt, and its runtime handler.
    pub(super) async fn sandbox_config(
        &mut self,
        pod: &Pod,
        attempt: u32,
    ) -> Result<(pb::PodSandboxConfig, String), SpecError> {
        let handler = match self.handler.clone() {
            Some(handler) => handler,
            None => self.handler.insert(sandbox::handler(&self.context, pod).await?).clone(),
        };
        Ok((sandbox::config(&self.context, pod, attempt, &handler).await?, handler))
    }

    /// Replaces the sandbox in which nothing runs any more, or makes the first; says whether it did.
    pub(super) async fn create_sandbox(&mut self, pod: &Pod) -> bool {
        let (context, reference) = (self.context.clone(), pod.reference());
        // The monitor wakes all workers when this changes.
        if let Some(problem) =
            context.runtime.borrow().network_problem.as_ref().filter(|_| !is_host_network(pod))
        {
            context.recorder.warning(
                &reference,
                "NetworkNotReady",
                format!("network is not ready: {problem}"),
            );
            return false;
        }
        if self.sandbox_pace.remaining().is_some() {
            return self.try_later();
        }
        if self.view.sandboxes.first().is_some_and(|sandbox| !sandbox.stopped) {
            context.recorder.normal(
                &reference,
                "SandboxChanged",
                "Pod sandbox changed, it will be killed and re-created.",
            );
        }
        if let Err(error) = self.stop_sandboxes(0).await {
            context.recorder.warning(&reference, "FailedKillPod", format!("error killing pod: {error}"));
            return self.try_later();
        }
        let attempt = self.view.sandboxes.first().map_or(0, |sandbox| sandbox.attempt.saturating_add(1));
        context.metrics.started_pods.inc();
        self.has_new_user_namespace = skiff_kube::pod::spec(pod).host_users == Some(false);
        if self.has_new_user_namespace {
            context.metrics.started_user_namespaces.inc();
        }
        let created = async {
            let (config, handler) = self.sandbox_config(pod, attempt).await?;
            let logs = config.log_directory.clone();
            tokio::fs::create_dir_all(&logs).await.map_err(|error| SpecError::File(logs.into(), error))?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(
                context.cri.run_sandbox(config, &handler).await?,
            )
        };
        match created.await {
            // One that dies at once, or gets no address, is not replaced at once.
            Ok(_) if attempt > 0 => drop(self.sandbox_pace.failed()),
            Ok(_) => self.sandbox_pace = RetryBackoff::default(),
            Err(error) => {
                context.metrics.started_pods_errors.inc();
                self.count_user_namespace(true);
                context.recorder.warning(
                    &reference,
                    "FailedCreatePodSandBox",
                    format!("Failed to create pod sandbox: {error}"),
                );
                return self.try_later();
            }
        }
        true
    }

    /// Records how a new sandbox has fared. A user namespace that does not work often shows only with the first
    /// container.
    pub(super) fn count_user_namespace(&mut self, has_failed: bool) {
        if std::mem::take(&mut self.has_new_user_namespace) && has_failed {
            self.context.metrics.started_user_namespaces_errors.inc();
        }
    }

    /// Stops all sandboxes but the newest `keep`, which releases their addresses.
    pub(super) async fn stop_sandboxes(&mut self, keep: usize) -> skiff_cri::Result<()> {
        let mut result = Ok(());
        for sandbox in self.view.sandboxes.iter_mut().skip(keep).filter(|sandbox| !sandbox.stopped) {
            let stopped = self.context.cri.stop_sandbox(&sandbox.id).await;
            sandbox.stopped = stopped.is_ok();
            result = result.and(stopped);
        }
        result?;
        if keep == 0 {
            self.release_addresses();
        }
        Ok(())
    }
}
