//! One end of a tunnel.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::accept::Acceptor;
use crate::announcement::Announcement;
use crate::driver::Driver;
use crate::error::{OpenError, TunnelError};
use crate::options::Options;
use crate::session::Status;
use crate::shared::{Shared, State};
use crate::stream::TunnelStream;
use crate::target::Target;

/// Which end of a tunnel: the one that connected, or the one that was connected to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The websocket's client.
    Client,
    /// The websocket's server.
    Server,
}

/// One end of a tunnel. Clones are the same tunnel; it is closed with the last of them.
#[derive(Clone)]
pub struct Tunnel {
    owner: Arc<Owner>,
}

struct Owner {
    shared: Arc<Shared>,
    options: Options,
}

impl Tunnel {
    /// Starts a tunnel on a connection that has completed the WebSocket handshake (see [`crate::upgrade`]), and
    /// waits for the peer's hello.
    ///
    /// # Errors
    /// The peer times out, or uses another protocol.
    pub async fn start<S>(
        io: S,
        end: End,
        options: Options,
        acceptor: Arc<dyn Acceptor>,
    ) -> Result<Self, TunnelError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let role = match end {
            End::Client => Role::Client,
            End::Server => Role::Server,
        };
        let options = options.sane();
        let socket = WebSocketStream::from_raw_socket(io, role, Some(options.websocket())).await;
        Self::over(socket, end, options, acceptor).await
    }

    pub(crate) async fn over<S>(
        socket: WebSocketStream<S>,
        end: End,
        options: Options,
        acceptor: Arc<dyn Acceptor>,
    ) -> Result<Self, TunnelError>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let shared = Shared::new(end == End::Client, options);
        let tunnel = Tunnel { owner: Arc::new(Owner { shared: shared.clone(), options }) };
        let mut state = shared.state.subscribe();
        let driver = Driver::new(socket, shared.clone(), acceptor, options);
        tokio::spawn(async move {
            let why = driver.await;
            shared.quietly(|session| session.end(why.clone()));
            shared.state.send_replace(State::Ended(why));
        });
        // The driver enforces the hello timeout.
        let greeted = state.wait_for(|state| *state != State::Greeting).await;
        match greeted.as_deref() {
            Ok(State::Ended(why)) => Err(why.clone()),
            Ok(_) => Ok(tunnel),
            Err(_) => Err(TunnelError::Closed),
        }
    }

    /// Opens a stream, and waits until the other end accepts it.
    ///
    /// # Errors
    /// The stream is refused or times out, too many are open, or the tunnel is closed.
    pub async fn open(&self, target: Target) -> Result<TunnelStream, OpenError> {
        let shared = self.owner.shared.clone();
        let id = shared.session(|session| session.open_stream(target))?;
        let stream = TunnelStream { shared, id };
        let opened = poll_fn(|cx| stream.shared.session(|session| session.poll_opened(id, cx)));
        match timeout(self.owner.options.open_timeout, opened).await {
            Ok(opened) => opened.map(|()| stream),
            Err(_) => Err(OpenError::TimedOut),
        }
    }

    /// Closes the tunnel: the reason is sent to the peer, and all streams fail.
    pub fn close(&self, reason: &str) {
        self.owner.shared.session(|session| session.close(reason));
    }

    /// Notifies the peer that this end is shutting down. The tunnel keeps working.
    pub fn leave(&self) {
        self.owner.shared.session(|session| session.leave());
    }

    /// Waits for the peer's shutdown notice; false if the tunnel closes without one.
    pub async fn leaving(&self) -> bool {
        let mut state = self.owner.shared.state.subscribe();
        let said = state.wait_for(|state| matches!(state, State::Leaving | State::Ended(_))).await;
        said.is_ok_and(|state| *state == State::Leaving)
    }

    /// Sends this end's state to the peer; false if the peer is too old to receive it.
    pub fn announce(&self, announcement: Announcement) -> bool {
        self.owner.shared.session(|session| session.announce(announcement))
    }

    /// Watches the peer's latest announcement.
    #[must_use]
    pub fn announcements(&self) -> watch::Receiver<Announcement> {
        self.owner.shared.announced.subscribe()
    }

    /// Pings the peer, and waits for any frame from it: on a busy link the pong queues behind data. The caller sets the
    /// timeout, and watches for the tunnel's end.
    pub async fn ping(&self) {
        let received = self.owner.shared.received.notified();
        self.owner.shared.session(|session| session.ping(0));
        received.await;
    }

    /// Waits until the tunnel closes; returns the reason.
    pub async fn ended(&self) -> TunnelError {
        let mut state = self.owner.shared.state.subscribe();
        match state.wait_for(|state| matches!(state, State::Ended(_))).await.as_deref() {
            Ok(State::Ended(why)) => why.clone(),
            _ => TunnelError::Closed,
        }
    }

    /// Why the tunnel closed, if it has.
    #[must_use]
    pub fn end(&self) -> Option<TunnelError> {
        self.owner.shared.quietly(|session| session.ended().cloned())
    }

    /// The tunnel's statistics.
    #[must_use]
    pub fn status(&self) -> Status {
        self.owner.shared.quietly(|session| session.status())
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.session(|session| session.close("the tunnel is no longer in use"));
    }
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tunnel").field("status", &self.status()).finish_non_exhaustive()
    }
}
