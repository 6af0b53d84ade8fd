//! Probes the datastore. A ready server only reads; one that was not ready, or whose database reports errors, must also
//! commit.

use std::pin::pin;
use std::time::Duration;

use skiff_store::StoreExt;
use skiff_store::pb::etcdserverpb::DeleteRangeRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::records::Records;

/// A key that never exists.
const PROBE_KEY: &str = "/skiff/ready";
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Waiting is counted in these steps, so that a pause of this process is not held against the datastore.
const TICK: Duration = Duration::from_millis(250);
/// How long probes may fail before the server is not ready: twice the slowest recent read, within these bounds.
const MIN_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a slow read extends the timeout.
const SLOW_PERIOD: Duration = Duration::from_secs(300);
/// How long reads may fail before the datastore counts as lost.
const LOST_TIMEOUT: Duration = Duration::from_secs(8);

/// What the monitor needs of a datastore.
pub(super) trait Datastore {
    /// Whether a linearizable read succeeds.
    async fn reads(&self) -> bool;
    /// Whether a write that changes nothing commits.
    async fn commits(&self) -> bool;
    fn storage_fault(&self) -> Option<String>;
    fn reports_errors(&self) -> bool;
    fn raft_term(&self) -> u64;
}

impl Datastore for Records {
    async fn reads(&self) -> bool {
        self.get(PROBE_KEY).await.is_ok()
    }

    async fn commits(&self) -> bool {
        let request = DeleteRangeRequest { key: PROBE_KEY.into(), ..Default::default() };
        // A database may commit this, which adds no row, and refuse every other write.
        self.store().delete_range(request).await.is_ok() && self.store().write_fault().is_none()
    }

    fn storage_fault(&self) -> Option<String> {
        self.store().storage_fault()
    }

    fn reports_errors(&self) -> bool {
        !self.store().status().errors.is_empty()
    }

    fn raft_term(&self) -> u64 {
        self.store().vitals().raft_term
    }
}

/// The monitor's results.
pub(in crate::supervisor) struct Readiness {
    pub(super) serving: watch::Sender<bool>,
    pub(super) lost: watch::Sender<bool>,
}

impl Default for Readiness {
    /// Ready: a supervisor is built from bootstrap data that was just read.
    fn default() -> Self {
        Readiness { serving: watch::Sender::new(true), lost: watch::Sender::new(false) }
    }
}

impl Readiness {
    /// Probes while polled. Only an external datastore may serve reads and refuse the writes of one server.
    pub(super) async fn monitor(&self, datastore: &impl Datastore, is_external: bool) {
        let (mut timeout, mut extended, mut failing_since) = (MIN_TIMEOUT, Instant::now(), None::<Instant>);
        loop {
            let latency = self.wait_for_read(datastore, timeout).await.unwrap_or_default();
            let needed = (2 * latency).clamp(MIN_TIMEOUT, MAX_TIMEOUT);
            if needed >= timeout || extended.elapsed() >= SLOW_PERIOD {
                (timeout, extended) = (needed, Instant::now());
            }
            set(&self.lost, false);
            let (began, mut fault) = (Instant::now(), datastore.storage_fault());
            let must_commit = !*self.serving.borrow() || is_external && datastore.reports_errors();
            if fault.is_none() && must_commit && !datastore.commits().await {
                fault = Some("writes to the datastore are failing".to_owned());
            }
            if let Some(fault) = fault {
                if failing_since.get_or_insert(began).elapsed() >= timeout {
                    self.set_not_ready(&fault);
                }
            } else {
                failing_since = None;
                if set(&self.serving, true) {
                    tracing::info!("this server can use its datastore again");
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Waits until a read succeeds. Returns how long that took, unless the delay was an outage or an election.
    async fn wait_for_read(&self, datastore: &impl Datastore, timeout: Duration) -> Option<Duration> {
        let term = datastore.raft_term();
        let mut read = pin!(async {
            let mut failed = false;
            while !datastore.reads().await {
                failed = true;
                sleep(TICK).await;
            }
            failed
        });
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(failed) = tokio::time::timeout(TICK, &mut read).await {
                return (!failed && waited < MAX_TIMEOUT && datastore.raft_term() == term).then_some(waited);
            }
            waited += TICK;
            if waited >= timeout {
                self.set_not_ready("the datastore is not responding");
            }
            if waited >= LOST_TIMEOUT && set(&self.lost, true) {
                tracing::warn!("the datastore is still unavailable; terminating all watches");
            }
        }
    }

    fn set_not_ready(&self, reason: &str) {
        if set(&self.serving, false) {
            tracing::warn!(reason, "this server is not ready; nodes will prefer the other servers");
        }
    }
}

/// Returns whether the value changed; only then are receivers woken.
fn set(flag: &watch::Sender<bool>, value: bool) -> bool {
    flag.send_if_modified(|flag| std::mem::replace(flag, value) != value)
}
