//! Listeners and connections: HTTP/1.1 and HTTP/2 on one port, over TCP or a Unix socket, with or without TLS.
//! Upstream: etcd's `server/embed/serve.go`.

mod access;
mod authority;
mod bind;
mod body;
mod coalesce;
mod connection;
mod frames;
mod hpack;
mod keepalive;
mod pings;
mod requests;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Extensions;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use access::is_grpc;
pub use access::{Access, Serves};
pub use bind::{Listener, bind, bind_private};
pub use connection::{ClientIdentity, ConnectionOptions, FastPath, ResponseFuture};

use crate::tls::ServerTls;

/// Delay after a failed accept, so that a process that is out of file descriptors does not spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A shutdown signal, shared by any number of listeners and streams.
#[derive(Debug, Clone)]
pub struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Creates the signal and its trigger: send `true` to stop.
    pub fn new() -> (watch::Sender<bool>, Stop) {
        let (sender, receiver) = watch::channel(false);
        (sender, Stop(receiver))
    }

    /// The underlying channel: `true` means stop.
    pub fn receiver(&self) -> watch::Receiver<bool> {
        self.0.clone()
    }

    /// Waits until the signal is sent or its sender is dropped.
    pub async fn wait(&mut self) {
        let _ = self.0.wait_for(|stop| *stop).await;
    }
}

/// What a port serves.
#[derive(Clone)]
pub struct Port {
    /// The name in logs, such as "client" or "peer".
    pub name: &'static str,
    /// Handles the requests.
    pub router: Router,
    /// Handles some gRPC calls instead of the router.
    pub direct: Option<Arc<dyn FastPath>>,
    /// The TLS configuration; `None` for plain text.
    pub tls: Option<Arc<ServerTls>>,
    /// Called for each request of a client that presented a certificate, to add what the handlers
    /// need of it to the request's extensions.
    pub identify: fn(&ClientIdentity, &mut Extensions),
    /// Settings of its connections.
    pub options: ConnectionOptions,
    /// Limits the number of connections of the whole process.
    pub slots: Arc<Semaphore>,
}

/// Accepts connections until `stop`, then drains in-flight requests and returns when all connections are
/// closed. The caller sets the deadline: dropping the future closes the connections.
pub fn serve(listener: Listener, port: Port, stop: Stop) -> impl Future<Output = ()> + Send {
    serve_either(listener, port, None, stop)
}

/// Like [`serve`], but `other` may share the listener: one port has TLS, the other does not, and the first byte
/// of a connection selects between them.
pub fn serve_either(
    listener: Listener,
    port: Port,
    other: Option<Port>,
    stop: Stop,
) -> impl Future<Output = ()> + Send {
    let mut stopping = stop.clone();
    async move {
        let mut connections = JoinSet::new();
        loop {
            // A connection waits in the listen backlog until a slot is free.
            let slot = tokio::select! {
                () = stopping.wait() => break,
                slot = port.slots.clone().acquire_owned() => match slot {
                    Ok(slot) => slot,
                    Err(_) => break,
                },
            };
            tokio::select! {
                () = stopping.wait() => break,
                accepted = listener.accept() => match accepted {
                    Ok(socket) => {
                        let run = connection::run(socket, port.clone(), other.clone(), stop.clone());
                        connections.spawn(async move {
                            run.await;
                            drop(slot);
                        });
                    }
                    Err(error) => {
                        tracing::warn!(%error, port = port.name, "failed to accept a connection");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
            }
            while connections.try_join_next().is_some() {}
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
    }
}

#[cfg(test)]
mod tests;
