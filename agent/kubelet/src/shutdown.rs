//! Stops the pods of a node that has left its cluster, which will run them elsewhere. Upstream's nearest:
//! `pkg/kubelet/nodeshutdown`. The kubelet has ended by then, so no preStop hook runs.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use skiff_cri::Cri;

use crate::{Config, names};

/// The time between the stop signal and SIGKILL. The pods of a deleted Node are deleted after 40 s.
const GRACE_SECONDS: i64 = 15;

/// Stops the pods that a kubelet has left running.
pub struct PodShutdown {
    config: Config,
    cri: Cri,
}

impl PodShutdown {
    /// The longest that [`PodShutdown::run`] takes.
    pub const TIMEOUT: Duration = Duration::from_secs(30);

    /// For the kubelet with this configuration and runtime.
    pub fn new(config: Config, cri: Cri) -> PodShutdown {
        PodShutdown { config, cri }
    }

    /// Stops the containers and sandboxes, and logs the outcome. Volumes stay.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            match tokio::time::timeout(Self::TIMEOUT, self.stop_all()).await {
                Ok(Ok(())) => tracing::info!("stopped this node's pods"),
                Ok(Err(error)) => tracing::error!(%error, "failed to stop this node's pods; reboot the host"),
                Err(_) => tracing::error!("timed out stopping this node's pods; reboot the host"),
            }
        })
    }

    async fn stop_all(&self) -> skiff_cri::Result<()> {
        let mut stops = Vec::new();
        for sandbox in self.cri.sandboxes(None).await? {
            let uid = sandbox.metadata.unwrap_or_default().uid;
            // An external runtime may have other clients.
            if names::is_uid(&uid) && self.config.pod_dir(&uid).exists() {
                stops.push(self.stop(uid, sandbox.id));
            }
        }
        join_all(stops).await.into_iter().collect()
    }

    async fn stop(&self, uid: String, sandbox: String) -> skiff_cri::Result<()> {
        // What a failure here leaves running is killed with the sandbox.
        let mut containers = self.cri.containers(Some(&uid)).await.unwrap_or_default();
        containers.retain(|container| container.pod_sandbox_id == sandbox);
        let stops: Vec<_> = containers
            .iter()
            .map(|container| self.cri.stop_container(&container.id, GRACE_SECONDS))
            .collect();
        join_all(stops).await;
        self.cri.stop_sandbox(&sandbox).await
    }
}
