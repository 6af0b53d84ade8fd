//! Holds this server's master lease for as long as the server is ready.
//!
//! Upstream: `UpdateLease` and `RemoveLease` in `pkg/controlplane/reconcilers`.

use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::error::Result;
use crate::server::ApiServer;
use crate::storage::MasterLease;

/// How often the lease is renewed while peers monitor it.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The same for the only server: a third of the TTL.
const LONE_RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// It bounds the renewals in flight.
const RENEW_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server that reaches the datastore may be unready. After an outage, readiness returns a little later
/// than the datastore does.
const UNREADY_GRACE: Duration = Duration::from_secs(4);
/// How long a server that withdraws waits for the datastore.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

impl ApiServer {
    /// Takes this server out of the `kubernetes` Service while `ready` is false, unless it is the last one there.
    pub fn set_endpoint_readiness(&self, ready: watch::Receiver<bool>) {
        *self.endpoint_ready.lock() = ready;
    }

    /// Whether no other server holds a master lease.
    pub fn is_only_server(&self) -> bool {
        *self.is_only_server.lock()
    }

    pub(super) fn is_endpoint_ready(&self) -> bool {
        *self.endpoint_ready.lock().borrow()
    }

    /// Gives up this server's master lease, so that the other servers remove it from the `kubernetes` Service now
    /// and not when the lease expires. Call it at shutdown, once [`ApiServer::run`] has been dropped.
    pub async fn withdraw(&self) {
        let Some(lease) = self.master_lease.lock().take() else { return };
        if !matches!(
            timeout(WITHDRAW_TIMEOUT, self.engine.storage.revoke_master_lease(lease)).await,
            Ok(Ok(()))
        ) {
            tracing::info!("this server stays an endpoint of the kubernetes Service until its lease expires");
        }
    }

    pub(super) fn held_lease(&self) -> Option<i64> {
        *self.master_lease.lock()
    }

    pub(super) async fn acquire_lease(&self, server: SocketAddr) -> Result<()> {
        if self.held_lease().is_none() {
            let id = self.engine.storage.grant_master_lease(server).await?;
            *self.master_lease.lock() = Some(id);
        }
        Ok(())
    }

    /// Runs until dropped. `peers` has the leases of the other servers.
    pub(super) async fn hold_lease(&self, server: SocketAddr, mut peers: watch::Receiver<Vec<MasterLease>>) {
        let mut failures = FailureLog::of("acquire a master lease");
        loop {
            if self.is_endpoint_ready() {
                failures.note(self.acquire_lease(server).await);
            }
            if let Some(id) = self.held_lease() {
                self.renew_while_ready(id, &mut peers).await;
            }
            sleep(RENEW_INTERVAL).await;
        }
    }

    /// Ends when the lease is gone. A renewal does not wait for the one before it, which may be stuck at a Raft leader
    /// that has been replaced.
    async fn renew_while_ready(&self, id: i64, peers: &mut watch::Receiver<Vec<MasterLease>>) {
        let mut failures = FailureLog::of("renew this server's master lease");
        let (mut renewals, mut next) = (FuturesUnordered::new(), Instant::now());
        let mut unready_since: Option<Instant> = None;
        while self.held_lease() == Some(id) {
            let is_alone = peers.borrow().is_empty();
            tokio::select! {
                () = sleep_until(next) => {
                    renewals.push(timeout(RENEW_TIMEOUT, self.engine.storage.renew_master_lease(id)));
                    next = Instant::now() + if is_alone { LONE_RENEW_INTERVAL } else { RENEW_INTERVAL };
                }
                Ok(()) = peers.changed() => next = Instant::now(),
                Some(renewed) = renewals.next() => match renewed {
                    Ok(Ok(true)) => {
                        failures.note(Ok(()));
                        if is_alone || self.is_endpoint_ready() {
                            unready_since = None;
                        } else if unready_since.get_or_insert_with(Instant::now).elapsed() >= UNREADY_GRACE {
                            tracing::warn!("this server is not ready; leaving the kubernetes Service");
                            self.withdraw().await;
                        }
                    }
                    Ok(Ok(false)) => *self.master_lease.lock() = None,
                    Ok(Err(error)) => failures.note(Err(error)),
                    Err(_) => tracing::debug!("a renewal of this server's master lease timed out"),
                },
            }
        }
    }
}

/// Logs the first of consecutive failures.
pub(super) struct FailureLog {
    step: &'static str,
    is_failing: bool,
}

impl FailureLog {
    pub(super) fn of(step: &'static str) -> FailureLog {
        FailureLog { step, is_failing: false }
    }

    pub(super) fn note(&mut self, outcome: Result<()>) {
        if let (Err(error), false) = (&outcome, self.is_failing) {
            tracing::warn!(%error, "failed to {}; retrying", self.step);
        }
        self.is_failing = outcome.is_err();
    }
}
