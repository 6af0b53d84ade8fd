//! Listeners and connections: HTTP/1.1 and HTTP/2 on one port, over TCP or a
//! Unix socket, with TLS or without.

mod access;
mod authority;
mod bind;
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

/// Pause after an accept failed, so that a process without free descriptors
/// does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The word to stop, for any number of listeners and streams.
#[derive(Debug, Clone)]
pub struct Stop(watch::Receiver<bool>);

impl Stop {
    /// A stop signal and its trigger: send `true`.
    pub fn new() -> (watch::Sender<bool>, Stop) {
        let (sender, receiver) = watch::channel(false);
        (sender, Stop(receiver))
    }

    /// The signal as other crates take it: true means stop.
    pub fn receiver(&self) -> watch::Receiver<bool> {
        self.0.clone()
    }

    /// Waits for the word, or for its sender to be gone.
    pub async fn wait(&mut self) {
        let _ = self.0.wait_for(|stop| *stop).await;
    }
}

/// What a port serves.
#[derive(Clone)]
pub struct Port {
    /// Called "client" or "peer" in logs.
    pub name: &'static str,
    /// Answers the requests.
    pub router: Router,
    /// Answers some of gRPC's calls in its place, where the port has them.
    pub direct: Option<Arc<dyn FastPath>>,
    /// TLS, if the port speaks it.
    pub tls: Option<Arc<ServerTls>>,
    /// Called for each request of a client that presented a certificate, to add what the handlers
    /// need of it to the request's extensions.
    pub identify: fn(&ClientIdentity, &mut Extensions),
    /// Settings of its connections.
    pub options: ConnectionOptions,
    /// Bounds the connections of the process.
    pub slots: Arc<Semaphore>,
}

/// Accepts connections until the word to stop; then lets requests under way
/// end and returns when all connections are closed. The caller sets the
/// deadline: connections end when the future is dropped.
pub fn serve(listener: Listener, port: Port, stop: Stop) -> impl Future<Output = ()> + Send {
    serve_either(listener, port, None, stop)
}

/// As [`serve`], where `other` may share the listener: of two ports one has TLS and the other none, and a
/// connection's first byte tells which it is for.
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
            // A connection waits in the kernel's queue until there is room.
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
                        tracing::warn!(%error, port = port.name, "cannot accept a connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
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
