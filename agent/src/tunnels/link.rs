//! The link to one server.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use skiff_token::wire;
use skiff_tunnel::upgrade::{self, ConnectError};
use skiff_tunnel::{Tunnel, TunnelError};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;

use super::TunnelContext;
use super::heartbeat::Heartbeat;
use super::status::{LinkState, LinkStatus};
use crate::address::ServerAddress;
use crate::backoff::Backoff;
use crate::balancer::Report;
use crate::reason::reason;

/// The link to one server.
pub(super) struct Link {
    server: ServerAddress,
    context: TunnelContext,
    status: Arc<Mutex<LinkStatus>>,
}

/// Why there is no tunnel.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("cannot connect: {0}")]
    Connect(#[from] io::Error),
    #[error(transparent)]
    Upgrade(ConnectError),
    #[error("the server refused the tunnel with status {0}: {1}")]
    Refused(u16, String),
    #[error("timed out connecting")]
    Late,
}

impl LinkError {
    /// The implied server health: one that rejects us is up.
    fn report(&self) -> Report {
        match self {
            LinkError::Refused(status, _) if *status < 500 => Report::Up,
            error => Report::Down(error.to_string()),
        }
    }
}

impl Link {
    pub(super) fn new(server: ServerAddress, context: TunnelContext) -> Self {
        let status = LinkStatus {
            server: server.clone(),
            state: LinkState::Connecting,
            connected: 0,
            last_error: None,
        };
        let status = Arc::new(Mutex::new(status));
        context.links.lock().push(status.clone());
        Link { server, context, status }
    }

    /// Maintains a tunnel until it is stopped or the stop sender is dropped.
    pub(super) async fn run(self, mut stop: watch::Receiver<bool>) {
        let options = &self.context.options;
        let mut backoff = Backoff::new(options.retry_first, options.retry_most);
        let heartbeat = Heartbeat { server: &self.server, balancer: self.context.balancer.as_ref() };
        loop {
            self.update(|status| status.state = LinkState::Connecting);
            let connected = tokio::select! {
                connected = timeout(options.connect_timeout, heartbeat.wait_for(self.connect())) => connected,
                () = stopped(&mut stop) => return,
            };
            let why = match connected.unwrap_or(Err(LinkError::Late)) {
                Ok(tunnel) => {
                    let since = Instant::now();
                    let Some(why) = self.stay(&tunnel, &heartbeat, &mut stop).await else { return };
                    if since.elapsed() >= options.steady_after {
                        backoff.reset();
                    }
                    why
                }
                Err(error) => {
                    self.report(error.report());
                    let why = error.to_string();
                    tracing::warn!(server = %self.server, error = %why, "failed to open the tunnel to a server; retrying");
                    why
                }
            };
            self.update(|status| {
                status.state = LinkState::Waiting;
                status.last_error = Some(why);
            });
            // The change may be this server's start.
            let servers_changed = async {
                heartbeat.balancer?.servers_changed().await;
                Some(())
            };
            tokio::select! {
                () = sleep(backoff.pause()) => {}
                Some(()) = servers_changed => backoff.reset(),
                () = stopped(&mut stop) => return,
            }
        }
    }

    /// Waits for the tunnel to close and returns why; `None` if we closed it.
    async fn stay(
        &self,
        tunnel: &Tunnel,
        heartbeat: &Heartbeat<'_>,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<String> {
        tracing::info!(server = %self.server, "the tunnel to a server is up");
        self.report(Report::Up);
        self.update(|status| {
            status.state = LinkState::Connected;
            status.connected += 1;
        });
        let mut leaves = false;
        let mut heartbeats = pin!(heartbeat.run(tunnel));
        loop {
            tokio::select! {
                biased;
                why = tunnel.ended() => return Some(self.lost(&why, leaves)),
                () = stopped(stop) => {
                    tunnel.close("the agent is stopping, or the server is no longer listed");
                    tunnel.ended().await;
                    return None;
                }
                true = tunnel.leaving(), if !leaves => {
                    leaves = true;
                    tracing::info!(server = %self.server, "a server is shutting down; using the others");
                    self.report(Report::Leaving);
                    // The server waits for this to close its port.
                    tunnel.leave();
                }
                never = &mut heartbeats => match never {},
            }
        }
    }

    /// The tunnel closed. A server that announced its shutdown may still drain requests.
    fn lost(&self, why: &TunnelError, left: bool) -> String {
        let why = why.to_string();
        if left {
            tracing::info!(server = %self.server, "a server has stopped; retrying until it is back");
        } else {
            tracing::warn!(server = %self.server, error = %why, "lost the tunnel to a server; reconnecting");
            self.report(Report::Down(why.clone()));
        }
        why
    }

    async fn connect(&self) -> Result<Tunnel, LinkError> {
        let tcp = TcpStream::connect(self.server.dial()).await?;
        tcp.set_nodelay(true)?;
        let mut tls = (*(self.context.tls)()).clone();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let stream = TlsConnector::from(Arc::new(tls)).connect(self.server.name()?, tcp).await?;
        let url = format!("wss://{}{}{}", self.server, wire::PREFIX, wire::CONNECT);
        let TunnelContext { options, acceptor, .. } = &self.context;
        let addresses: Vec<String> = options.addresses.iter().map(ToString::to_string).collect();
        let addresses = HeaderValue::try_from(addresses.join(",")).map_err(io::Error::other)?;
        let headers = [(HeaderName::from_static(wire::NODE_IP), addresses)];
        Ok(upgrade::connect(stream, &url, &headers, options.tunnel, acceptor.clone()).await?)
    }

    fn report(&self, report: Report) {
        if let Some(balancer) = &self.context.balancer {
            balancer.report(&self.server, report);
        }
    }

    fn update(&self, change: impl FnOnce(&mut LinkStatus)) {
        change(&mut self.status.lock());
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.context.links.lock().retain(|status| !Arc::ptr_eq(status, &self.status));
    }
}

impl From<ConnectError> for LinkError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Status(status, text) => LinkError::Refused(status.as_u16(), reason(&text)),
            error => LinkError::Upgrade(error),
        }
    }
}

/// Waits for the stop signal, or for its sender to be dropped.
pub(super) async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
