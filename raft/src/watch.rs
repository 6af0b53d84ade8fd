//! tokio's watch channel, whose receivers wake in the order in which they began to wait.
//!
//! tokio's own wake in a random order. Here whoever has waited longest goes on first, and a
//! simulated member does the same each time.

use std::pin::pin;
use std::sync::Arc;

use openraft::OptionalSend;
use openraft::rt::watch::{self as rt, SendError, Watch, WatchReceiver, WatchSender};
use tokio::sync::Notify;
use tokio::sync::watch;
pub use tokio::sync::watch::Ref;
pub use tokio::sync::watch::error::RecvError;

/// Gives values to all receivers; each sees the newest.
#[derive(Debug)]
pub struct Sender<T> {
    inner: watch::Sender<T>,
    // Last, so that it rings when the other one is gone.
    notify: NotifyOnDrop,
}

/// Sees the newest value.
#[derive(Debug)]
pub struct Receiver<T> {
    inner: watch::Receiver<T>,
    notify: Arc<Notify>,
}

/// Wakes everybody when it is dropped, too.
#[derive(Clone, Debug, Default)]
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), notify: self.notify.clone() }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), notify: self.notify.clone() }
    }
}

impl<T> Sender<T> {
    /// A channel that nobody listens to yet.
    pub fn new(first: T) -> Self {
        Self { inner: watch::Sender::new(first), notify: NotifyOnDrop::default() }
    }

    /// Replaces the value, whether somebody listens or not.
    pub fn send_replace(&self, value: T) -> T {
        let before = self.inner.send_replace(value);
        self.notify.0.notify_waiters();
        before
    }

    /// Changes the value; tells of it where `modify` says so.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let modified = self.inner.send_if_modified(modify);
        if modified {
            self.notify.0.notify_waiters();
        }
        modified
    }

    /// The value now. Short-lived: nobody can change it meanwhile.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    /// A receiver that has seen the value of now.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { inner: self.inner.subscribe(), notify: self.notify.0.clone() }
    }

    /// One of tokio's, for whoever does not care about the order.
    pub fn subscribe_unordered(&self) -> watch::Receiver<T> {
        self.inner.subscribe()
    }
}

impl<T> Receiver<T> {
    /// Waits for a value that was not seen yet.
    ///
    /// # Errors
    /// There will be none: all senders are gone.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let mut rings = pin!(self.notify.notified());
            rings.as_mut().enable();
            if !matches!(self.inner.has_changed(), Ok(false)) {
                // Changed or closed: it does not wait.
                return self.inner.changed().await;
            }
            rings.await;
        }
    }

    /// Waits until the value is as wanted, and answers it.
    ///
    /// # Errors
    /// It never will be: all senders are gone.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<T, RecvError>
    where
        T: Clone,
    {
        loop {
            let found = {
                let value = self.inner.borrow_and_update();
                wanted(&value).then(|| value.clone())
            };
            match found {
                Some(value) => return Ok(value),
                None => self.changed().await?,
            }
        }
    }

    /// The value now. Short-lived: nobody can change it meanwhile.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    /// As [`Receiver::borrow`]; the value counts as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.inner.borrow_and_update()
    }
}

/// The same for openraft.
#[derive(Debug)]
pub struct Ordered;

impl Watch for Ordered {
    type Sender<T: OptionalSend + openraft::OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + openraft::OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + openraft::OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender::new(init);
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: OptionalSend + openraft::OptionalSync> WatchSender<Ordered, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.inner.send(value).map_err(|error| SendError(error.0))?;
        self.notify.0.notify_waiters();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        Sender::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Sender::subscribe(self)
    }
}

impl<T: OptionalSend + openraft::OptionalSync> WatchReceiver<Ordered, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), rt::RecvError> {
        Receiver::changed(self).await.map_err(|_| rt::RecvError(()))
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        Receiver::borrow_and_update(self)
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn receivers_go_on_in_the_order_in_which_they_came() {
        let sender = Sender::new(0);
        let order = Arc::new(Mutex::new(Vec::new()));
        let waits: Vec<_> = (0..50)
            .map(|number| {
                let (mut receiver, order) = (sender.subscribe(), order.clone());
                tokio::spawn(async move {
                    assert_eq!(receiver.wait_for(|value| *value > 1).await.ok(), Some(2));
                    order.lock().push(number);
                })
            })
            .collect();
        tokio::task::yield_now().await;
        sender.send_replace(1);
        tokio::task::yield_now().await;
        sender.send_replace(2);
        for wait in waits {
            wait.await.expect("it ends");
        }
        assert!(order.lock().is_sorted(), "{order:?}");
    }

    #[tokio::test]
    async fn the_last_value_is_seen_before_the_end() {
        let sender = Sender::new(0);
        let mut receiver = sender.subscribe();
        let other = sender.clone();
        sender.send_replace(1);
        drop(sender);
        assert!(receiver.changed().await.is_ok());
        let waits = tokio::spawn(async move { receiver.changed().await.is_err() });
        tokio::task::yield_now().await;
        drop(other);
        assert!(waits.await.expect("it ends"));
    }
}
