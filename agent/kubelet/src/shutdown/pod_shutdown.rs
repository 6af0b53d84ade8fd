//! Stops the pods of a node that has left its cluster, which will run them elsewhere, or whose host is going down.
//! The kubelet has ended by then, so no preStop hook runs.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use skiff_cri::Cri;

use super::interrupted;
use crate::job::blocking;
use crate::pacer::Pacer;
use crate::spec::DEFAULT_GRACE;
use crate::spec::container::GRACE_PERIOD;
use crate::{Config, names};

/// The longest time between the stop signal and SIGKILL. The pods of a deleted Node are deleted after 40 s.
const GRACE_SECONDS: i64 = 15;
/// The same when the host goes down. systemd gives Skiff 90 s to stop.
const HOST_GRACE_SECONDS: i64 = 45;
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops the pods that a kubelet has left running.
pub struct PodShutdown {
    config: Config,
    cri: Cri,
}

impl PodShutdown {
    /// The longest that [`PodShutdown::run`] takes.
    pub const TIMEOUT: Duration = Duration::from_secs(30);

    /// The longest that [`PodShutdown::run_for_host`] takes.
    pub const HOST_TIMEOUT: Duration = Duration::from_secs(60);

    /// Whether systemd is shutting the host down.
    pub async fn host_is_stopping() -> bool {
        let is_stopping = blocking(|| {
            let mut systemctl = Command::new("systemctl");
            systemctl.arg("is-system-running").env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
            Path::new("/run/systemd/system").exists()
                && systemctl.output().is_ok_and(|output| output.stdout.trim_ascii() == b"stopping")
        });
        tokio::time::timeout(SYSTEMCTL_TIMEOUT, is_stopping).await.unwrap_or(false)
    }

    /// For the kubelet with this configuration and runtime.
    pub fn new(config: Config, cri: Cri) -> PodShutdown {
        PodShutdown { config, cri }
    }

    /// Stops the containers and sandboxes, and logs the outcome. Volumes stay.
    pub fn run(self) -> BoxFuture<'static, ()> {
        self.run_within(GRACE_SECONDS, Self::TIMEOUT)
    }

    /// The same before the host goes down. Shims ignore SIGTERM, so systemd would wait 90 s for any that is left.
    pub fn run_for_host(self) -> BoxFuture<'static, ()> {
        self.run_within(HOST_GRACE_SECONDS, Self::HOST_TIMEOUT)
    }

    fn run_within(self, max_grace: i64, limit: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            match tokio::time::timeout(limit, self.stop_all(max_grace)).await {
                Ok(Ok(())) => tracing::info!("stopped this node's pods"),
                Ok(Err(error)) => tracing::error!(%error, "failed to stop this node's pods; reboot the host"),
                Err(_) => tracing::error!("timed out stopping this node's pods; reboot the host"),
            }
        })
    }

    async fn stop_all(&self, max_grace: i64) -> skiff_cri::Result<()> {
        interrupted::record(&self.config.root_dir, &self.cri).await;
        let mut stops = Vec::new();
        for sandbox in self.cri.sandboxes(None).await? {
            let uid = sandbox.metadata.unwrap_or_default().uid;
            // An external runtime may have other clients.
            if names::is_uid(&uid) && self.config.pod_dir(&uid).exists() {
                stops.push(self.stop(uid, sandbox.id, max_grace));
            }
        }
        join_all(stops).await.into_iter().collect()
    }

    async fn stop(&self, uid: String, sandbox: String, max_grace: i64) -> skiff_cri::Result<()> {
        // What a failure here leaves running is killed with the sandbox.
        let mut containers = self.cri.containers(Some(&uid)).await.unwrap_or_default();
        containers.retain(|container| container.pod_sandbox_id == sandbox);
        let pacer = Pacer::default();
        let stops: Vec<_> = containers
            .iter()
            .map(|container| pacer.run(self.stop_container(&container.id, max_grace)))
            .collect();
        join_all(stops).await;
        self.cri.stop_sandbox(&sandbox).await
    }

    async fn stop_container(&self, id: &str, max_grace: i64) -> skiff_cri::Result<()> {
        let annotations = self.cri.container_status(id).await.unwrap_or_default().annotations;
        let grace = annotations.get(GRACE_PERIOD).and_then(|seconds| seconds.parse().ok());
        self.cri.stop_container(id, grace.unwrap_or(DEFAULT_GRACE).clamp(1, max_grace)).await
    }
}
