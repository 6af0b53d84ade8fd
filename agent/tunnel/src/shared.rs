//! What a tunnel's handles, streams and driver share.

use std::sync::Arc;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::announcement::Announcement;
use crate::error::TunnelError;
use crate::options::Options;
use crate::session::Session;

/// Shared by everything that belongs to one tunnel.
pub(crate) struct Shared {
    session: Mutex<Session>,
    pub(crate) driver: AtomicWaker,
    /// `None` until the peer's hello arrives; then the tunnel's state.
    pub(crate) state: watch::Sender<State>,
    /// The peer's latest announcement.
    pub(crate) announced: watch::Sender<Announcement>,
    /// Notified when frames have arrived.
    pub(crate) received: Notify,
}

/// The state of a tunnel.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum State {
    Greeting,
    Open,
    /// The peer is shutting down.
    Leaving,
    Ended(TunnelError),
}

impl Shared {
    pub(crate) fn new(connected: bool, options: Options) -> Arc<Self> {
        Arc::new(Shared {
            session: Mutex::new(Session::new(connected, options)),
            driver: AtomicWaker::new(),
            state: watch::Sender::new(State::Greeting),
            announced: watch::Sender::default(),
            received: Notify::new(),
        })
    }

    /// Locks the session, and wakes the driver if there is something to send.
    pub(crate) fn session<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let mut session = self.session.lock();
        let value = change(&mut session);
        let send = session.has_frame();
        drop(session);
        if send {
            self.driver.wake();
        }
        value
    }

    /// The same for the driver, which needs no waking.
    pub(crate) fn quietly<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        change(&mut self.session.lock())
    }
}
