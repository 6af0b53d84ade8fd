//! What a bucket still lacks, or still has: done in order, and retried until it is.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::metrics;

/// More would be those of days; then the oldest are given up.
const MAX_TASKS: usize = 10_000;

/// Something to do in the bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum S3Task {
    /// Copy a snapshot there.
    Upload(String),
    /// Delete increments that a longer one has replaced.
    Remove(Vec<String>),
}

/// A queue of them.
#[derive(Default)]
pub(super) struct S3Queue {
    queue: Mutex<Queue>,
    pushed: Notify,
}

#[derive(Default)]
struct Queue {
    tasks: VecDeque<S3Task>,
    /// The first one is being done.
    in_progress: bool,
}

impl S3Queue {
    /// Adds one.
    pub(super) fn push(&self, task: S3Task) {
        let mut queue = self.queue.lock();
        queue.tasks.push_back(task);
        if queue.tasks.len() > MAX_TASKS {
            queue.tasks.pop_front();
            queue.in_progress = false;
            tracing::warn!("the S3 upload backlog is full; dropping the oldest pending uploads");
        }
        metrics::pending_uploads(queue.tasks.len());
        self.pushed.notify_one();
    }

    /// Puts copies that were to be made before a restart in front of all others.
    pub(super) fn requeue(&self, names: impl DoubleEndedIterator<Item = String>) {
        let mut queue = self.queue.lock();
        for upload in names.rev().map(S3Task::Upload) {
            if !queue.tasks.contains(&upload) {
                queue.tasks.push_front(upload);
            }
        }
        metrics::pending_uploads(queue.tasks.len());
        self.pushed.notify_one();
    }

    /// Adds the deletion of these, but for those that the bucket never got.
    pub(super) fn replace(&self, mut names: Vec<String>) {
        let mut queue = self.queue.lock();
        let mut in_progress = std::mem::take(&mut queue.in_progress);
        let first_begun = in_progress;
        queue.tasks.retain(|task| match task {
            // What is on its way may arrive.
            _ if std::mem::take(&mut in_progress) => true,
            S3Task::Upload(name) if names.contains(name) => {
                names.retain(|other| other != name);
                false
            }
            _ => true,
        });
        queue.in_progress = first_begun;
        drop(queue);
        if !names.is_empty() {
            self.push(S3Task::Remove(names));
        }
    }

    /// The oldest one, as soon as there is one. It stays until [`S3Queue::done`].
    pub(super) async fn next(&self) -> S3Task {
        loop {
            {
                let mut queue = self.queue.lock();
                if let Some(task) = queue.tasks.front().cloned() {
                    queue.in_progress = true;
                    return task;
                }
            }
            self.pushed.notified().await;
        }
    }

    /// Takes one out.
    pub(super) fn done(&self, task: &S3Task) {
        let mut queue = self.queue.lock();
        if let Some(at) = queue.tasks.iter().position(|other| other == task) {
            queue.tasks.remove(at);
        }
        queue.in_progress = false;
        metrics::pending_uploads(queue.tasks.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_never_got_there_need_not_be_deleted() {
        let tasks = S3Queue::default();
        for name in ["a", "b", "c"] {
            tasks.push(S3Task::Upload(name.to_owned()));
        }
        let first = tasks.next().await;
        assert_eq!(first, S3Task::Upload("a".to_owned()));
        // It is on its way.
        tasks.replace(vec!["a".to_owned(), "b".to_owned()]);
        tasks.done(&first);
        tasks.requeue(["z".to_owned(), "c".to_owned()].into_iter());
        let uploads = ["z", "c"].map(|name| S3Task::Upload(name.to_owned()));
        for expected in uploads.into_iter().chain([S3Task::Remove(vec!["a".to_owned()])]) {
            let next = tasks.next().await;
            assert_eq!(next, expected);
            tasks.done(&next);
        }
        assert!(tasks.queue.lock().tasks.is_empty());
    }
}
