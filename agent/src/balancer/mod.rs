//! A local load balancer over healthy servers. Upstream: K3s's `pkg/agent/loadbalancer`.
//!
//! Every connection is proxied to the *active* server until it fails or is not ready; the next one then becomes
//! active, and connections to the failed one are closed so that clients notice at once. Servers
//! come from `--server` (the *seed*), the list saved by the last run, and
//! [`Balancer::set_servers`]. If all servers have failed, health is ignored and all are tried in
//! turn.
//!
//! ```text
//! servers.rs   which server is tried next, and what their health is: decides, no I/O
//! selection.rs when to move to a server that is ready, or preferred: decides, no I/O
//! forward.rs   connects and copies
//! probe.rs     looks whether a failed server answers again
//! persist.rs   the list in a file
//! ```
//!
//! The payload is opaque: TLS runs end to end between client and server.

mod forward;
mod options;
mod persist;
mod probe;
mod selection;
mod servers;
mod status;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::address::ServerAddress;
pub use options::BalancerOptions;
pub use selection::Affinity;
pub(crate) use selection::Readiness;
use servers::Servers;
pub use servers::{Health, Report};
pub use status::{BalancerStatus, ServerStatus};

/// Nodes react to a change of the servers at a random moment within this time.
const CHANGE_JITTER: Duration = Duration::from_secs(3);

/// A running balancer. It stops, and closes its connections, when it is dropped.
#[derive(Debug)]
pub struct Balancer {
    shared: Arc<Shared>,
    local_addr: SocketAddr,
    _tasks: JoinSet<()>,
}

/// State shared by the tasks.
#[derive(Debug)]
struct Shared {
    options: BalancerOptions,
    servers: Mutex<Servers>,
    list: watch::Sender<Arc<[ServerAddress]>>,
    /// The revision of the server list that a server announced last.
    servers_revision: watch::Sender<u64>,
    accepted: AtomicU64,
    given_up: AtomicU64,
}

impl Balancer {
    /// Maximum servers in a list; the rest are ignored.
    pub const MAX_SERVERS: usize = 64;

    /// Starts serving the listener, with the seed and the servers saved for that seed.
    ///
    /// # Errors
    /// The listener has no address.
    pub fn start(listener: TcpListener, options: BalancerOptions) -> io::Result<Self> {
        let local_addr = listener.local_addr()?;
        let known =
            options.file.as_deref().map(|file| persist::load(file, &options.seed)).unwrap_or_default();
        let servers = Servers::new(options.seed.clone(), known, options.recover_after);
        let list = watch::Sender::new(servers.list());
        let shared = Arc::new(Shared {
            options,
            servers: Mutex::new(servers),
            list,
            servers_revision: watch::Sender::new(0),
            accepted: AtomicU64::new(0),
            given_up: AtomicU64::new(0),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(forward::run(listener, shared.clone()));
        tasks.spawn(probe::run(shared.clone()));
        if let Some(file) = shared.options.file.clone() {
            tasks.spawn(persist::run(file, shared.options.seed.clone(), shared.list.subscribe()));
        }
        Ok(Balancer { shared, local_addr, _tasks: tasks })
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// A handle for updating the servers.
    #[must_use]
    pub fn handle(&self) -> BalancerHandle {
        BalancerHandle { shared: self.shared.clone() }
    }

    /// See [`BalancerHandle::set_servers`].
    pub fn set_servers(&self, servers: Vec<ServerAddress>) {
        self.handle().set_servers(servers);
    }

    /// Sets which server is preferred. Without an affinity, the active one stays for as long as it is ready.
    pub fn set_affinity(&self, affinity: Affinity) {
        self.shared.servers.lock().set_affinity(affinity);
    }

    /// Watches the server list, which is never empty.
    #[must_use]
    pub fn servers(&self) -> watch::Receiver<Arc<[ServerAddress]>> {
        self.shared.list.subscribe()
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> BalancerStatus {
        self.shared.status()
    }
}

/// Updates a balancer's servers and their health.
#[derive(Clone, Debug)]
pub struct BalancerHandle {
    shared: Arc<Shared>,
}

impl BalancerHandle {
    /// Replaces the list and closes connections to removed servers, except the seed, which stays as
    /// a last resort. An empty list is ignored.
    pub fn set_servers(&self, mut servers: Vec<ServerAddress>) {
        if servers.len() > Balancer::MAX_SERVERS {
            tracing::warn!(
                count = servers.len(),
                "too many servers listed; using the first {}",
                Balancer::MAX_SERVERS
            );
            servers.truncate(Balancer::MAX_SERVERS);
        }
        let mut known = self.shared.servers.lock();
        if known.set(servers) {
            self.shared.list.send_replace(known.list());
        }
    }

    /// Reports a server's health, for example when a tunnel connects or breaks.
    pub fn report(&self, server: &ServerAddress, report: Report) {
        self.shared.servers.lock().reported(server, report);
    }

    pub(crate) fn set_readiness(&self, server: &ServerAddress, readiness: Readiness) {
        self.shared.servers.lock().set_readiness(server, readiness, Instant::now());
    }

    pub(crate) fn needs_heartbeat(&self, server: &ServerAddress) -> bool {
        self.shared.servers.lock().needs_heartbeat(server, Instant::now())
    }

    pub(crate) fn heartbeat_answered(&self, server: &ServerAddress, sent: Instant) {
        self.shared.servers.lock().heartbeat_answered(server, sent, Instant::now());
    }

    pub(crate) fn set_servers_revision(&self, revision: u64) {
        self.shared.servers_revision.send_if_modified(|known| std::mem::replace(known, revision) != revision);
    }

    /// Resolves shortly after a server has joined, started or left, counted from this call.
    pub(crate) fn servers_changed(&self) -> impl Future<Output = ()> {
        let mut revision = self.shared.servers_revision.subscribe();
        let jitter = CHANGE_JITTER.mul_f64(rand::rng().random_range(0.0..1.0));
        async move {
            // `self` holds the sender.
            let _ = revision.changed().await;
            sleep(jitter).await;
        }
    }
}
