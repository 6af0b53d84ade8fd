//! The consumer side of a watch: every event of a range from a revision on, once, in order.

use std::task::{Context, Poll};

use bytes::Bytes;

use crate::error::Error;
use crate::pb::mvccpb::Event;

/// What to watch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchSpec {
    /// First key.
    pub key: Bytes,
    /// End of the range, as in a Range request.
    pub range_end: Bytes,
    /// First revision to report; 0 or less for the next one.
    pub start_revision: i64,
    /// Include the key-value from before each event.
    pub prev_kv: bool,
    /// Filter puts.
    pub no_put: bool,
    /// Filter deletes.
    pub no_delete: bool,
}

/// What a watcher reports.
#[derive(Debug, Clone)]
pub enum WatchItem {
    /// Events of whole revisions, in order.
    Events {
        /// Every event of the range up to this revision has now been reported.
        revision: i64,
        /// The events.
        events: Vec<Event>,
    },
    /// The start revision, or history not read yet, has been compacted. Last.
    Compacted {
        /// The compaction revision.
        compact_revision: i64,
    },
    /// The store failed or is closing. Last.
    Closed(Error),
}

/// The store side of a [`Watcher`]. Dropping it cancels the watch.
pub trait WatchSource: Send + Sync {
    /// See [`Watcher::poll_next`].
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>>;

    /// See [`Watcher::progress`].
    fn progress(&self) -> Option<i64>;
}

/// A running watch, cancelled on drop.
pub struct Watcher(Box<dyn WatchSource>);

impl Watcher {
    /// The watcher of a source.
    pub fn new(source: impl WatchSource + 'static) -> Self {
        Self(Box::new(source))
    }

    /// The next item; `None` after the last.
    pub async fn next(&mut self) -> Option<WatchItem> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next item; `None` after the last.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        self.0.poll_next(cx)
    }

    /// The revision up to which all events were consumed, if the watcher is synced and its queue is
    /// empty; `None` while events are pending. A progress notification must not exceed it.
    pub fn progress(&self) -> Option<i64> {
        self.0.progress()
    }
}
