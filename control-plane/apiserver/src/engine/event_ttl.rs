//! The TTL of Events, by datastore leases. Many events share a lease, so that a burst of events does not create a
//! burst of leases.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/etcd3/lease_manager.go`.

use skiff_store_api::ApiError;
use tokio::sync::Mutex;

use crate::error::{Error, Result};
use crate::object;
use crate::storage::Storage;

/// The TTL of an event.
const EVENT_SECONDS: i64 = 60 * 60;
/// How long a lease is reused; later events expire that much earlier.
const SHARED_SECONDS: i64 = 60;
/// How many events share a lease.
const MAX_SHARED: usize = 1000;

/// The lease currently attached to new events.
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

    /// Stops reusing a lease.
    pub(super) async fn forget(&self, id: i64) {
        self.0.lock().await.take_if(|lease| lease.id == id);
    }
}

/// Whether a write failed because its lease was revoked, or lost in a failover of the database.
pub(super) fn is_lease_gone(error: &Error) -> bool {
    error.to_string().ends_with(ApiError::LeaseNotFound.text())
}
