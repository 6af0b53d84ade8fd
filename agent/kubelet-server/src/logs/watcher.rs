//! One inotify instance for all who follow logs, since a user may have only a few. It exists only while
//! somebody follows.
//!
//! Upstream: fsnotify, one instance for each request.

use std::collections::HashMap;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use skiff_kube::Task;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct Watcher(Mutex<Weak<Instance>>);

struct Instance {
    shared: Arc<Shared>,
    _reader: Task,
}

struct Shared {
    inotify: AsyncFd<OwnedFd>,
    /// By watch descriptor. The value counts how often a writer has closed a file in the directory.
    directories: Mutex<HashMap<i32, watch::Sender<u64>>>,
}

/// The changes in one directory.
pub(super) struct Subscription {
    instance: Arc<Instance>,
    descriptor: i32,
    changes: watch::Receiver<u64>,
    closes: u64,
}

impl Watcher {
    pub(super) fn subscribe(&self, dir: &Path) -> io::Result<Subscription> {
        let instance = self.instance()?;
        let mut directories = instance.shared.directories.lock();
        let flags = WatchFlags::MODIFY | WatchFlags::CREATE | WatchFlags::MOVED_TO | WatchFlags::CLOSE_WRITE;
        let descriptor = inotify::add_watch(&instance.shared.inotify, dir, flags)?;
        let changes = directories.entry(descriptor).or_default().subscribe();
        drop(directories);
        let closes = *changes.borrow();
        Ok(Subscription { instance, descriptor, changes, closes })
    }

    fn instance(&self) -> io::Result<Arc<Instance>> {
        let mut current = self.0.lock();
        if let Some(instance) = current.upgrade() {
            return Ok(instance);
        }
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        // Deprecated for types whose descriptor may close or change, which that of an `OwnedFd` cannot.
        #[allow(deprecated)]
        let inotify = AsyncFd::with_interest(inotify, Interest::READABLE)?;
        let shared = Arc::new(Shared { inotify, directories: Mutex::default() });
        let instance = Arc::new(Instance { _reader: Task::spawn(shared.clone().dispatch()), shared });
        *current = Arc::downgrade(&instance);
        Ok(instance)
    }
}

impl Shared {
    async fn dispatch(self: Arc<Self>) {
        loop {
            if let Err(error) = self.inotify.async_io(Interest::READABLE, |fd| self.dispatch_batch(fd)).await
            {
                return tracing::warn!(%error, "failed to read inotify events; followed logs will lag");
            }
            tokio::task::yield_now().await;
        }
    }

    fn dispatch_batch(&self, fd: &OwnedFd) -> io::Result<()> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(fd, &mut buffer);
        let directories = self.directories.lock();
        loop {
            let event = reader.next()?;
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                directories.values().for_each(|changes| changes.send_modify(|closes| *closes += 1));
            } else if let Some(changes) = directories.get(&event.wd()) {
                changes.send_modify(|closes| {
                    *closes += u64::from(event.events().contains(ReadFlags::CLOSE_WRITE))
                });
            }
            if reader.is_buffer_empty() {
                return Ok(());
            }
        }
    }
}

impl Subscription {
    /// Waits for a change since the last call; true if a writer has closed a file.
    pub(super) async fn changed(&mut self) -> bool {
        // The sender lives as long as any subscription to its directory.
        let _ = self.changes.changed().await;
        let closes = *self.changes.borrow_and_update();
        std::mem::replace(&mut self.closes, closes) != closes
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Shared { inotify, directories } = &*self.instance.shared;
        let mut directories = directories.lock();
        // The receiver goes under the lock, so that of two who leave at once the second sees none left.
        self.changes = watch::channel(0).1;
        if directories.get(&self.descriptor).is_some_and(watch::Sender::is_closed) {
            directories.remove(&self.descriptor);
            // It is gone already if the directory is.
            let _ = inotify::remove_watch(inotify, self.descriptor);
        }
    }
}
