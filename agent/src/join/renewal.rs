//! Renews certificates well before expiry, and picks up CA rotation.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skiff_kube::clock::JumpDetector;
use tokio::time::sleep;

use super::Identity;
use crate::backoff::Backoff;

/// The longest check interval: the CAs may be rotated.
const LOOK_AT_LEAST: Duration = Duration::from_secs(5 * 60);
/// The shortest check interval.
const LOOK_AT_MOST: Duration = Duration::from_secs(1);
/// Checks per lifetime of a short-lived certificate. A third of them fall in the renewal window.
const LOOKS: u32 = 30;
/// The initial retry delay.
const RETRY_FIRST: Duration = Duration::from_secs(10);

impl Identity {
    /// Renews certificates and picks up CA rotation while polled.
    pub async fn keep_renewed(self: Arc<Self>) {
        self.run_renewal(false).await;
    }

    /// Like [`Identity::keep_renewed`], and picks up a CA rotation within seconds. A server's own node has the
    /// server's files for that.
    pub async fn keep_renewed_and_watch_cas(self: Arc<Self>) {
        self.run_renewal(true).await;
    }

    async fn run_renewal(self: Arc<Self>, watch_cas: bool) {
        let mut backoff = Backoff::new(RETRY_FIRST, LOOK_AT_LEAST);
        let mut clock = JumpDetector::default();
        loop {
            let failed = self.renew_due().await;
            let (next, shortest) = self.pace();
            let look = (shortest / LOOKS).clamp(LOOK_AT_MOST, LOOK_AT_LEAST);
            let wait = match failed {
                true => backoff.pause(),
                false => {
                    backoff.reset();
                    next.duration_since(SystemTime::now()).unwrap_or_default()
                }
            };
            tokio::select! {
                () = sleep(wait.clamp(LOOK_AT_MOST, look)) => {}
                () = clock.jumped() => backoff.reset(),
                () = self.wait_for_new_cas(), if watch_cas => backoff.reset(),
            }
        }
    }

    /// Renews due certificates; true if any remain.
    async fn renew_due(&self) -> bool {
        let refreshed = self.refresh_authorities().await;
        if let Err(error) = &refreshed {
            tracing::warn!(%error, "failed to get the cluster's CA bundle");
        }
        let mut failed = refreshed.is_err();
        for kind in self.due(SystemTime::now()) {
            match self.renew(kind).await {
                Ok(()) => tracing::info!(certificate = kind.name(), "renewed a certificate"),
                Err(error) => {
                    failed = true;
                    tracing::warn!(certificate = kind.name(), %error, "failed to renew a certificate; retrying");
                }
            }
        }
        failed
    }
}
