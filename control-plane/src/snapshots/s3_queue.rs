//! The queue of S3 uploads and deletions, run in order and retried until they succeed.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::metrics;

/// Days' worth of tasks; beyond this the oldest are dropped.
const MAX_TASKS: usize = 10_000;

/// A pending S3 operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum S3Task {
    /// Upload a local snapshot.
    Upload(String),
    /// Delete increments if the bucket has the one that they were merged into.
    Remove { names: Vec<String>, merged: String },
}

/// A FIFO queue of [`S3Task`]s.
#[derive(Default)]
pub(super) struct S3Queue {
    queue: Mutex<Queue>,
    pushed: Notify,
}

#[derive(Default)]
struct Queue {
    tasks: VecDeque<S3Task>,
    /// Whether the first task is running.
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

    /// Puts uploads that were pending before a restart at the front.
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

    /// Queues the deletion of these snapshots, cancelling instead the uploads that have not started.
    pub(super) fn replace(&self, mut names: Vec<String>, merged: String) {
        let mut queue = self.queue.lock();
        let mut in_progress = std::mem::take(&mut queue.in_progress);
        let first_begun = in_progress;
        queue.tasks.retain(|task| match task {
            // An upload in progress may still succeed.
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
            self.push(S3Task::Remove { names, merged });
        }
    }

    /// Waits for the oldest task, which stays queued until [`S3Queue::done`].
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

    /// Removes a finished task.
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
        // It is in progress.
        tasks.replace(vec!["a".to_owned(), "b".to_owned()], "c".to_owned());
        tasks.done(&first);
        tasks.requeue(["z".to_owned(), "c".to_owned()].into_iter());
        let uploads = ["z", "c"].map(|name| S3Task::Upload(name.to_owned()));
        for expected in uploads
            .into_iter()
            .chain([S3Task::Remove { names: vec!["a".to_owned()], merged: "c".to_owned() }])
        {
            let next = tasks.next().await;
            assert_eq!(next, expected);
            tasks.done(&next);
        }
        assert!(tasks.queue.lock().tasks.is_empty());
    }
}
