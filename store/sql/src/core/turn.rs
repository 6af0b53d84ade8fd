//! A queue of writers for Galera and multi-primary Group Replication, where the head's lock is local to a node.
//!
//! There the first commit wins, so a server with a slower way to its node would always lose to a busy one. A writer
//! that keeps losing inserts a ticket, `turn/ID` in `skiff_progress`, which conflicts with nothing. The others wait
//! until it has removed that. Tickets give only fairness; the order still comes from certification.

use std::time::{Duration, Instant};

use super::{Core, progress};
use crate::db::{DbError, Session};

const PREFIX: &str = "turn/";
/// Lost attempts after which a writer takes a ticket.
const LOSSES: u32 = 2;
/// How long a ticket may be first in the queue; then its server counts as dead.
const TURN_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One writer's place in the queue.
#[derive(Default)]
pub(super) struct Turn {
    losses: u32,
    ticket: Option<String>,
}

impl Turn {
    /// Counts an attempt that another server has beaten.
    pub(super) fn lost(&mut self) {
        self.losses = self.losses.saturating_add(1);
    }

    /// Waits until no other writer is before this one. Not in a transaction.
    pub(super) async fn wait(&mut self, core: &Core, session: &mut dyn Session) -> Result<(), DbError> {
        let mut awaited: Option<(String, Instant)> = None;
        loop {
            let queue = progress::list(session, PREFIX).await?;
            let is_queued = queue.iter().any(|(name, _)| Some(name) == self.ticket.as_ref());
            if self.losses >= LOSSES && !is_queued {
                let ticket = self.ticket.insert(format!("{PREFIX}{:016x}", rand::random::<u64>()));
                let place = queue.last().map_or(0, |(_, place)| place.saturating_add(1));
                progress::set(session, core.db.dialect(), ticket, place).await?;
            }
            let first = queue.into_iter().next().filter(|(name, _)| Some(name) != self.ticket.as_ref());
            let Some((first, _)) = first else { return Ok(()) };
            match awaited.as_ref().filter(|(name, _)| *name == first) {
                Some((_, since)) if since.elapsed() >= TURN_TIMEOUT => {
                    progress::remove(session, &first).await?
                }
                Some(_) => {}
                None => {
                    self.lost();
                    awaited = Some((first, Instant::now()));
                }
            }
            if !core.sleep(POLL_INTERVAL).await {
                return Ok(());
            }
        }
    }

    /// Leaves the queue. A ticket that cannot be removed times out.
    pub(super) async fn leave(&mut self, session: &mut dyn Session) {
        if let Some(ticket) = std::mem::take(self).ticket
            && let Err(error) = progress::remove(session, &ticket).await
        {
            tracing::debug!(%error, "failed to leave the queue of writers");
        }
    }
}
