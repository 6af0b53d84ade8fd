//! The two sources of a [`Watcher`](super::Watcher): a hub, and a feed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use skiff_store_api::watch::{WatchItem, WatchSource};

use super::cell::Cell;
use super::feed::Pipe;
use super::hub::Shared;

pub(super) struct HubSource {
    pub(super) shared: Arc<Shared>,
    pub(super) cell: Arc<Cell>,
}

impl WatchSource for HubSource {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        let taken = self.cell.take(cx);
        if taken.schedule {
            self.shared.ready.push(Arc::clone(&self.cell));
        }
        taken.item
    }

    fn progress(&self) -> Option<i64> {
        // Read before the queue is looked at: what was delivered by then is in
        // the queue or has been taken out of it.
        let delivered = self.shared.delivered.load(Ordering::Acquire);
        self.cell.progress(delivered)
    }
}

impl Drop for HubSource {
    fn drop(&mut self) {
        self.shared.forget(&self.cell);
    }
}

pub(super) struct FeedSource(pub(super) Arc<Pipe>);

impl WatchSource for FeedSource {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        self.0.take(cx)
    }

    fn progress(&self) -> Option<i64> {
        self.0.progress()
    }
}

impl Drop for FeedSource {
    fn drop(&mut self) {
        self.0.abandon();
    }
}
