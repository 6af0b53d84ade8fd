//! A watch whose events come from elsewhere than a hub: another process tells
//! them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::batch::event_bytes;
use super::watcher::FeedSource;
use super::{WatchItem, Watcher};
use crate::error::{Error, NodeError};

/// The end of a watch that events are put into. Dropping it ends the watch.
pub struct Feed(Arc<Pipe>);

/// What both ends share.
pub(super) struct Pipe {
    inner: Mutex<Inner>,
    max_bytes: usize,
    /// The consumer has taken something, or is gone: for who waits for room.
    taken: Notify,
    /// The consumer is gone.
    gone: Notify,
    /// The consumer has asked how far the watch is.
    asked: Notify,
}

#[derive(Default)]
struct Inner {
    items: VecDeque<(WatchItem, usize)>,
    bytes: usize,
    /// Everything up to this revision is in the queue or was taken.
    progress: Option<i64>,
    waker: Option<Waker>,
    /// The last item is in the queue or was taken.
    ended: bool,
    abandoned: bool,
}

impl Feed {
    /// A watch, and the end to put its items into. `max_bytes` of events may
    /// wait in between; more only where a single item is bigger.
    pub fn new(max_bytes: usize) -> (Feed, Watcher) {
        let pipe = Arc::new(Pipe {
            inner: Mutex::new(Inner::default()),
            max_bytes,
            taken: Notify::new(),
            gone: Notify::new(),
            asked: Notify::new(),
        });
        (Feed(Arc::clone(&pipe)), Watcher::new(FeedSource(pipe)))
    }

    /// Puts the next item in, as soon as there is room. Nothing is taken after
    /// one that ends the watch.
    pub async fn push(&self, item: WatchItem) {
        let bytes = match &item {
            WatchItem::Events { events, .. } => events.iter().map(event_bytes).sum(),
            _ => 0,
        };
        loop {
            {
                let mut inner = self.0.inner.lock();
                if inner.ended || inner.abandoned {
                    return;
                }
                if inner.items.is_empty() || inner.bytes + bytes <= self.0.max_bytes {
                    let waker = inner.push(item, bytes);
                    drop(inner);
                    waker.into_iter().for_each(Waker::wake);
                    return;
                }
            }
            // One permit is kept where the consumer was faster.
            self.0.taken.notified().await;
        }
    }

    /// Says that everything up to a revision was put in.
    pub fn progress(&self, revision: i64) {
        let mut inner = self.0.inner.lock();
        inner.progress = inner.progress.max(Some(revision));
    }

    /// Waits until the consumer asks how far the watch is; it may have since the
    /// last call.
    pub async fn asked(&self) {
        self.0.asked.notified().await;
    }

    /// Waits until the consumer is gone.
    pub async fn abandoned(&self) {
        while !self.0.inner.lock().abandoned {
            self.0.gone.notified().await;
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let mut inner = self.0.inner.lock();
        if !inner.ended {
            let waker = inner.push(WatchItem::Closed(Error::Node(NodeError::Stopped)), 0);
            drop(inner);
            waker.into_iter().for_each(Waker::wake);
        }
    }
}

impl Inner {
    fn push(&mut self, item: WatchItem, bytes: usize) -> Option<Waker> {
        match &item {
            WatchItem::Events { revision, .. } => self.progress = self.progress.max(Some(*revision)),
            WatchItem::Compacted { .. } | WatchItem::Closed(_) => self.ended = true,
        }
        self.bytes += bytes;
        self.items.push_back((item, bytes));
        self.waker.take()
    }
}

impl Pipe {
    pub(super) fn take(&self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        let mut inner = self.inner.lock();
        if let Some((item, bytes)) = inner.items.pop_front() {
            inner.bytes -= bytes;
            drop(inner);
            self.taken.notify_one();
            return Poll::Ready(Some(item));
        }
        if inner.ended {
            return Poll::Ready(None);
        }
        let stale = inner.waker.replace(cx.waker().clone());
        drop(inner);
        drop(stale);
        Poll::Pending
    }

    pub(super) fn progress(&self) -> Option<i64> {
        self.asked.notify_one();
        let inner = self.inner.lock();
        inner.progress.filter(|_| inner.items.is_empty() && !inner.ended)
    }

    pub(super) fn abandon(&self) {
        let mut inner = self.inner.lock();
        inner.abandoned = true;
        let left = (std::mem::take(&mut inner.items), inner.waker.take());
        drop(inner);
        drop(left);
        self.taken.notify_one();
        self.gone.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::mvccpb::{Event, KeyValue};

    fn events(revision: i64, bytes: usize) -> WatchItem {
        let kv = KeyValue { value: vec![0; bytes].into(), mod_revision: revision, ..KeyValue::default() };
        WatchItem::Events { revision, events: vec![Event { kv: Some(kv), ..Event::default() }] }
    }

    fn revision(item: Option<WatchItem>) -> i64 {
        match item {
            Some(WatchItem::Events { revision, .. }) => revision,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn the_writer_waits_for_a_slow_reader() {
        let (feed, mut watcher) = Feed::new(1000);
        feed.push(events(2, 5000)).await;
        let mut second = Box::pin(feed.push(events(3, 10)));
        assert!(futures::poll!(&mut second).is_pending(), "there is no room");
        assert_eq!(watcher.progress(), None, "events are still to come");
        assert_eq!(revision(watcher.next().await), 2);
        second.await;
        assert_eq!(revision(watcher.next().await), 3);
        assert_eq!(watcher.progress(), Some(3));
        feed.progress(7);
        feed.progress(5);
        feed.asked().await;
        assert_eq!(watcher.progress(), Some(7));
    }

    #[tokio::test]
    async fn a_watch_has_one_end() {
        let (feed, mut watcher) = Feed::new(1000);
        feed.push(WatchItem::Compacted { compact_revision: 9 }).await;
        feed.push(events(3, 10)).await;
        drop(feed);
        assert!(matches!(watcher.next().await, Some(WatchItem::Compacted { compact_revision: 9 })));
        assert!(watcher.next().await.is_none() && watcher.progress().is_none());
        let (feed, mut watcher) = Feed::new(1000);
        drop(feed);
        assert!(matches!(watcher.next().await, Some(WatchItem::Closed(_))));
        assert!(watcher.next().await.is_none());
    }

    #[tokio::test]
    async fn the_writer_learns_that_nobody_reads() {
        let (feed, watcher) = Feed::new(1);
        feed.push(events(2, 10)).await;
        drop(watcher);
        feed.abandoned().await;
        feed.push(events(3, 10)).await;
    }
}
