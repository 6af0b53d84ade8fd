//! Makes the node answer at the cluster DNS addresses, and repairs what somebody removes.
//!
//! Queries are served on a thread of their own: a flood takes no time from the kubelet or the API server, and
//! their load delays no answer.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode};
use skiff_health::{Area, Check};
use skiff_nftables::{CommandError, Nft, delete_table};
use socket2::{Domain, Socket, Type};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::resolver::Resolver;
use crate::server::Server;
use crate::{PORT, blocking, route, rules};

/// Our sockets take the first free one. They are unassigned, and privileged, so that no user's process gets the
/// pods' queries while the agent is down.
const PORTS: RangeInclusive<u16> = 290..=299;
/// How often routes and rules are checked, and a failure is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes of datagrams that may wait in each direction, as far as the host allows.
const UDP_BUFFER: usize = 1 << 20;
/// The same for each connection, whose buffers would otherwise grow to megabytes.
const TCP_BUFFER: usize = 64 << 10;
const BACKLOG: i32 = 256;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ListenError {
    #[error("cannot listen on {0}: {1}")]
    Bind(SocketAddr, io::Error),
    #[error("cannot add the local route of {0}: {1}")]
    AddRoute(IpAddr, io::Error),
    #[error("cannot delete stale local routes: {0}")]
    DeleteRoutes(io::Error),
    #[error("cannot write the nftables table {table}: {0}", table = rules::TABLE)]
    Rules(#[from] CommandError),
    #[error("the serving thread failed: {0}")]
    Thread(io::Error),
}

/// Serves until it is dropped. `report` gets each new cause for which an address is not served.
pub(crate) async fn keep(resolver: &Arc<Resolver>, report: impl Fn(String)) -> Infallible {
    let mut listener = Listener::new(resolver.clone());
    let mut reported = Vec::new();
    let check = Check::new(Area::Node);
    loop {
        let problems: Vec<_> = listener.reconcile().await.iter().map(ToString::to_string).collect();
        for problem in problems.iter().filter(|problem| !reported.contains(*problem)) {
            tracing::warn!("cluster DNS: {problem}. Retrying");
            report(format!("Pods on this node may have no DNS: {problem}"));
        }
        check.set(problems.iter().map(|problem| format!("pods may have no DNS: {problem}")));
        reported = problems;
        sleep(CHECK_INTERVAL).await;
    }
}

pub(crate) async fn remove() -> Result<(), ListenError> {
    route::retain(&[]).await.map_err(ListenError::DeleteRoutes)?;
    if let Some(nft) = blocking(Nft::find).await {
        nft.apply(&delete_table("inet", rules::TABLE)).await?;
    }
    Ok(())
}

pub(crate) struct Listener {
    resolver: Arc<Resolver>,
    /// `None` until it has been looked for.
    nft: Option<Option<Nft>>,
    /// The addresses of our sockets.
    bound: Vec<SocketAddr>,
    /// Hands sockets to the serving thread, which ends when this is dropped.
    thread: Option<tokio::sync::mpsc::Sender<(UdpSocket, TcpListener)>>,
    /// Whether the table has been written for `bound`.
    written: bool,
    pruned: bool,
}

impl Listener {
    pub(crate) fn new(resolver: Arc<Resolver>) -> Listener {
        Listener { resolver, nft: None, bound: Vec::new(), thread: None, written: false, pruned: false }
    }

    /// Does whatever is missing. An address that fails holds up no other.
    pub(crate) async fn reconcile(&mut self) -> Vec<ListenError> {
        let (addresses, mut errors) = (self.resolver.config.addresses.clone(), Vec::new());
        if self.nft.is_none() {
            self.nft = Some(blocking(Nft::find).await);
        }
        if self.thread.as_ref().is_some_and(|thread| thread.is_closed()) {
            errors.push(ListenError::Thread(io::Error::other("it has ended")));
            (self.thread, self.bound) = (None, Vec::new());
        }
        let mut routed = Vec::new();
        for &address in &addresses {
            if !self.bound.iter().any(|bound| bound.ip() == address) {
                errors.extend(self.listen(address).await.err());
            }
            match route::add(address).await {
                Ok(()) => routed.push(address),
                Err(error) => errors.push(ListenError::AddRoute(address, error)),
            }
        }
        if let Some(Some(nft)) = &self.nft {
            let probed = self.bound.iter().map(SocketAddr::ip).find(|address| routed.contains(address));
            if let (true, Some(address)) = (self.written, probed)
                && !self.is_redirected(address).await
            {
                tracing::info!(
                    "cluster DNS: a probe got no answer; restoring the nftables table {}",
                    rules::TABLE
                );
                self.written = false;
            }
            if !self.written {
                let written = nft.apply(&rules::script(&self.bound)).await;
                self.written = written.map_err(|error| errors.push(error.into())).is_ok();
            }
        }
        if !self.pruned {
            let pruned = route::retain(&addresses).await;
            self.pruned = pruned.map_err(|error| errors.push(ListenError::DeleteRoutes(error))).is_ok();
        }
        errors
    }

    async fn listen(&mut self, address: IpAddr) -> Result<(), ListenError> {
        // Without nft, port 53 itself serves a host that has no other DNS server.
        let ports = if matches!(self.nft, Some(Some(_))) { PORTS } else { PORT..=PORT };
        let (mut at, last) = (SocketAddr::new(address, *ports.start()), *ports.end());
        let sockets = loop {
            match bind(at) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && at.port() < last => {
                    at.set_port(at.port() + 1)
                }
                bound => break bound.map_err(|error| ListenError::Bind(at, error))?,
            }
        };
        let thread = match self.thread.take() {
            Some(thread) => thread,
            None => start_thread(self.resolver.clone()).await.map_err(ListenError::Thread)?,
        };
        let _ = self.thread.insert(thread).send(sockets).await;
        self.bound.push(at);
        self.written = false;
        tracing::info!(%address, "serving the cluster's DNS");
        Ok(())
    }

    /// Whether a query to port 53 reaches us, and not nobody or the host's own server. This costs less than running nft.
    async fn is_redirected(&self, address: IpAddr) -> bool {
        let probe = async {
            let local: IpAddr =
                if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            let socket = tokio::net::UdpSocket::bind((local, 0)).await.ok()?;
            socket.connect((address, PORT)).await.ok()?;
            let mut query = Message::new(rand::random(), MessageType::Query, OpCode::Query);
            query.add_query(self.resolver.probe.clone());
            socket.send(&query.to_vec().ok()?).await.ok()?;
            let mut packet = vec![0; 512];
            let length = socket.recv(&mut packet).await.ok()?;
            Message::from_vec(&packet[..length]).ok()
        };
        timeout(PROBE_TIMEOUT, probe)
            .await
            .ok()
            .flatten()
            .is_some_and(|response| !response.answers.is_empty())
    }
}

fn bind(at: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let open = |kind: Type| {
        let socket = Socket::new(Domain::for_address(at), kind, None)?;
        socket.set_nonblocking(true)?;
        // No interface has the address.
        if at.is_ipv4() { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) }?;
        // For TCP this allows connections in TIME_WAIT; for UDP it would share the port.
        socket.set_reuse_address(kind == Type::STREAM)?;
        socket.bind(&at.into()).map(|()| socket)
    };
    let (udp, tcp) = (open(Type::DGRAM)?, open(Type::STREAM)?);
    for (socket, bytes) in [(&udp, UDP_BUFFER), (&tcp, TCP_BUFFER)] {
        socket.set_recv_buffer_size(bytes)?;
        socket.set_send_buffer_size(bytes)?;
    }
    tcp.listen(BACKLOG)?;
    Ok((udp.into(), tcp.into()))
}

async fn start_thread(
    resolver: Arc<Resolver>,
) -> io::Result<tokio::sync::mpsc::Sender<(UdpSocket, TcpListener)>> {
    let (sender, mut sockets) = tokio::sync::mpsc::channel::<(UdpSocket, TcpListener)>(1);
    let serve = async move {
        let (server, mut tasks) = (Server::new(resolver), JoinSet::new());
        loop {
            let (udp, tcp) = tokio::select! {
                Some(_panicked) = tasks.join_next() => return Ok(()),
                sockets = sockets.recv() => match sockets {
                    Some(sockets) => sockets,
                    None => return io::Result::Ok(()),
                },
            };
            tasks.spawn(server.clone().serve_udp(udp.try_into()?));
            tasks.spawn(server.clone().serve_tcp(tcp.try_into()?));
        }
    };
    let (started, start) = oneshot::channel();
    std::thread::Builder::new().name("skiff-dns".to_owned()).spawn(move || {
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                drop(started);
                if let Err(error) = runtime.block_on(serve) {
                    tracing::warn!(%error, "cluster DNS: cannot serve a socket");
                }
            }
            Err(error) => drop(started.send(error)),
        }
    })?;
    start.await.map_or(Ok(sender), Err)
}
