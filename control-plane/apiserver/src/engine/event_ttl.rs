//! Events end by themselves: each is attached to a lease of the store. Many share one, so that
//! a storm of events is no storm of leases.

use tokio::sync::Mutex;

use crate::error::Result;
use crate::object;
use crate::storage::Storage;

/// How long an event is kept.
const EVENT_SECONDS: i64 = 60 * 60;
/// How long a lease is given out; events that come later live so much shorter.
const SHARED_SECONDS: i64 = 60;
/// How many events share a lease.
const MAX_SHARED: usize = 1000;

/// The lease that is given out.
#[derive(Default)]
pub(super) struct EventLeases(Mutex<Option<Shared>>);

struct Shared {
    id: i64,
    since: i64,
    used: usize,
}

impl EventLeases {
    /// A lease for one event.
    pub(super) async fn current(&self, storage: &Storage) -> Result<i64> {
        let mut shared = self.0.lock().await;
        let now = object::now();
        if let Some(lease) = shared.as_mut()
            && lease.used < MAX_SHARED
            && (0..SHARED_SECONDS).contains(&(now - lease.since))
        {
            lease.used += 1;
            return Ok(lease.id);
        }
        let id = storage.lease(EVENT_SECONDS + SHARED_SECONDS).await?;
        *shared = Some(Shared { id, since: now, used: 1 });
        Ok(id)
    }
}
