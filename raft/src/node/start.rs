//! Starting and stopping a node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::RaftNetworkFactory;
use openraft::errors::{InitializeError, RaftError};
use skiff_store::aside;
use skiff_store::engine::Engine;
use skiff_store::error::{Error, NodeError, Result};
use skiff_store::mvcc::{EntryOutcome, Mvcc};
use tokio::sync::Semaphore;

use super::bootstrap::bootstrap;
use super::contact::Contact;
use super::core::{Core, End};
use super::proposer::{self, Proposer};
use super::read_index::{self, Reads};
use super::{
    Node, NodeConfig, cluster, corruption, election, force, health, heartbeat, leases, log_place, membership,
    tasks, version,
};
use crate::clock::Clock;
use crate::codec;
use crate::disk::Disk;
use crate::host::{self, SimHost, Turn, Worker};
use crate::lessor::Lessor;
use crate::log_store::LogStore;
use crate::metrics::METRICS;
use crate::peer::PeerClient;
use crate::snapshot::SnapshotDir;
use crate::state::{Applier, EngineFactory, Replacing, Shared, StateDir, StateMachine};
use crate::tokens::Tokens;
use crate::types::{MemberNode, TypeConfig, log_id};
use crate::wal::{Wal, WalOptions};
use crate::watch;

/// Large reads at a time; more wait.
const HEAVY_READS: usize = 8;
/// How long the log may take to stop; what it acknowledged is durable anyway.
const SHUTDOWN: Duration = Duration::from_secs(5);
/// How long a stop may take to hand leadership over: three votes are synced one after the other.
const HANDOVER: Duration = Duration::from_millis(2500);

/// What a node stands on: all of it can be simulated.
pub struct Parts {
    /// Opens the database that holds the state.
    pub engines: EngineFactory,
    /// The disk of the log.
    pub disk: Arc<dyn Disk>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

impl Node {
    /// Starts a member. Returns once it has recovered its own state; a leader
    /// may not be known yet.
    ///
    /// `connect` makes the network for a cluster id and a member id; it is
    /// called with zeros for a member that still has to ask for its own.
    ///
    /// # Errors
    /// Where the data directory cannot be used or is damaged, or where this
    /// member does not belong to the cluster.
    pub async fn start<N>(
        config: NodeConfig,
        parts: Parts,
        connect: impl Fn(u64, u64) -> (N, Arc<dyn PeerClient>),
    ) -> Result<Arc<Self>>
    where
        N: RaftNetworkFactory<TypeConfig>,
        N::Network: openraft::network::NetSnapshot<TypeConfig, SnapshotData = SnapshotDir>,
    {
        let raft_config = Arc::new(config.raft()?);
        let mut start = bootstrap(&config, connect(0, 0).1.as_ref(), parts.disk.as_ref()).await?;
        let (cluster_id, member_id) = (start.metadata.cluster_id, start.metadata.member_id);
        tracing::info!(
            cluster = format!("{cluster_id:x}"),
            member = format!("{member_id:x}"),
            "starting a member"
        );
        METRICS.id.with_label_values(&[&format!("{member_id:x}")]).set(1);
        METRICS.quota_backend_bytes.set(config.quota().unwrap_or(0));

        let member_dir = config.data_dir.join("member");
        let log_dir = log_place::find(&config, &mut start.metadata, &member_dir, parts.disk.as_ref())?;
        let mut wal_options = WalOptions::new(&log_dir);
        wal_options.slow_sync = Duration::from_secs(1);
        wal_options.segment_bytes = config.log_segment_bytes;
        wal_options.cache_bytes = config.log_cache_bytes;
        let (state, wal) = {
            let (root, engines) = (member_dir.join("state"), parts.engines.clone());
            let (mut mvcc_config, disk) = (config.mvcc.clone(), parts.disk.clone());
            let has_threads = SimHost::current().is_none();
            mvcc_config.watch_threads &= has_threads;
            host::blocking(move || {
                let (dir, engine) = StateDir::open(root, engines)?;
                let (mvcc, wal) =
                    open(|| Mvcc::open(engine.clone(), mvcc_config), disk, wal_options, has_threads)?;
                Ok(((dir, engine, mvcc), wal))
            })
            .await?
        };
        let (dir, engine, mvcc) = state;
        if let Some(host) = SimHost::current() {
            host.employ("watch", watch_worker(&mvcc));
        }
        let (applied, members) = codec::decode_position(mvcc.position())?;
        check_gap(wal.purged().map(|id| id.index), applied.map(|id| id.index), &member_dir)?;
        check_log(wal.vote().is_some() || wal.last().is_some(), applied.is_some(), &member_dir)?;
        let mut log = LogStore::new(wal.clone());
        force::apply(&config, &mut start.metadata, &member_dir, &mut log, (applied, &members)).await?;
        let before: BTreeSet<u64> = members.nodes().map(|(id, _)| *id).collect();
        let (network, peers) = connect(cluster_id, member_id);
        if config.initial_corrupt_check && applied.is_some() {
            let patience = config.request_timeout();
            corruption::initial(&mvcc, member_id, &members, peers.as_ref(), patience).await?;
        }
        let shared =
            Arc::new(Shared::new(mvcc.clone(), applied, members, (config.flush_bytes, config.flush_entries)));
        let lessor = Arc::new(Lessor::new(parts.clock.clone(), mvcc.leases()));
        let tail = wal.last().map(|id| log_id(id.term, id.index));
        let replayed = tail.map_or(0, |tail| tail.index);
        let tokens = Arc::new(Tokens::new(parts.clock.clone(), config.token_ttl, replayed));
        let observer = {
            let (lessor, tokens) = (lessor.clone(), tokens.clone());
            Box::new(move |outcome: &EntryOutcome| {
                lessor.apply(&outcome.leases);
                tokens.apply(&outcome.tokens);
            })
        };
        let applier = Arc::new(Applier::start(shared.clone(), observer, config.slow_apply)?);
        let dir = Arc::new(dir);
        let hashes = Arc::new(corruption::HashBook::default());
        let weak: Arc<dyn Engine> = engine;
        let replacing = {
            let (lessor, mvcc, hashes) = (lessor.clone(), mvcc.clone(), hashes.clone());
            let tokens = tokens.clone();
            Replacing {
                before: Arc::new(move || tokens.clear()),
                after: Arc::new(move || {
                    lessor.reset(mvcc.leases());
                    hashes.clear();
                }),
            }
        };
        let weak = Arc::downgrade(&weak);
        let machine = StateMachine::new(shared.clone(), applier, dir.clone(), weak, replacing);
        let raft = openraft::Raft::new(member_id, raft_config, network, log, machine.clone())
            .await
            .map_err(|e| Error::Storage(format!("failed to recover the WAL: {e}")))?;
        machine.set_running();

        let (proposer, queue) = Proposer::new(config.pending_limit);
        let (reads, read_queue) = Reads::new();
        let core = Arc::new(Core {
            cluster_id,
            member_id,
            raft,
            shared,
            wal,
            state_dir: dir,
            lessor,
            tokens,
            peers,
            contact: Contact::new(parts.clock.clone(), config.rpc_timeout()),
            health: Default::default(),
            may_lack_log: AtomicBool::new(replayed == 0 && applied.is_none_or(|at| at.index == 0)),
            clock: parts.clock,
            proposer,
            reads,
            metadata: parking_lot::Mutex::new(start.metadata),
            leader: watch::Sender::new(0),
            term: Default::default(),
            learner: AtomicBool::new(false),
            counted: AtomicBool::new(false),
            published: watch::Sender::new(false),
            changing: Default::default(),
            ended: watch::Sender::new(None),
            locations: Default::default(),
            snapshot_fault: Default::default(),
            log_dir,
            disk: Default::default(),
            hashes,
            config,
        });
        spawn_tasks(&core, queue, read_queue, before);
        let campaigning = match start.initial {
            Some(members) => initialize(&core, members).await?,
            None => false,
        };
        tokio::spawn(election::run(core.clone(), campaigning));
        Ok(Arc::new(Node {
            tail,
            recovered: Default::default(),
            core,
            heavy_reads: Arc::new(Semaphore::new(HEAVY_READS)),
            receiving: Default::default(),
        }))
    }

    /// Hands leadership over, if this member leads and another can: requests
    /// under way then find a leader while this member still forwards them.
    pub async fn hand_over(&self) {
        if !self.core.is_stopping() && self.core.is_leader() {
            hand_over(&self.core, |_| true).await;
        }
    }

    /// Stops the member: hands leadership over, ends all requests, and makes
    /// the state durable, so that the next start has nothing to replay.
    pub async fn stop(&self) {
        let core = &self.core;
        self.hand_over().await;
        if !core.is_stopping() && !core.is_leader() {
            core.proposer.finish_forwarded().await;
        }
        core.end(End::Stopped);
        // In a task of its own: after a shutdown that was cancelled, every call into openraft panics.
        let raft = core.raft().clone();
        let shutdown = tokio::spawn(async move { raft.shutdown().await });
        match tokio::time::timeout(SHUTDOWN, shutdown).await.map(Result::flatten) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the WAL did not stop cleanly"),
            Err(_) => tracing::warn!("the WAL did not stop in time"),
        }
        let (mvcc, wal) = (core.shared.mvcc.clone(), core.wal.clone());
        let closed = host::blocking(move || {
            mvcc.close_watches(NodeError::Stopped.into());
            let flushed = mvcc.flush().and_then(|_| mvcc.save_index());
            wal.close();
            flushed
        });
        if let Err(error) = closed.await {
            tracing::warn!(%error, "failed to flush the state; the log will be replayed at the next start");
        }
    }
}

/// Opens the state and the log; at the same time where there are threads.
fn open(
    state: impl FnOnce() -> Result<Arc<Mvcc>>,
    disk: Arc<dyn Disk>,
    options: WalOptions,
    has_threads: bool,
) -> Result<(Arc<Mvcc>, Wal)> {
    let dir = options.dir.clone();
    // One that is missing beside a state must not be begun.
    if !has_threads || !log_place::holds_log(disk.as_ref(), &dir)? {
        let mvcc = state()?;
        log_place::check_present(disk.as_ref(), &dir, mvcc.applied_index() > 0)?;
        return Ok((mvcc, Wal::open(disk, options).map_err(wal_error)?));
    }
    let (log, mvcc) = aside("skiff-open-log", || Wal::open(disk, options).map_err(wal_error), state)?;
    // What is wrong about the state is told first.
    Ok((mvcc?, log?))
}

/// What serves watchers on a machine without threads.
fn watch_worker(mvcc: &Arc<Mvcc>) -> Worker {
    let mvcc = Arc::downgrade(mvcc);
    Box::new(move || match mvcc.upgrade() {
        Some(mvcc) if mvcc.step_watches() => Turn::Worked,
        Some(_) => Turn::Idle,
        None => Turn::Ended,
    })
}

fn spawn_tasks(
    core: &Arc<Core>,
    queue: proposer::Queue,
    reads: read_index::ReadQueue,
    members: BTreeSet<u64>,
) {
    tokio::spawn(tasks::observe(core.clone()));
    tokio::spawn(tasks::follow_membership(core.clone(), members));
    tokio::spawn(tasks::ask_if_removed(core.clone()));
    tokio::spawn(heartbeat::run(core.clone()));
    tokio::spawn(super::fast_failover::run(core.clone()));
    tokio::spawn(proposer::run(core.clone(), queue));
    tokio::spawn(read_index::run(core.clone(), reads));
    tokio::spawn(leases::run(core.clone()));
    tokio::spawn(membership::run(core.clone()));
    tokio::spawn(version::run(core.clone()));
    tokio::spawn(super::disk::run(core.clone()));
    tokio::spawn(corruption::periodic(core.clone()));
    tokio::spawn(corruption::at_compactions(core.clone()));
    tokio::spawn(tasks::compact(core.clone()));
    tokio::spawn(tasks::flush(core.clone()));
    tokio::spawn(tasks::sweep(core.clone()));
    core.spawn(tasks::publish(core.clone()));
}

/// Gives an empty log its first membership. All members of a new cluster do
/// it with the same one, which is safe; one that has a log already does not.
/// Answers whether it was empty: this member campaigns then.
async fn initialize(core: &Arc<Core>, members: std::collections::BTreeMap<u64, MemberNode>) -> Result<bool> {
    match core.raft().initialize(members).await {
        Ok(()) => Ok(true),
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
        Err(e) => Err(Error::Other(format!("failed to initialize the log: {e}"))),
    }
}

/// Hands leadership to the connected voter that has most of the log, of those that may have it.
pub(super) async fn hand_over(core: &Arc<Core>, may: impl Fn(u64) -> bool) {
    use openraft::async_runtime::WatchReceiver;
    let replication = core.raft().metrics().borrow_watched().replication.clone().unwrap_or_default();
    let voters: Vec<u64> = core.membership().voter_ids().collect();
    let best = replication
        .into_iter()
        .filter(|(id, at)| *id != core.member_id && at.is_some() && voters.contains(id) && may(*id))
        .max_by_key(|(id, at)| (health::is_connected(core, *id), at.map(|at| at.index)))
        .map(|(id, _)| id);
    if let Some(to) = best
        && let Err(error) = cluster::transfer(core, to, HANDOVER).await
    {
        tracing::warn!(%error, "failed to transfer leadership; the other members will hold an election");
    }
}

/// Refuses a state from which the log does not go on: what lies between was
/// applied once and is lost, as when the state's files were cut or replaced.
pub(crate) fn check_gap(
    purged: Option<u64>,
    applied: Option<u64>,
    member_dir: &std::path::Path,
) -> Result<()> {
    match purged {
        Some(purged) if applied.is_none_or(|applied| applied < purged) => Err(Error::Corruption(format!(
            "{}: the state ends with log entry {}, but the log begins after entry {purged}: part of the state \
             is lost; restore a snapshot, or remove this member and add it again with an empty data directory",
            member_dir.join("state").display(),
            applied.unwrap_or(0),
        ))),
        _ => Ok(()),
    }
}

/// Refuses a state beside an empty log, as when the log's files were deleted:
/// with them the member lost what it had promised to the others.
fn check_log(written: bool, applied: bool, member_dir: &std::path::Path) -> Result<()> {
    if written || !applied {
        return Ok(());
    }
    Err(Error::Corruption(format!(
        "{}: the WAL is missing, including this member's vote; restore a snapshot, or remove this member \
         and add it again with an empty data directory",
        member_dir.join("wal").display(),
    )))
}

pub(crate) fn wal_error(error: crate::wal::Error) -> Error {
    if error.is_corruption() {
        Error::Corruption(error.to_string())
    } else {
        Error::Storage(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_without_its_log_is_refused() {
        let dir = std::path::Path::new("member");
        for (written, applied) in [(true, true), (true, false), (false, false)] {
            assert!(check_log(written, applied, dir).is_ok());
        }
        let error = check_log(false, true, dir).unwrap_err();
        assert!(matches!(&error, Error::Corruption(text) if text.contains("member/wal")), "{error}");
    }

    #[test]
    fn a_state_older_than_the_log_is_refused() {
        let dir = std::path::Path::new("member");
        assert!(check_gap(None, None, dir).is_ok());
        assert!(check_gap(Some(7), Some(7), dir).is_ok());
        assert!(check_gap(Some(7), Some(9), dir).is_ok());
        for lost in [None, Some(6)] {
            let error = check_gap(Some(7), lost, dir).unwrap_err();
            assert!(matches!(&error, Error::Corruption(text) if text.contains("after entry 7")), "{error}");
        }
    }
}
