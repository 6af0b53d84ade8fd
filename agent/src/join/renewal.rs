//! Renews certificates long before their end, and follows the cluster's authorities.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::sleep;

use super::Identity;
use crate::backoff::Backoff;

/// The clock may be set, and authorities replaced: it is looked at this often at least.
const LOOK_AT_LEAST: Duration = Duration::from_secs(5 * 60);
/// Never more often than this.
const LOOK_AT_MOST: Duration = Duration::from_secs(1);
/// Looks and attempts in the life of a certificate, if it is that short. A third of them come
/// when it is to be renewed.
const LOOKS: u32 = 30;
/// The first pause after a failure.
const RETRY_FIRST: Duration = Duration::from_secs(10);

impl Identity {
    /// Renews certificates, and follows a change of authorities, as long as it is polled.
    pub async fn keep_renewed(self: Arc<Self>) {
        let mut backoff = Backoff::new(RETRY_FIRST, LOOK_AT_LEAST);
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
            sleep(wait.clamp(LOOK_AT_MOST, look)).await;
        }
    }

    /// Renews what is to be renewed; true if something is left.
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
