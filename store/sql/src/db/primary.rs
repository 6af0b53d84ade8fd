//! Which database server the endpoint leads to. When that changes, every connection follows.
//!
//! A connection cannot tell that it is to the wrong server: a dead machine sends no reset, and a name or a proxy that
//! has moved leaves old connections as they are. A new connection can. So the pool opens one at intervals, and sooner
//! while a call is waiting. kine has no counterpart.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{Database, DbError, DbErrorKind};
use crate::metrics::METRICS;

/// The longest and the shortest pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const STALL: Duration = Duration::from_secs(1);
/// How many probes one waiting call asks for.
const STALL_PROBES: u32 = 10;
/// A probe that takes longer may be on its way to the dead server, and is replaced.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// The writable server that the newest connection reached.
#[derive(Default)]
pub(super) struct Primary {
    identity: Mutex<Option<String>>,
    /// Counts the changes. A connection of an earlier generation is not used.
    generation: watch::Sender<u64>,
    stalled: Notify,
}

impl Primary {
    pub(super) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Records the server of a new connection, if that is writable. Returns the connection's generation.
    pub(super) fn observe(&self, identity: Option<String>) -> u64 {
        let mut known = self.identity.lock();
        if let Some(identity) = identity
            && let Some(former) = known.replace(identity.clone())
            && former != identity
        {
            tracing::info!(former, primary = identity, "the database's primary has changed; reconnecting");
            METRICS.primary_changes.inc();
            self.generation.send_modify(|generation| *generation += 1);
        }
        self.generation()
    }

    /// Waits until `generation` is over.
    pub(super) async fn changed(&self, generation: u64) -> DbError {
        // The sender is in `self`.
        let _ = self.generation.subscribe().wait_for(|current| *current != generation).await;
        superseded()
    }

    /// Runs a call on a connection of `generation`, and gives it up once that is over.
    pub(super) async fn guard<T>(
        &self,
        generation: u64,
        call: impl Future<Output = Result<T, DbError>>,
    ) -> Result<T, DbError> {
        if generation != self.generation() {
            return Err(superseded());
        }
        let watchdog = async {
            for _ in 0..STALL_PROBES {
                match tokio::time::timeout(STALL, self.changed(generation)).await {
                    Ok(error) => return error,
                    Err(_) => self.stalled.notify_one(),
                }
            }
            self.changed(generation).await
        };
        tokio::select! {
            biased;
            done = call => done,
            error = watchdog => Err(error),
        }
    }

    /// Waits until the next probe is due.
    pub(super) async fn probe_due(&self) {
        tokio::time::sleep(STALL).await;
        let _ = tokio::time::timeout(PROBE_INTERVAL - STALL, self.stalled.notified()).await;
    }
}

fn superseded() -> DbError {
    DbError::new(DbErrorKind::ConnectionLost, "the database's primary has changed")
}

/// The error for a server that takes no writes.
pub(crate) fn not_primary(kind: DbErrorKind) -> DbError {
    DbError::new(
        kind,
        "the connected database server is read-only (default_transaction_read_only, read_only or \
         innodb_read_only), so it may be a replica or a demoted primary: the endpoint must lead to the primary, \
         without read/write splitting",
    )
}

/// Checks that the database takes writes, as a store needs it to.
///
/// # Errors
/// [`DbErrorKind::Unreachable`] while it is read-only or a replica, which a failover may end; those of the database.
pub async fn check_primary(db: &dyn Database) -> Result<(), DbError> {
    let mut session = db.session().await?;
    let rows = session.query(&format!("SELECT {}", db.dialect().may_lag()), &[]).await;
    let rows = rows.map_err(|error| error.while_opening("the database"))?;
    if rows.first().map(|row| row.int(0)).transpose()? == Some(0) {
        return Ok(());
    }
    session.discard();
    Err(not_primary(DbErrorKind::Unreachable))
}
