//! Makes the node answer at the cluster DNS addresses, and repairs what somebody removes.
//!
//! Queries are served by a process of their own, or else a thread: a flood takes no time from the kubelet or the API
//! server, and their load delays no answer.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode};
use skiff_health::{Area, Check};
use skiff_nftables::{CommandError, Nft, delete_table};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::process::{child, handover};
use crate::resolver::Resolver;
use crate::server::Server;
use crate::sockets::Sockets;
use crate::{PORT, blocking, route, rules};

/// Our sockets take the first free one. They are unassigned, and privileged, so that no user's process gets the
/// pods' queries while the agent is down.
const PORTS: RangeInclusive<u16> = 290..=299;
/// How often routes and rules are checked, and a failure is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a server that has stopped is started again.
const RESTART_PAUSE: Duration = Duration::from_millis(250);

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
pub(crate) async fn keep(
    resolver: &Arc<Resolver>,
    inherited: Vec<Sockets>,
    report: impl Fn(String),
) -> Infallible {
    let mut listener = Listener { sockets: inherited, ..Listener::new(resolver.clone()) };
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
        if let Ok(error) = timeout(CHECK_INTERVAL, listener.stopped()).await {
            tracing::warn!(%error, "cluster DNS: the server has stopped; restarting it");
            sleep(RESTART_PAUSE).await;
        }
    }
}

pub(crate) async fn remove() -> Result<(), ListenError> {
    route::retain(&[]).await.map_err(ListenError::DeleteRoutes)?;
    if let Some(nft) = blocking(Nft::find).await {
        nft.apply(&delete_table("inet", rules::TABLE)).await?;
    }
    Ok(())
}

/// What answers at the sockets.
enum Serving {
    /// The task that is connected to it.
    Process(JoinSet<io::Error>),
    /// It ends when this is dropped.
    Thread(oneshot::Receiver<io::Error>),
}

pub(crate) struct Listener {
    resolver: Arc<Resolver>,
    /// `None` until it has been looked for.
    nft: Option<Option<Nft>>,
    sockets: Vec<Sockets>,
    serving: Option<Serving>,
    /// Whether the table has been written for `sockets`.
    written: bool,
    pruned: bool,
}

impl Listener {
    pub(crate) fn new(resolver: Arc<Resolver>) -> Listener {
        Listener { resolver, nft: None, sockets: Vec::new(), serving: None, written: false, pruned: false }
    }

    /// Does whatever is missing. An address that fails holds up no other.
    pub(crate) async fn reconcile(&mut self) -> Vec<ListenError> {
        let (addresses, mut errors) = (self.resolver.config.addresses.clone(), Vec::new());
        if self.nft.is_none() {
            self.nft = Some(blocking(Nft::find).await);
        }
        let mut routed = Vec::new();
        for &address in &addresses {
            if !self.sockets.iter().any(|pair| pair.address.ip() == address) {
                errors.extend(self.listen(address).err());
            }
            match route::add(address).await {
                Ok(()) => routed.push(address),
                Err(error) => errors.push(ListenError::AddRoute(address, error)),
            }
        }
        if self.serving.is_none() && !self.sockets.is_empty() {
            self.serving = self.start().await.map_err(|error| errors.push(ListenError::Thread(error))).ok();
        }
        if let Some(Some(nft)) = &self.nft {
            let bound: Vec<_> = self.sockets.iter().map(|pair| pair.address).collect();
            let probed = bound.iter().map(SocketAddr::ip).find(|address| routed.contains(address));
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
                let written = rules::write(nft, &bound).await;
                self.written = written.map_err(|error| errors.push(error.into())).is_ok();
            }
        }
        if !self.pruned {
            let pruned = route::retain(&addresses).await;
            self.pruned = pruned.map_err(|error| errors.push(ListenError::DeleteRoutes(error))).is_ok();
        }
        errors
    }

    fn listen(&mut self, address: IpAddr) -> Result<(), ListenError> {
        // Without nft, port 53 itself serves a host that has no other DNS server.
        let ports = if matches!(self.nft, Some(Some(_))) { PORTS } else { PORT..=PORT };
        let (mut at, last) = (SocketAddr::new(address, *ports.start()), *ports.end());
        let sockets = loop {
            match Sockets::bind(at) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && at.port() < last => {
                    at.set_port(at.port() + 1)
                }
                bound => break bound.map_err(|error| ListenError::Bind(at, error))?,
            }
        };
        self.sockets.push(sockets);
        (self.serving, self.written) = (None, false);
        Ok(())
    }

    async fn start(&self) -> io::Result<Serving> {
        for pair in &self.sockets {
            tracing::info!(address = %pair.address.ip(), "serving the cluster's DNS");
        }
        if let Some(path) = &self.resolver.config.control_socket {
            match child::start(&self.resolver, &self.sockets).await {
                Ok(task) => return Ok(Serving::Process(task)),
                Err(error) => {
                    tracing::warn!(%error, "cluster DNS: cannot start its process, so it stops when Skiff does")
                }
            }
            handover::stop(path).await;
        }
        let sockets = self.sockets.iter().map(Sockets::try_clone).collect::<io::Result<_>>()?;
        start_thread(self.resolver.clone(), sockets).map(Serving::Thread)
    }

    /// Waits until the server stops by itself. Cancel safe.
    async fn stopped(&mut self) -> io::Error {
        let error = match &mut self.serving {
            Some(Serving::Process(task)) => child::ended(task).await,
            Some(Serving::Thread(failure)) => failure.await.unwrap_or_else(io::Error::other),
            None => std::future::pending().await,
        };
        self.serving = None;
        error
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

fn start_thread(resolver: Arc<Resolver>, sockets: Vec<Sockets>) -> io::Result<oneshot::Receiver<io::Error>> {
    let (mut failed, failure) = oneshot::channel();
    std::thread::Builder::new().name("skiff-dns".to_owned()).spawn(move || {
        let server = Server::new(resolver);
        let serve = async {
            tokio::select! {
                Err(error) = server.serve(&sockets) => Err(error),
                () = failed.closed() => Ok(()),
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Err(error) = runtime.and_then(|runtime| runtime.block_on(serve)) {
            let _ = failed.send(error);
        }
    })?;
    Ok(failure)
}
