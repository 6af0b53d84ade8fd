//! Runs the [election](super::election) on the datastore.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::Deserialize;
use skiff_store::watch::{WatchItem, WatchSpec, Watcher};
use tokio::time::{Instant, sleep, sleep_until};

use super::election::{Lease, Step, VERSION};
use super::{Fault, Shared};
use crate::records::{Record, Records};

/// Followed by the address, so that servers with different addresses do not compete.
const PREFIX: &str = "/skiff/vip/";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The same after an error that an administrator must resolve.
const FAULT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("failed to update its lease ({0}): use a server's own address until the datastore takes writes")]
    Store(#[from] skiff_store::Error),
    #[error("the datastore did not respond, or its leader changed")]
    Abandoned,
    #[error("another device answers at it: free it, or choose another")]
    InUse,
    #[error("its record below {PREFIX} has the unsupported version {0}: upgrade this server")]
    Version(u32),
    #[error("its record below {PREFIX} is corrupt ({0}): delete that key")]
    Corrupt(#[from] serde_json::Error),
}

impl Error {
    fn is_transient(&self) -> bool {
        match self {
            Error::Store(skiff_store::Error::Api(_))
            | Error::InUse
            | Error::Version(_)
            | Error::Corrupt(_) => false,
            Error::Store(_) | Error::Abandoned => true,
        }
    }
}

struct Campaign<'a> {
    shared: &'a Shared,
    records: Records,
    key: String,
    /// Reports a release sooner than the next read would.
    watcher: Option<Watcher>,
}

/// Returns once the server is stopping and has released its lease.
pub(super) async fn run(shared: &Shared, records: Records) {
    let ip = shared.address.ip();
    let mut campaign = Campaign { shared, records, key: format!("{PREFIX}{ip}"), watcher: None };
    let mut fault = Fault::new(ip);
    loop {
        let step = shared.election.lock().step(Instant::now());
        let done = match step {
            Step::Read => campaign.read().await,
            Step::Write(lease, revision) => {
                campaign.write(&lease, revision).await.inspect(|()| fault.clear())
            }
            Step::Wait(_) if shared.stopping.load(Ordering::Relaxed) => return,
            Step::Wait(until) => {
                // Not while it only waits to repeat the write that failed.
                if !shared.election.lock().has_expired() {
                    fault.clear();
                }
                campaign.wait(until).await;
                continue;
            }
        };
        let Err(error) = done else {
            shared.lease_changed.notify_one();
            continue;
        };
        shared.election.lock().invalidate();
        if error.is_transient() {
            tracing::debug!(%error, "retrying a request for the virtual address");
            sleep(RETRY_INTERVAL).await;
        } else {
            fault.report(&error);
            sleep(FAULT_INTERVAL).await;
        }
    }
}

impl Campaign<'_> {
    async fn read(&self) -> Result<(), Error> {
        let sent = Instant::now();
        let record = self.request(self.records.get(&self.key)).await?;
        self.observe(record, sent)
    }

    async fn write(&self, lease: &Lease, revision: i64) -> Result<(), Error> {
        // Only before the cluster's first use of it: a failover must not depend on what else is on the link.
        let is_first_use = revision == 0 && self.shared.held_until().is_none();
        if is_first_use && self.shared.address.is_in_use().await {
            self.read().await?;
            // Another server may just have taken it.
            return if self.shared.election.lock().revision() == 0 { Err(Error::InUse) } else { Ok(()) };
        }
        let (sent, value) = (Instant::now(), serde_json::to_vec(lease)?);
        match self.request(self.records.put_at(&self.key, revision, value.into())).await? {
            None => self.read().await,
            written => self.observe(written, sent),
        }
    }

    /// A request is abandoned when the leader changes: the old one may never respond, and the time of an election
    /// says nothing about the datastore's latency.
    async fn request<T>(&self, request: impl Future<Output = skiff_store::Result<T>>) -> Result<T, Error> {
        let (sent, mut leaders) = (Instant::now(), self.records.store().leader());
        let leader = *leaders.borrow();
        let replaced = async { leaders.wait_for(|current| *current != leader).await.is_ok() };
        let response = tokio::select! {
            biased;
            true = replaced => return Err(Error::Abandoned),
            response = request => response?,
            () = sleep(REQUEST_TIMEOUT) => return Err(Error::Abandoned),
        };
        self.shared.election.lock().measure(sent.elapsed());
        Ok(response)
    }

    fn observe(&self, record: Option<Record>, sent: Instant) -> Result<(), Error> {
        let record =
            record.map(|record| decode(&record.value).map(|lease| (lease, record.revision))).transpose()?;
        self.shared.election.lock().observe(record, sent, Instant::now());
        Ok(())
    }

    async fn wait(&mut self, until: Instant) {
        let (shared, known) = (self.shared, self.shared.election.lock().revision());
        let changed = async {
            let spec = WatchSpec { key: self.key.clone().into(), ..WatchSpec::default() };
            let watcher = self.watcher.get_or_insert_with(|| self.records.store().watch(spec));
            while let Some(WatchItem::Events { events, .. }) = watcher.next().await {
                if events.iter().filter_map(|event| event.kv.as_ref()).any(|kv| kv.mod_revision > known) {
                    return true;
                }
            }
            self.watcher = None;
            false
        };
        tokio::select! {
            true = changed => shared.election.lock().invalidate(),
            () = shared.candidacy_changed.notified() => {}
            () = sleep_until(until) => {}
        }
    }
}

fn decode(value: &[u8]) -> Result<Lease, Error> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    match serde_json::from_slice::<Versioned>(value)?.version {
        VERSION => Ok(serde_json::from_slice(value)?),
        other => Err(Error::Version(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_of_the_known_version_is_read() {
        let stored = r#"{"version":1,"node":"a","process":7,"term":0,"renewed_ms":9,"duration_ms":5000,"state":"renewed"}"#;
        assert_eq!(serde_json::to_string(&decode(stored.as_bytes()).unwrap()).unwrap(), stored);
        assert!(matches!(decode(br#"{"version":2}"#), Err(Error::Version(2))));
        assert!(matches!(decode(br#"{"version":1}"#), Err(Error::Corrupt(_))));
    }
}
