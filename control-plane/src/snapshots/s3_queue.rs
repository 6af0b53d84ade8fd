//! What a bucket still lacks, or still has: done in order, and tried again until it is.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::metrics;

/// More would be those of days; then the oldest are given up.
const MOST: usize = 10_000;

/// Something to do in the bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Chore {
    /// Copy a snapshot there.
    Upload(String),
    /// Delete increments that a longer one has replaced.
    Remove(Vec<String>),
}

/// A queue of them.
#[derive(Default)]
pub(super) struct Chores {
    queue: Mutex<Queue>,
    news: Notify,
}

#[derive(Default)]
struct Queue {
    chores: VecDeque<Chore>,
    /// The first one is being done.
    begun: bool,
}

impl Chores {
    /// Adds one.
    pub(super) fn push(&self, chore: Chore) {
        let mut queue = self.queue.lock();
        queue.chores.push_back(chore);
        if queue.chores.len() > MOST {
            queue.chores.pop_front();
            queue.begun = false;
            tracing::warn!("the S3 upload backlog is full; dropping the oldest pending uploads");
        }
        metrics::owed(queue.chores.len());
        self.news.notify_one();
    }

    /// Puts copies that were to be made before a restart in front of all others.
    pub(super) fn recall(&self, names: impl DoubleEndedIterator<Item = String>) {
        let mut queue = self.queue.lock();
        for upload in names.rev().map(Chore::Upload) {
            if !queue.chores.contains(&upload) {
                queue.chores.push_front(upload);
            }
        }
        metrics::owed(queue.chores.len());
        self.news.notify_one();
    }

    /// Adds the deletion of these, but for those that the bucket never got.
    pub(super) fn replace(&self, mut names: Vec<String>) {
        let mut queue = self.queue.lock();
        let mut begun = std::mem::take(&mut queue.begun);
        let first_begun = begun;
        queue.chores.retain(|chore| match chore {
            // What is on its way may arrive.
            _ if std::mem::take(&mut begun) => true,
            Chore::Upload(name) if names.contains(name) => {
                names.retain(|other| other != name);
                false
            }
            _ => true,
        });
        queue.begun = first_begun;
        drop(queue);
        if !names.is_empty() {
            self.push(Chore::Remove(names));
        }
    }

    /// The oldest one, as soon as there is one. It stays until [`Chores::done`].
    pub(super) async fn next(&self) -> Chore {
        loop {
            {
                let mut queue = self.queue.lock();
                if let Some(chore) = queue.chores.front().cloned() {
                    queue.begun = true;
                    return chore;
                }
            }
            self.news.notified().await;
        }
    }

    /// Takes one out.
    pub(super) fn done(&self, chore: &Chore) {
        let mut queue = self.queue.lock();
        if let Some(at) = queue.chores.iter().position(|other| other == chore) {
            queue.chores.remove(at);
        }
        queue.begun = false;
        metrics::owed(queue.chores.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_never_got_there_need_not_be_deleted() {
        let chores = Chores::default();
        for name in ["a", "b", "c"] {
            chores.push(Chore::Upload(name.to_owned()));
        }
        let first = chores.next().await;
        assert_eq!(first, Chore::Upload("a".to_owned()));
        // It is on its way.
        chores.replace(vec!["a".to_owned(), "b".to_owned()]);
        chores.done(&first);
        chores.recall(["z".to_owned(), "c".to_owned()].into_iter());
        let uploads = ["z", "c"].map(|name| Chore::Upload(name.to_owned()));
        for expected in uploads.into_iter().chain([Chore::Remove(vec!["a".to_owned()])]) {
            let next = chores.next().await;
            assert_eq!(next, expected);
            chores.done(&next);
        }
        assert!(chores.queue.lock().chores.is_empty());
    }
}
