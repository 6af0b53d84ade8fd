//! Serves queries by UDP and TCP, within limits. CoreDNS: `core/dnsserver`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hickory_proto::op::ResponseCode;
use parking_lot::Mutex;
use tokio::net::tcp::ReadHalf;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::exchange::{read_frame, write_frame};
use crate::limit::{Limit, Permit, Throttle};
use crate::resolver::{Pending, Resolution, Resolver};
use crate::sockets::Sockets;
use crate::wire::{Answer, MAX_QUERY, Request, Transport};
use crate::{exporter, metrics, resolv_conf};

/// Queries that wait for upstream servers.
pub(crate) const MAX_FORWARDS: usize = 1000;
pub(crate) const MAX_FORWARDS_PER_CLIENT: usize = 250;
pub(crate) const GUARANTEED_FORWARDS: usize = 8;
pub(crate) const MAX_CONNECTIONS: usize = 256;
pub(crate) const MAX_CONNECTIONS_PER_CLIENT: usize = 64;
pub(crate) const GUARANTEED_CONNECTIONS: usize = 2;
/// The time for a whole query to arrive, and for a whole response to be taken.
pub(crate) const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// Queries of one connection that wait for upstream servers; then it is not read.
const MAX_PIPELINED: usize = 16;
/// The pause after an error of a listening socket, as when file descriptors run out.
const ERROR_PAUSE: Duration = Duration::from_millis(50);
const DRAIN_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct Server {
    resolver: Arc<Resolver>,
    forwards: Arc<Limit>,
    connections: Arc<Limit>,
    warnings: Throttle,
    draining: watch::Sender<bool>,
    /// Connections that a drain has stopped between two queries.
    released: Mutex<Vec<TcpStream>>,
}

enum Admitted {
    Now(Answer),
    Later(Box<Pending>, Permit),
}

impl Server {
    pub(crate) fn new(resolver: Arc<Resolver>) -> Arc<Server> {
        Arc::new(Server {
            resolver,
            forwards: Limit::new(MAX_FORWARDS, MAX_FORWARDS_PER_CLIENT, GUARANTEED_FORWARDS),
            connections: Limit::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_CLIENT, GUARANTEED_CONNECTIONS),
            warnings: Throttle::default(),
            draining: watch::Sender::new(false),
            released: Mutex::default(),
        })
    }

    /// Serves the sockets and the metrics, and watches the node's resolvers. Queries that it has read are answered
    /// even after a drop.
    pub(crate) async fn serve(self: &Arc<Self>, sockets: &[Sockets]) -> io::Result<Infallible> {
        let mut tasks = JoinSet::new();
        for pair in sockets {
            let Sockets { udp, tcp, .. } = pair.try_clone()?;
            tasks.spawn(self.clone().serve_udp(udp.try_into()?));
            tasks.spawn(self.clone().serve_tcp(tcp.try_into()?));
        }
        let config = &self.resolver.config;
        let addresses: BTreeSet<IpAddr> = config.addresses.iter().chain(&config.node_ips).copied().collect();
        for address in addresses {
            tasks.spawn(exporter::run(self.resolver.clone(), address));
        }
        tokio::select! {
            Some(Err(panic)) = tasks.join_next() => Err(io::Error::other(panic)),
            never = resolv_conf::follow(&self.resolver) => Ok(never),
        }
    }

    /// Answers the queries that it has begun to read, within [`TCP_TIMEOUT`]. `pass_on` gets the open connections.
    pub(crate) async fn drain(&self, pass_on: impl AsyncFn(Vec<TcpStream>)) {
        self.draining.send_replace(true);
        let drained = async {
            let mut is_done = false;
            while !is_done {
                sleep(DRAIN_INTERVAL).await;
                is_done = self.forwards.is_unused() && self.connections.is_unused();
                let released = std::mem::take(&mut *self.released.lock());
                pass_on(released).await;
            }
        };
        let _ = timeout(TCP_TIMEOUT, drained).await;
    }

    fn admit(&self, request: &Request, client: IpAddr) -> Admitted {
        if !self.resolver.serves(client) {
            return Admitted::Now(Answer::error(ResponseCode::Refused));
        }
        match self.resolver.resolve(request) {
            Resolution::Answered(answer) => {
                self.resolver.log(client, request, &answer);
                Admitted::Now(answer)
            }
            Resolution::Pending(pending) => match self.acquire(&self.forwards, client, "forwarded queries") {
                Some(permit) => Admitted::Later(pending, permit),
                None => Admitted::Now(Answer::error(ResponseCode::Refused)),
            },
        }
    }

    fn acquire(&self, limit: &Arc<Limit>, client: IpAddr, what: &str) -> Option<Permit> {
        let permit = limit.acquire(client);
        if permit.is_none() && self.warnings.allows() {
            tracing::warn!(%client, "refusing a DNS client: too many {what} at once");
        }
        permit
    }

    /// Encodes and counts a response; returns whether there is one. The node's own probes are not counted.
    fn encode(&self, client: IpAddr, request: &Request, answer: &Answer, response: &mut Vec<u8>) -> bool {
        let (is_encoded, probe) = (request.encode(answer, response).is_ok(), &self.resolver.probe);
        let is_probe = request
            .query()
            .is_ok_and(|query| query.query_type == probe.query_type && query.name == probe.name);
        if is_encoded && !is_probe {
            metrics::responded(client, request, answer.code, response.len());
        }
        is_encoded
    }

    /// The response to a query that upstream servers answer.
    async fn forward(&self, request: Request, pending: Box<Pending>, permit: Permit) -> Option<Vec<u8>> {
        let (answer, mut response) = (self.resolver.forward(pending).await, Vec::new());
        self.resolver.log(permit.client, &request, &answer);
        self.encode(permit.client, &request, &answer, &mut response).then_some(response)
    }

    /// A response that cannot be sent at once is dropped, so that one slow client holds up no other.
    pub(crate) async fn serve_udp(self: Arc<Self>, socket: UdpSocket) -> Infallible {
        let socket = Arc::new(socket);
        // The reactor knows only after its first turn that the socket can be written.
        let _ = socket.writable().await;
        let (mut packet, mut response) = (vec![0; MAX_QUERY], Vec::new());
        loop {
            let Ok((length, client)) = socket.recv_from(&mut packet).await else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            let Some(request) = Request::decode(&packet[..length], Transport::Udp) else { continue };
            match self.admit(&request, client.ip()) {
                Admitted::Now(answer) => {
                    if self.encode(client.ip(), &request, &answer, &mut response) {
                        let _ = socket.try_send_to(&response, client);
                    }
                }
                Admitted::Later(pending, permit) => {
                    let (server, socket) = (self.clone(), socket.clone());
                    tokio::spawn(async move {
                        if let Some(response) = server.forward(request, pending, permit).await {
                            let _ = socket.try_send_to(&response, client);
                        }
                    });
                }
            }
        }
    }

    pub(crate) async fn serve_tcp(self: Arc<Self>, listener: TcpListener) -> Infallible {
        loop {
            let Ok((stream, client)) = listener.accept().await else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            self.serve_connection(stream, client.ip());
        }
    }

    pub(crate) fn serve_connection(self: &Arc<Self>, mut stream: TcpStream, client: IpAddr) {
        if self.resolver.serves(client)
            && let Some(permit) = self.acquire(&self.connections, client, "TCP connections")
        {
            let server = self.clone();
            tokio::spawn(async move {
                let _permit = permit;
                if let Ok(true) = server.converse(&mut stream, client).await {
                    server.released.lock().push(stream);
                }
            });
        }
    }

    /// `None` if a drain comes first; then no byte has been read.
    async fn next_packet(&self, reader: &mut ReadHalf<'_>) -> io::Result<Option<Vec<u8>>> {
        let (mut draining, mut first) = (self.draining.subscribe(), [0]);
        let drain = async { draining.wait_for(|draining| *draining).await.is_ok() };
        tokio::select! {
            biased;
            _ = drain => Ok(None),
            _ = reader.peek(&mut first) => read_frame(reader, MAX_QUERY).await.map(Some),
        }
    }

    /// Answers pipelined queries in the order in which their answers are known (RFC 7766). Says whether a drain has
    /// released the connection.
    async fn converse(&self, stream: &mut TcpStream, client: IpAddr) -> io::Result<bool> {
        let is_released = &AtomicBool::new(false);
        stream.set_nodelay(true)?;
        let (reader, mut writer) = stream.split();
        // A stream, so that a query that has half arrived is not lost when a response is ready first.
        let queries = futures::stream::unfold(reader, |mut reader| async move {
            let packet = timeout(TCP_TIMEOUT, self.next_packet(&mut reader)).await.ok()?.ok()?;
            is_released.store(packet.is_none(), Ordering::Relaxed);
            Some((Request::decode(&packet?, Transport::Tcp)?, reader))
        });
        let mut queries = std::pin::pin!(queries.fuse());
        let mut forwards = FuturesUnordered::new();
        loop {
            let response = tokio::select! {
                Some(request) = queries.next(), if forwards.len() < MAX_PIPELINED => match self.admit(&request, client) {
                    Admitted::Now(answer) => {
                        let mut response = Vec::new();
                        self.encode(client, &request, &answer, &mut response).then_some(response)
                    }
                    Admitted::Later(pending, permit) => {
                        forwards.push(self.forward(request, pending, permit));
                        None
                    }
                },
                Some(response) = forwards.next() => response,
                else => return Ok(is_released.load(Ordering::Relaxed)),
            };
            if let Some(response) = response {
                timeout(TCP_TIMEOUT, write_frame(&mut writer, &response)).await??;
            }
        }
    }
}
