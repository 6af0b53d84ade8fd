//! Accepts connections and proxies them.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use crate::address::ServerAddress;
use crate::backoff::Backoff;

const COPY_BYTES: usize = 16 << 10;
/// Backoff after a round in which all servers failed.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Delay after a failed accept: file descriptors may be short.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A draining connection is closed once its client has sent nothing for this long, so that no request is likely in flight.
const DRAIN_QUIET: Duration = Duration::from_secs(2);
/// It is closed after this long in any case.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to a server, and the signals that end it.
struct Upstream {
    address: ServerAddress,
    server: TcpStream,
    closed: watch::Receiver<()>,
    drained: watch::Receiver<()>,
}

/// The bytes that a connection has carried.
#[derive(Default)]
struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
}

impl Traffic {
    async fn quiet(&self) {
        loop {
            let before = self.sent.load(Ordering::Relaxed);
            sleep(DRAIN_QUIET).await;
            if self.sent.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }

    fn is_unanswered(&self) -> bool {
        self.sent.load(Ordering::Relaxed) > 0 && self.received.load(Ordering::Relaxed) == 0
    }
}

/// Accepts while polled; dropping it closes its connections.
pub(super) async fn run(listener: TcpListener, shared: Arc<Shared>) {
    let places = Arc::new(Semaphore::new(shared.options.max_connections.clamp(1, Semaphore::MAX_PERMITS)));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(place) = places.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((client, _)) => {
                shared.accepted.fetch_add(1, Ordering::Relaxed);
                connections.spawn(carry(client, shared.clone(), place));
            }
            Err(error) => {
                tracing::warn!(%error, "load balancer failed to accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn carry(mut client: TcpStream, shared: Arc<Shared>, _place: OwnedSemaphorePermit) {
    let _ = client.set_nodelay(true);
    let Some(Upstream { address, mut server, mut closed, mut drained }) = connect(&shared).await else {
        shared.given_up.fetch_add(1, Ordering::Relaxed);
        return;
    };
    let traffic = Traffic::default();
    let supervise = async {
        sleep(shared.options.dial_timeout).await;
        if traffic.is_unanswered() {
            shared.servers.lock().unanswered(&address);
        }
        let _ = drained.changed().await;
        let _ = timeout(DRAIN_TIMEOUT, traffic.quiet()).await;
    };
    tokio::select! {
        _ = copy(&mut client, &mut server, &traffic, shared.options.half_closed_timeout) => {}
        () = supervise => {}
        // The server failed or was removed.
        _ = closed.changed() => {}
    }
}

/// Copies both ways until both directions close, one fails, or the half-close timeout expires: a
/// half-closed connection would otherwise hold its slot forever.
async fn copy(
    client: &mut TcpStream,
    server: &mut TcpStream,
    traffic: &Traffic,
    half_closed: Duration,
) -> io::Result<()> {
    let (client_reader, client_writer) = client.split();
    let (server_reader, server_writer) = server.split();
    let mut up = pin!(one_way(client_reader, server_writer, &traffic.sent));
    let mut down = pin!(one_way(server_reader, client_writer, &traffic.received));
    let rest: Pin<&mut (dyn Future<Output = io::Result<()>> + Send)> = tokio::select! {
        ended = &mut up => ended.map(|()| down as _)?,
        ended = &mut down => ended.map(|()| up as _)?,
    };
    timeout(half_closed, rest).await?
}

async fn one_way(mut reader: ReadHalf<'_>, mut writer: WriteHalf<'_>, bytes: &AtomicU64) -> io::Result<()> {
    let mut buffer = vec![0; COPY_BYTES];
    while let count @ 1.. = reader.read(&mut buffer).await? {
        bytes.fetch_add(count as u64, Ordering::Relaxed);
        writer.write_all(&buffer[..count]).await?;
    }
    writer.shutdown().await
}

/// Connects to the first reachable server.
async fn connect(shared: &Shared) -> Option<Upstream> {
    let until = Instant::now() + shared.options.give_up_after;
    let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
    loop {
        // The order may change during a dial.
        let next = |tried: &[ServerAddress]| {
            shared.servers.lock().candidates().into_iter().find(|address| !tried.contains(address))
        };
        let mut tried = Vec::new();
        while let Some(address) = next(&tried) {
            tried.push(address.clone());
            let Some(drained) = shared.servers.lock().drainer(&address) else { continue };
            let Some(mut closed) = shared.servers.lock().closer(&address) else { continue };
            let dialled = tokio::select! {
                dialled = dial(&address, shared.options.dial_timeout) => dialled,
                // Another connection found it unreachable.
                _ = closed.changed() => continue,
            };
            match dialled {
                Ok(server) => {
                    shared.servers.lock().connected(&address);
                    return Some(Upstream { address, server, closed, drained });
                }
                Err(error) => shared.servers.lock().failed(&address, error.to_string()),
            }
        }
        let pause = backoff.pause();
        if Instant::now() + pause > until {
            return None;
        }
        sleep(pause).await;
    }
}

/// Dials with a timeout.
pub(super) async fn dial(address: &ServerAddress, within: Duration) -> io::Result<TcpStream> {
    let late = || io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {within:?}"));
    let tcp = timeout(within, TcpStream::connect(address.dial())).await.map_err(|_| late())??;
    not_itself(&tcp)?;
    // An unsupported option only delays dead-peer detection, so ignore errors.
    let _ = tcp.set_nodelay(true);
    let _ = notice_death(&tcp);
    Ok(tcp)
}

/// Rejects a TCP self-connection, which happens when dialing a closed local port that the kernel
/// also picks as the source port. It would never be closed.
fn not_itself(tcp: &TcpStream) -> io::Result<()> {
    if tcp.local_addr()? == tcp.peer_addr()? {
        return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused"));
    }
    Ok(())
}

/// TCP keepalive: detects a dead server within a minute.
fn notice_death(tcp: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_socket_keepalive(tcp, true)?;
    sockopt::set_tcp_keepidle(tcp, Duration::from_secs(30))?;
    sockopt::set_tcp_keepintvl(tcp, Duration::from_secs(10))?;
    sockopt::set_tcp_keepcnt(tcp, 3)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_connection_to_itself_is_no_server() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let own = socket.local_addr().unwrap();
        let itself = socket.connect(own).await.unwrap();
        assert!(not_itself(&itself).is_err());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        assert!(not_itself(&TcpStream::connect(listener.local_addr().unwrap()).await.unwrap()).is_ok());
    }
}
