//! Watches: every event of a range from a revision on, once, in order.
//!
//! A [`Watcher`] is either *synced* (it has everything up to the current
//! revision, and the hub pushes new events into its bounded queue) or
//! *catching up* (it reads the history). A synced watcher whose queue is full
//! falls back to catching up, so a slow consumer costs bounded memory and
//! loses nothing; only compaction of history it has not read ends it.
//!
//! A store in another process has no hub here: it puts what it is told into a
//! [`Feed`].

mod batch;
mod catch_up;
mod cell;
mod feed;
mod history;
mod hub;
mod inbox;
mod index;
mod interval;
mod matcher;
mod metrics;
mod range;
mod recent;
mod ring;
#[cfg(test)]
mod tests;
mod watcher;

use crate::pb::mvccpb::Event;

pub use feed::Feed;
pub use history::{History, HistoryError, HistoryPage};
pub use hub::{Hub, HubConfig};
pub use skiff_store_api::watch::{WatchItem, WatchSpec, Watcher};

/// An event as the applier publishes it.
#[derive(Debug, Clone, PartialEq)]
pub struct PublishedEvent {
    /// The event. `prev_kv` may be set if the applier happens to know it; the
    /// hub reads it from the history if somebody wants it and it is not.
    pub event: Event,
}

impl From<Event> for PublishedEvent {
    fn from(event: Event) -> Self {
        Self { event }
    }
}
