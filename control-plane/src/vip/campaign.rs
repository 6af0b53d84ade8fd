//! Runs the [election](super::election) on the datastore.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use skiff_store::pb::etcdserverpb::RangeRequest;
use skiff_store::watch::{WatchItem, WatchSpec, Watcher};
use skiff_store::{ApiError, StoreExt};
use tokio::time::{Instant, sleep, sleep_until};

use super::election::{Lease, State, Step, VERSION};
use super::tickets::{self, Ticket};
use super::{Fault, Shared};
use crate::identity::ClusterIdentity;
use crate::records::{Change, Record, Records};

/// Followed by the address, so that servers with different addresses do not compete.
const PREFIX: &str = "/skiff/vip/";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The same after an error that an administrator must resolve.
const FAULT_INTERVAL: Duration = Duration::from_secs(1);
/// Between two attempts to store a lease that is held by a ticket.
const NO_SPACE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("failed to update its lease ({0}): use a server's own address until the datastore takes writes")]
    Store(#[from] skiff_store::Error),
    #[error("the datastore did not respond, or its leader changed")]
    Abandoned,
    #[error("another device answers at it: free it, or choose another")]
    InUse,
    #[error("the address is held, so the write waits for space in the datastore")]
    Deferred,
    #[error("its record below {PREFIX} has the unsupported version {0}: upgrade this server")]
    Version(u32),
    #[error("its record below {PREFIX} is corrupt ({0}): delete that key")]
    Corrupt(#[from] serde_json::Error),
}

impl Error {
    fn is_no_space(&self) -> bool {
        matches!(self, Error::Store(skiff_store::Error::Api(ApiError::NoSpace)))
    }

    fn is_transient(&self) -> bool {
        match self {
            Error::Store(skiff_store::Error::Api(_))
            | Error::InUse
            | Error::Version(_)
            | Error::Corrupt(_) => false,
            Error::Store(_) | Error::Abandoned | Error::Deferred => true,
        }
    }
}

struct Campaign<'a> {
    shared: &'a Shared,
    records: Records,
    key: String,
    /// Reports a release sooner than the next read would.
    watcher: Option<Watcher>,
    /// Of the stored lease; 0 if there is none.
    revision: i64,
    ticket: Option<Ticket>,
    /// This server's last write by a ticket.
    spent: Option<(Ticket, Lease)>,
    /// When it last tried to store the lease.
    put_at: Instant,
    /// As of when it last took the lease.
    identity: Option<ClusterIdentity>,
}

/// Returns once the server is stopping and has released its lease.
pub(super) async fn run(shared: &Shared, records: Records) {
    let ip = shared.address.ip();
    let mut campaign = Campaign {
        shared,
        records,
        key: format!("{PREFIX}{ip}"),
        watcher: None,
        revision: 0,
        ticket: None,
        spent: None,
        put_at: Instant::now(),
        identity: None,
    };
    let mut fault = Fault::new(ip);
    loop {
        let step = shared.election.lock().step(Instant::now());
        let done = match step {
            Step::Read => campaign.poll().await,
            Step::Write(lease, revision) => campaign.write(lease, revision).await.inspect(|()| fault.clear()),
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
        if matches!(error, Error::Deferred) {
            fault.clear();
            sleep(FAULT_INTERVAL).await;
        } else if error.is_transient() {
            tracing::debug!(%error, "retrying a request for the virtual address");
            sleep(RETRY_INTERVAL).await;
        } else {
            fault.report(&error);
            sleep(FAULT_INTERVAL).await;
        }
    }
}

impl Campaign<'_> {
    /// Reads the lease and the first ticket at one revision.
    async fn read(&mut self) -> Result<(), Error> {
        // "0" follows the "/" of the tickets.
        let (key, range_end) = (self.key.clone().into(), format!("{}0", self.key).into());
        let (sent, range) = (Instant::now(), RangeRequest { key, range_end, limit: 2, ..Default::default() });
        let found = self.request(self.records.store().range(range)).await?.kvs;
        self.ticket = found.iter().find_map(|kv| {
            let number = std::str::from_utf8(&kv.key).ok()?.strip_prefix(&self.key)?.strip_prefix('/')?;
            Some(Ticket { number: number.parse::<u8>().ok()?.into(), revision: kv.mod_revision })
        });
        let lease = found.into_iter().find(|kv| kv.key == self.key.as_bytes());
        self.observe(lease.map(|kv| Record { value: kv.value, revision: kv.mod_revision }), sent)
    }

    /// Reads, and stores a lease that this server holds by a ticket once there is space again.
    async fn poll(&mut self) -> Result<(), Error> {
        self.read().await?;
        let Some(lease) = self.own_lease().filter(|_| self.is_by_ticket()) else { return Ok(()) };
        if self.put_at.elapsed() < NO_SPACE_INTERVAL {
            return Ok(());
        }
        match self.put(&lease).await {
            Err(error) if error.is_no_space() => Ok(()),
            written => written,
        }
    }

    async fn write(&mut self, mut lease: Lease, revision: i64) -> Result<(), Error> {
        let is_own = self.shared.election.lock().is_own(&lease);
        let is_held = self.own_lease().is_some();
        if is_own {
            if !is_held && self.shared.held_until().is_none() && !self.may_take(revision).await? {
                return Ok(());
            }
            lease.set_identity(self.identity.clone());
        }
        // A holder cannot respond to a contest that involves a ticket, so only a silent one is contested.
        let (is_contest, is_by_ticket) = (lease.state == State::Contested, self.is_by_ticket());
        if is_contest && is_by_ticket {
            self.require_silence().await?;
        }
        let no_space = match self.put(&lease).await {
            Err(error) if error.is_no_space() => error,
            written => return written,
        };
        if is_own && is_held && is_by_ticket {
            return Err(Error::Deferred);
        }
        if is_contest && !is_by_ticket {
            self.require_silence().await?;
        }
        let next = self.ticket.and_then(|ticket| ticket.next_for(&lease)).ok_or(no_space)?;
        self.spend(next, lease).await
    }

    /// Checks that the address is free before its first use in this cluster and epoch: another's lease came with a
    /// snapshot, and its holder may still run. A failover must not depend on what else is on the link.
    async fn may_take(&mut self, revision: i64) -> Result<bool, Error> {
        self.identity = self.request(ClusterIdentity::stored(&self.records)).await?;
        let former = self.shared.election.lock().lease().and_then(Lease::identity);
        if former.is_some() && former == self.identity || !self.shared.address.is_in_use().await {
            return Ok(true);
        }
        let ticket = self.ticket;
        self.read().await?;
        // Another server may just have taken it.
        let is_unchanged = self.shared.election.lock().revision() == revision && self.ticket == ticket;
        if is_unchanged { Err(Error::InUse) } else { Ok(false) }
    }

    async fn require_silence(&self) -> Result<(), Error> {
        let end = Instant::now() + tickets::SILENCE;
        while Instant::now() < end {
            if self.shared.address.is_in_use().await {
                return Err(Error::Deferred);
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Stores the lease, and all tickets if one is missing.
    async fn put(&mut self, lease: &Lease) -> Result<(), Error> {
        let (sent, value) = (Instant::now(), Bytes::from(serde_json::to_vec(lease)?));
        self.put_at = sent;
        if self.revision != 0 && self.ticket.is_some_and(|ticket| ticket.number == 0) {
            return match self.request(self.records.put_at(&self.key, self.revision, value)).await? {
                None => self.read().await,
                written => self.observe(written, sent),
            };
        }
        let mut changes = self.unchanged();
        changes.push(Change::Put(self.key.clone(), value));
        changes.extend((0..=tickets::LAST).map(|number| Change::Put(self.ticket_key(number), Bytes::new())));
        self.request(self.records.change(&changes)).await?;
        self.read().await
    }

    /// Deletes the stored lease and the tickets before `next`, which stands for `lease`.
    async fn spend(&mut self, next: Ticket, lease: Lease) -> Result<(), Error> {
        let (mut changes, first) = (self.unchanged(), self.ticket.map_or(0, |ticket| ticket.number));
        changes.push(Change::Delete(self.key.clone()));
        changes.extend((first..next.number).map(|number| Change::Delete(self.ticket_key(number))));
        self.shared.election.lock().shorten(Instant::now() + tickets::DURATION);
        if self.request(self.records.change(&changes)).await? {
            self.spent = Some((next, lease));
        }
        self.read().await
    }

    /// The conditions that the lease and the tickets are as they were read.
    fn unchanged(&self) -> Vec<Change> {
        let Ticket { number, revision } =
            self.ticket.unwrap_or(Ticket { number: tickets::LAST, revision: 0 });
        vec![
            Change::Expect(self.key.clone(), self.revision),
            Change::Expect(self.ticket_key(number), revision),
        ]
    }

    fn ticket_key(&self, number: usize) -> String {
        format!("{}/{number:02}", self.key)
    }

    fn is_by_ticket(&self) -> bool {
        self.revision == 0 && self.ticket.is_some_and(|ticket| ticket.number > 0)
    }

    fn own_lease(&self) -> Option<Lease> {
        let election = self.shared.election.lock();
        election.lease().filter(|lease| election.is_own(lease)).cloned()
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

    fn observe(&mut self, record: Option<Record>, sent: Instant) -> Result<(), Error> {
        self.revision = record.as_ref().map_or(0, |record| record.revision);
        let record =
            record.map(|record| decode(&record.value).map(|lease| (lease, record.revision))).transpose()?;
        let record = record.or_else(|| self.ticket?.record(self.spent.as_ref()));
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
