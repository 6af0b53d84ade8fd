//! Starts a member, reports it ready, and shuts it down on a signal. Upstream: etcd's `server/embed/etcd.go`.

use std::sync::Arc;
use std::time::Duration;

use skiff_kine_api::{TokenKind, Tracing, compactor};
use skiff_raft::Node;
use skiff_store::pb::etcdserverpb::RangeRequest;
use skiff_store::{Error, NodeError, Store, StoreExt};
use skiff_telemetry::{otlp, profiling};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::adapters;
use super::member::{self, Member};
use crate::config::{Config, Endpoint, Listen};
use crate::process;
use skiff_net::serve::{Access, ConnectionOptions, Listener, Port, Serves, Stop, bind, serve, serve_either};
use skiff_net::tls::{PeerClientTls, ServerTls};

/// Timeout for in-flight requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for flushing the log and the state.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of the readiness probe.
const READY_INTERVAL: Duration = Duration::from_millis(20);

/// Everything that is opened before the member starts, so that a used port or
/// a bad certificate is reported before anything is written.
struct Opened {
    client: Vec<Bound>,
    client_http: Vec<Bound>,
    metrics: Vec<Bound>,
    peer: Vec<(Endpoint, Listener)>,
    client_tls: Option<Arc<ServerTls>>,
    peer_tls: Option<Arc<ServerTls>>,
    peer_client_tls: Option<Arc<PeerClientTls>>,
    tokens: TokenKind,
    tracing: Option<(Tracing, otlp::Exporter)>,
}

/// A listener of clients with its URL, and a second one where it serves both http and https.
struct Bound {
    url: Endpoint,
    other: Option<Endpoint>,
    listener: Listener,
}

/// Binds each socket once.
fn bind_shared(urls: &[Endpoint], reuse_port: bool) -> Result<Vec<Bound>, String> {
    let mut all: Vec<Bound> = Vec::new();
    for url in urls {
        match all.iter_mut().find(|bound| bound.url.same_socket(url)) {
            Some(bound) => bound.other = Some(url.clone()),
            None => all.push(Bound { url: url.clone(), other: None, listener: bind(url, reuse_port)? }),
        }
    }
    Ok(all)
}

/// Runs a member until a signal or a fatal error.
pub(super) async fn run(config: Config) -> Result<(), String> {
    if config.enable_pprof {
        profiling::start();
    }
    let mut signals =
        process::Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let mut running = tokio::select! {
        started = Running::start(config) => started?,
        name = signals.next() => {
            tracing::info!(signal = name, "received signal during startup; exiting");
            return Ok(());
        }
    };
    let ended = {
        let watch = supervise(&running.config, &running.member, &mut signals);
        tokio::pin!(watch);
        watch.await
    };
    tokio::select! {
        () = running.stop() => {}
        name = signals.next() => tracing::warn!(signal = name, "received a second signal; exiting immediately"),
    }
    ended
}

/// A running member with its ports: of `skiff etcd`, or a part of a server.
pub(crate) struct Running {
    config: Config,
    member: Member,
    ports: Ports,
    _locks: (process::DirLock, Option<process::DirLock>),
}

impl Running {
    /// Locks, opens and starts everything; a leader may not be known yet.
    ///
    /// # Errors
    /// A directory or port is in use, a certificate is unusable, the data is corrupt, or this member does not
    /// belong to the cluster.
    pub(crate) async fn start(mut config: Config) -> Result<Running, String> {
        skiff_raft::offline::refuse_etcd_data_dir(&config.data_dir).map_err(|error| error.to_string())?;
        let lock = process::lock_dir("data directory", &config.data_dir)?;
        let log_lock =
            config.wal_dir.as_ref().map(|dir| process::lock_dir("log directory", dir)).transpose()?;
        let opened = open(&mut config)?;
        tracing::info!(
            name = config.name,
            data_dir = %config.data_dir.display(),
            etcd_version = skiff_kine_api::ETCD_VERSION,
            skiff_version = skiff_kubelet::VERSION,
            "starting"
        );
        let member = member::start(&config, opened.peer_client_tls.clone()).await?;
        let ports = Ports::start(&config, opened, &member);
        Ok(Running { config, member, ports, _locks: (lock, log_lock) })
    }

    /// The member.
    pub(crate) fn node(&self) -> Arc<Node> {
        self.member.node()
    }

    /// Waits until the member stops on its own.
    ///
    /// # Errors
    /// Why, unless it was stopped.
    pub(crate) async fn ended(&self) -> Result<(), String> {
        self.member.ended().await
    }

    /// Transfers leadership, drains requests, and closes the store.
    pub(crate) async fn stop(&mut self) {
        stop(&mut self.ports, &self.member).await;
    }
}

fn open(config: &mut Config) -> Result<Opened, String> {
    let hosts = |urls: &[Endpoint]| {
        urls.iter().map(Endpoint::tls_name).filter(|host| !host.is_empty()).collect::<Vec<_>>()
    };
    let fixtures = config.data_dir.join("fixtures");
    config.client_tls.prepare(&fixtures.join("client"), &hosts(&config.listen.client))?;
    config.peer_tls.prepare(&fixtures.join("peer"), &hosts(&config.listen.peer))?;
    if config.peer_tls.auto {
        tracing::warn!("--peer-auto-tls encrypts peer traffic, but does not authenticate peers");
    }
    let bind_all = |urls: &[Endpoint]| {
        urls.iter()
            .map(|url| Ok((url.clone(), bind(url, config.listen.reuse_port)?)))
            .collect::<Result<Vec<_>, String>>()
    };
    Ok(Opened {
        client: bind_shared(&config.listen.client, config.listen.reuse_port)?,
        client_http: bind_shared(&config.listen.client_http, config.listen.reuse_port)?,
        metrics: bind_shared(&config.listen.metrics, config.listen.reuse_port)?,
        peer: bind_all(&config.listen.peer)?,
        client_tls: ServerTls::new(&config.client_tls)?,
        peer_tls: ServerTls::new(&config.peer_tls)?,
        peer_client_tls: PeerClientTls::new(&config.peer_tls)?,
        tokens: config.auth.tokens.load()?,
        tracing: config.tracing.as_ref().map(adapters::start_tracing).transpose()?,
    })
}

fn client_options(listen: &Listen) -> ConnectionOptions {
    ConnectionOptions {
        max_concurrent_streams: listen.max_concurrent_streams,
        keepalive_interval: listen.keepalive_interval,
        keepalive_timeout: listen.keepalive_timeout,
        min_ping_interval: Some(listen.min_ping_interval),
        ..ConnectionOptions::for_kine()
    }
}

fn peer_options() -> ConnectionOptions {
    ConnectionOptions {
        max_concurrent_streams: 1024,
        keepalive_interval: Duration::from_secs(5),
        keepalive_timeout: Duration::from_secs(5),
        min_ping_interval: None, // only our own transport connects here
        stream_window: skiff_raft::transport::SERVER_STREAM_WINDOW,
        connection_window: skiff_raft::transport::SERVER_CONNECTION_WINDOW,
        inline: true,
    }
}

/// The listeners of a running member, and their stop signals.
struct Ports {
    clients: JoinSet<()>,
    stop_clients: tokio::sync::watch::Sender<bool>,
    peers: JoinSet<()>,
    stop_peers: tokio::sync::watch::Sender<bool>,
}

impl Ports {
    fn start(config: &Config, mut opened: Opened, member: &Member) -> Ports {
        let (stop_clients, stop) = Stop::new();
        let (stop_peers, peers_stop) = Stop::new();
        let mut clients = JoinSet::new();
        let slots = Arc::new(Semaphore::new(process::connection_slots()));
        let options = client_options(&config.listen);
        let mut api = member::api_config(config, opened.tokens);
        // Clients would cancel their watches on a "no leader" error right after a start.
        let first_leader_wait = api.request_timeout;
        api.tracing = opened.tracing.take().map(|(tracing, exporter)| {
            clients.spawn(exporter.run(stop.receiver()));
            tracing
        });
        let (mut whole, direct) =
            skiff_kine_api::served(member.store(), member.cluster(), api.clone(), stop.receiver());
        if config.enable_pprof {
            whole = whole.merge(profiling::routes());
        }
        let metrics = skiff_kine_api::metrics_router(member.store(), member.cluster(), api);
        let at_client = if opened.client_http.is_empty() { Serves::All } else { Serves::Grpc };
        let each = [
            ("client", &whole, Some(adapters::fast_path(direct)), opened.client, Some(at_client)),
            ("client", &whole, None, opened.client_http, Some(Serves::Http)),
            ("metrics", &metrics, None, opened.metrics, None),
        ];
        for (name, router, direct, listeners, serves) in each {
            let port_of = |url: &Endpoint| {
                let tls = opened.client_tls.clone().filter(|_| url.scheme.tls());
                let access = Access::new(&config.host_whitelist, tls.is_some());
                let access = match serves {
                    Some(serves) => access.with_origins(&config.cors).serving(serves),
                    None => access,
                };
                let router = access.guard(router.clone());
                tracing::info!(%url, "serving {name} traffic");
                Port {
                    name,
                    router,
                    direct: direct.clone(),
                    tls,
                    identify: adapters::identify,
                    options: options.clone(),
                    slots: slots.clone(),
                }
            };
            for Bound { url, other, listener } in listeners {
                let (port, other) = (port_of(&url), other.as_ref().map(port_of));
                let (mut leader, mut stop) = (member.store().leader(), stop.clone());
                clients.spawn(async move {
                    if name == "client" {
                        let known =
                            tokio::time::timeout(first_leader_wait, leader.wait_for(|leader| *leader != 0));
                        tokio::select! {
                            _ = known => {}
                            () = stop.wait() => {}
                        }
                    }
                    serve_either(listener, port, other, stop).await;
                });
            }
        }
        clients.spawn(compactor::run(member.store(), config.auto_compaction, stop.receiver()));
        let mut peers = JoinSet::new();
        for (url, listener) in opened.peer {
            let tls = opened.peer_tls.clone().filter(|_| url.scheme.tls());
            let options = peer_options();
            let port = Port {
                name: "peer",
                router: member.peer_router(),
                direct: None,
                tls,
                identify: adapters::identify,
                options,
                slots: slots.clone(),
            };
            tracing::info!(%url, "serving peer traffic");
            peers.spawn(serve(listener, port, peers_stop.clone()));
        }
        Ports { clients, stop_clients, peers, stop_peers }
    }
}

/// Reports the member ready, then waits for a signal or for the member to stop.
async fn supervise(config: &Config, member: &Member, signals: &mut process::Signals) -> Result<(), String> {
    let ready = async {
        member.published().await;
        ready(member.store()).await;
    };
    tokio::pin!(ready);
    let mut reported = false;
    loop {
        tokio::select! {
            () = &mut ready, if !reported => {
                reported = true;
                let urls: Vec<String> = config.listen.client.iter().map(ToString::to_string).collect();
                tracing::info!(urls = urls.join(","), "ready to serve client requests");
                process::notify("READY=1");
            }
            name = signals.next() => {
                tracing::info!(signal = name, "received signal; shutting down");
                process::notify("STOPPING=1");
                return Ok(());
            }
            ended = member.ended() => return ended,
        }
    }
}

/// Waits until a leader is known and a linearizable read succeeds.
async fn ready(store: Arc<dyn Store>) {
    let mut leader = store.leader();
    loop {
        if leader.wait_for(|leader| *leader != 0).await.is_err() {
            return std::future::pending().await; // the member has ended
        }
        let probe = RangeRequest {
            key: bytes::Bytes::from_static(b"\0"),
            limit: 1,
            keys_only: true,
            ..Default::default()
        };
        match store.range(probe).await {
            // A learner serves no reads, and is as ready as it can be.
            Ok(_) | Err(Error::Node(NodeError::NotSupportedForLearner)) => return,
            Err(error) => tracing::debug!(%error, "not ready yet"),
        }
        tokio::time::sleep(READY_INTERVAL).await;
    }
}

/// Shuts down in the least disruptive order: transfer leadership, drain clients, close the log, and close the
/// peer port last.
async fn stop(ports: &mut Ports, member: &Member) {
    if tokio::time::timeout(TRANSFER_TIMEOUT, member.hand_over()).await.is_err() {
        tracing::warn!("leadership transfer timed out; the other members will hold an election");
    }
    ports.stop_clients.send_replace(true);
    if tokio::time::timeout(DRAIN_TIMEOUT, process::join_all(&mut ports.clients)).await.is_err() {
        tracing::warn!("timed out draining requests; cancelling the rest");
        ports.clients.shutdown().await;
    }
    if tokio::time::timeout(CLOSE_TIMEOUT, member.close()).await.is_err() {
        tracing::warn!("timed out closing the log; it is replayed at the next start");
    }
    ports.stop_peers.send_replace(true);
    if tokio::time::timeout(Duration::from_secs(1), process::join_all(&mut ports.peers)).await.is_err() {
        ports.peers.shutdown().await;
    }
    tracing::info!("stopped");
}
