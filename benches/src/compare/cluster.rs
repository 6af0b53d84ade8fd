//! The servers of one peer that run while something is measured.

use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use skiff_store::pb::etcdserverpb as pb;

use super::peer::{Peer, Place};
use super::server::Server;
use crate::client::{Access, Connection, Method};
use crate::gauge::{self, Spent};

/// Servers that write less than so many bytes in this time have settled.
const SETTLED: Duration = Duration::from_millis(500);
const NOTHING: u64 = 1 << 20;
const LONGEST_SETTLING: Duration = Duration::from_secs(60);
/// Names that nobody used.
static FRESH: AtomicU64 = AtomicU64::new(0);
const PORTS: Range<u64> = 11_000..31_000;
static NEXT_PORT: AtomicU64 = AtomicU64::new(0);

/// One or several servers that know each other.
pub(super) struct Cluster {
    pub(super) servers: Vec<Server>,
}

impl Cluster {
    /// Starts servers below a directory, and waits until they answer.
    pub(super) async fn start(peer: &Peer, dir: &Path, count: usize, traced: bool) -> Result<Self, String> {
        let mut places = Vec::new();
        // Held until all are chosen: no two are the same.
        let mut held = Vec::new();
        for number in 1..=count {
            let (client_port, peer_port) = (free_port(&mut held)?, free_port(&mut held)?);
            let fresh = format!("bench{}x{}", std::process::id(), FRESH.fetch_add(1, Ordering::Relaxed));
            let name = format!("m{number}");
            places.push(Place { dir: dir.join(&name), name, client_port, peer_port, fresh });
        }
        drop(held);
        let server = |place| Server::new(peer, place, &places, traced);
        let mut cluster = Cluster { servers: places.iter().map(server).collect() };
        for server in &mut cluster.servers {
            server.start()?;
        }
        for server in &mut cluster.servers {
            server.ready().await?;
        }
        Ok(cluster)
    }

    /// Waits until the servers write nothing by themselves: they may make files ready that they
    /// need later, which is no cost of the first requests.
    pub(super) async fn settle(&self) -> Result<(), String> {
        let begun = Instant::now();
        let mut before = self.spent()?.written;
        while begun.elapsed() < LONGEST_SETTLING {
            tokio::time::sleep(SETTLED).await;
            let now = self.spent()?.written;
            if now - before < NOTHING {
                break;
            }
            before = now;
        }
        Ok(())
    }

    /// How to get at all of them.
    pub(super) fn access(&self) -> Arc<Access> {
        Arc::new(Access::plain(self.servers.iter().map(Server::address).collect()))
    }

    /// What all of them cost so far.
    pub(super) fn spent(&self) -> Result<Spent, String> {
        self.servers.iter().try_fold(Spent::default(), |sum, server| Ok(sum + gauge::spent(server.pid()?)?))
    }

    /// The calls of all of them that had the disk write.
    pub(super) fn syncs(&self) -> Result<u64, String> {
        self.servers.iter().map(|server| super::syncs::count(&server.trace())).sum()
    }

    /// The number of the server that leads.
    pub(super) async fn leader(&self) -> Result<usize, String> {
        for (number, server) in self.servers.iter().enumerate() {
            let access = server.access();
            let asked = async {
                let mut connection = Connection::open(&access, &access.addresses[0]).await?;
                connection.call::<pb::StatusResponse>(Method::Status, &pb::StatusRequest {}).await
            };
            let status = asked.await.map_err(|e| format!("failed to query the leader: {e}"))?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(number);
            }
        }
        Err("no leader".to_owned())
    }
}

/// A port that nobody listens on, now or a moment later: the kernel gives none of this range to
/// outgoing connections, of which a load has many.
fn free_port(held: &mut Vec<TcpListener>) -> Result<u16, String> {
    let own = u64::from(std::process::id()) * 101;
    for _ in 0..PORTS.end - PORTS.start {
        let port =
            PORTS.start + (own + NEXT_PORT.fetch_add(1, Ordering::Relaxed)) % (PORTS.end - PORTS.start);
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", port as u16)) {
            held.push(listener);
            return Ok(port as u16);
        }
    }
    Err(format!("no free port between {} and {}", PORTS.start, PORTS.end))
}
