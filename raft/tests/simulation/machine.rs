//! A machine: a clock, a disk, and a member that runs on them in a runtime of
//! its own. It can be paused, and lose its power between any two milliseconds.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use skiff_raft::clock::Clock;
use skiff_raft::disk::{Disk, SimDisk};
use skiff_raft::host::SimHost;
use skiff_raft::node::InitialState;
use skiff_raft::peer::PeerClient;
use skiff_raft::state::{EngineFactory, StateDir};
use skiff_raft::{Node, NodeConfig, Parts};
use skiff_store::Result;
use skiff_store::engine::Engine;
use skiff_store::engine::mem::MemEngine;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::endpoint::{Endpoint, url};
use crate::fuse::{self, Fuse};
use crate::net::{Millis, Net};
use crate::planted::{LyingDisk, Planted, WrongEngine};

/// Where a task leaves what it found.
pub(crate) type Slot<T> = Arc<Mutex<Option<T>>>;

type Engines = Arc<Mutex<BTreeMap<PathBuf, Arc<MemEngine>>>>;

/// One in so many milliseconds the database writes its memory to disk by itself.
const FLUSH_ODDS: u32 = 2000;

/// The time the machine shows to people.
struct WallClock {
    now: Arc<AtomicU64>,
    shift: Arc<AtomicI64>,
}

impl Clock for WallClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn since_epoch(&self) -> Duration {
        let shown = self.now.load(Ordering::Relaxed) as i64 + self.shift.load(Ordering::Relaxed);
        Duration::from_secs(1_700_000_000).saturating_add(Duration::from_millis(shown.max(0) as u64))
    }
}

/// What a paused process finds when it goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// Time went on without it, as where a process is stopped.
    Process,
    /// Its time stood still too, as where a virtual machine is.
    Machine,
}

/// A machine.
pub(crate) struct Machine {
    pub(crate) index: usize,
    seed: u64,
    random: SmallRng,
    boots: u64,
    dir: tempfile::TempDir,
    disk: SimDisk,
    engines: Engines,
    now: Arc<AtomicU64>,
    /// Milliseconds that the wall clock is wrong by.
    pub(crate) shift: Arc<AtomicI64>,
    /// Parts in a thousand that the clock runs too fast.
    pub(crate) haste: i64,
    credit: i64,
    paused: Option<(Millis, Millis, Pause)>,
    /// Milliseconds until a blocking call is done, about.
    pub(crate) disk_delay: u32,
    /// The time from one sync of the log to the next, and until when.
    pub(crate) slow_sync: (Millis, Millis),
    /// Where it is to lose its power.
    pub(crate) fuse: Option<Fuse>,
    /// For how long it is down, where it has lost its power there.
    pub(crate) down: Option<Millis>,
    pub(crate) running: Option<Running>,
    planted: Option<Planted>,
}

/// A process.
pub(crate) struct Running {
    runtime: Runtime,
    host: SimHost,
    started: Slot<Result<Arc<Node>>>,
    stopped: Slot<()>,
    pub(crate) node: Option<Arc<Node>>,
    pub(crate) since: Millis,
}

impl Machine {
    pub(crate) fn new(index: usize, seed: u64, now: Arc<AtomicU64>, planted: Option<Planted>) -> Self {
        let seed = seed.wrapping_mul(31).wrapping_add(index as u64 + 1);
        Self {
            index,
            seed,
            random: SmallRng::seed_from_u64(seed),
            boots: 0,
            dir: scratch(),
            disk: SimDisk::new(seed),
            engines: Engines::default(),
            now,
            shift: Arc::default(),
            haste: 0,
            credit: 0,
            paused: None,
            disk_delay: 1,
            slow_sync: (1, 0),
            fuse: None,
            down: None,
            running: None,
            planted,
        }
    }

    /// The member, once it has started.
    pub(crate) fn node(&self) -> Option<&Arc<Node>> {
        self.running.as_ref()?.node.as_ref()
    }

    pub(crate) fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Where the log lies.
    pub(crate) fn log_dir(&self) -> PathBuf {
        self.dir.path().join("member").join("wal")
    }

    /// True once it knows who it is in the cluster.
    pub(crate) fn is_member(&self) -> bool {
        self.dir.path().join("member").join("metadata").exists()
    }

    /// Throws everything away.
    pub(crate) fn wipe(&mut self) {
        self.boots += 1;
        self.dir = scratch();
        self.disk = SimDisk::new(self.seed.wrapping_add(self.boots << 32));
        self.engines = Engines::default();
    }

    /// Starts the member, of a cluster that began with the machines `first`.
    pub(crate) fn boot(&mut self, net: &Arc<Net>, first: &[usize], state: InitialState) {
        self.boots += 1;
        let host = SimHost::new(self.random.random());
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime");
        // What a start would delete is not to be found by a later state of that name.
        let current = StateDir::current(&self.dir.path().join("member").join("state")).ok().flatten();
        self.engines.lock().retain(|dir, _| Some(dir) == current.as_ref());
        let disk: Arc<dyn Disk> = match self.planted {
            Some(Planted::AckBeforeSync) => Arc::new(LyingDisk(self.disk.clone())),
            _ => Arc::new(self.disk.clone()),
        };
        let errs = self.planted == Some(Planted::WrongState) && self.index == 0;
        let clock = WallClock { now: self.now.clone(), shift: self.shift.clone() };
        let parts = Parts { engines: factory(self.engines.clone(), errs), disk, clock: Arc::new(clock) };
        let config = self.config(first, state);
        let (net, at) = (net.clone(), self.index);
        let connect = move |_cluster, own| {
            let end = Endpoint { net: net.clone(), at, own };
            (end.clone(), Arc::new(end) as Arc<dyn PeerClient>)
        };
        let started: Slot<_> = Slot::default();
        let slot = started.clone();
        host.enter(|| {
            runtime.spawn(async move {
                let node = Node::start(config, parts, connect).await;
                *slot.lock() = Some(node);
            })
        });
        let since = self.now.load(Ordering::Relaxed);
        self.running = Some(Running { runtime, host, started, stopped: Slot::default(), node: None, since });
        self.paused = None;
    }

    /// Small limits, so that a minute sees what takes a day elsewhere.
    fn config(&self, first: &[usize], state: InitialState) -> NodeConfig {
        let mut config = NodeConfig {
            name: format!("m{}", self.index),
            data_dir: self.dir.path().to_path_buf(),
            initial_cluster: first.iter().map(|i| (format!("m{i}"), vec![url(*i)])).collect(),
            initial_state: state,
            advertise_peer_urls: vec![url(self.index)],
            advertise_client_urls: vec![format!("http://10.0.0.{}:2379", self.index)],
            catchup_entries: 20,
            flush_entries: 60,
            flush_interval: Duration::from_secs(20),
            log_segment_bytes: 64 << 10,
            log_cache_bytes: 8 << 10,
            log_limit_bytes: 0,
            disk_reserve: 0,
            corrupt_check_time: Duration::from_secs(7),
            compact_hash_check: true,
            compact_hash_check_time: Duration::from_secs(5),
            ..Default::default()
        };
        config.mvcc.watch_history_bytes = 8 << 10;
        config.mvcc.watcher_queue_bytes = 2 << 10;
        config.mvcc.compaction_batch = 20;
        config
    }

    /// Runs something on the member's runtime.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(running) = &self.running {
            running.host.enter(|| running.runtime.spawn(work));
        }
    }

    /// Stands still until then.
    pub(crate) fn pause(&mut self, now: Millis, until: Millis, pause: Pause) {
        self.paused = Some((now, until, pause));
    }

    /// Goes on, if it stands still.
    pub(crate) fn resume(&mut self, now: Millis) {
        if let Some((_, until, _)) = &mut self.paused {
            *until = now;
        }
    }

    /// When it goes on, if it stands still.
    pub(crate) fn paused_until(&self) -> Option<Millis> {
        self.paused.map(|(_, until, _)| until)
    }

    /// Lets a millisecond pass. Tells how a start that is over now ended.
    pub(crate) fn tick(&mut self, now: Millis) -> Option<Result<()>> {
        let mut jump = 0;
        if let Some((since, until, pause)) = self.paused {
            if now < until {
                return None;
            }
            self.paused = None;
            jump = if pause == Pause::Process { now - since } else { 0 };
        }
        let haste = if self.planted == Some(Planted::HastyLease) { 1000 } else { self.haste };
        self.credit += 1000 + haste;
        let span = self.credit.div_euclid(1000).max(0) as u64;
        self.credit = self.credit.rem_euclid(1000);
        if self.random.random_ratio(1, FLUSH_ODDS) {
            self.engines.lock().values().for_each(|engine| engine.flush().expect("memory takes it"));
        }
        let running = self.running.as_mut()?;
        let (random, delay) = (&mut self.random, self.disk_delay);
        let (period, until) = self.slow_sync;
        let is_syncing = now < until && !(now + self.seed % period).is_multiple_of(period);
        let turn = |name: &'static str| match name {
            "wal-writer" if is_syncing => false,
            "wal-writer" | "blocking" => random.random_ratio(1, delay.max(1)),
            _ => random.random_ratio(3, 4),
        };
        let work = || {
            running.host.enter(|| {
                let in_runtime = running.runtime.enter();
                running.host.work(turn);
                drop(in_runtime);
                running.runtime.block_on(async {
                    if jump > 0 {
                        tokio::time::advance(Duration::from_millis(jump)).await;
                    }
                    tokio::time::sleep(Duration::from_millis(span)).await;
                });
            });
        };
        (self.fuse, self.down) = fuse::with(self.fuse.take(), &self.disk, work);
        let started = running.started.lock().take()?;
        Some(started.map(|node| running.node = Some(node)))
    }

    /// Begins to stop the member in order.
    pub(crate) fn stop(&self) {
        let Some((running, node)) = self.running.as_ref().and_then(|r| Some((r, r.node.clone()?))) else {
            return;
        };
        let stopped = running.stopped.clone();
        self.spawn(async move {
            node.stop().await;
            *stopped.lock() = Some(());
        });
    }

    /// True once it has stopped in order; everything it had queued is written then.
    pub(crate) fn has_stopped(&mut self) -> bool {
        let Some(running) = &mut self.running else { return true };
        if running.stopped.lock().is_none() {
            return false;
        }
        running.host.enter(|| {
            let _in_runtime = running.runtime.enter();
            for _ in 0..1000 {
                if !running.host.work(|_| true) {
                    break;
                }
            }
        });
        true
    }

    /// Ends the process. With the power goes what was not synced.
    pub(crate) fn end(&mut self, power_fails: bool) {
        self.disk = if power_fails { self.disk.crash() } else { self.disk.kill() };
        // The database has no log of its own: what it had not flushed is gone either way.
        let crashed: BTreeMap<_, _> =
            self.engines.lock().iter().map(|(dir, e)| (dir.clone(), Arc::new(e.crashed()))).collect();
        self.engines = Arc::new(Mutex::new(crashed));
        if let Some(Running { runtime, host, node, .. }) = self.running.take() {
            host.enter(|| {
                drop(node);
                drop(runtime);
                host.stop();
            });
        }
        self.paused = None;
    }
}

/// A folder in memory where there is one: nothing of it counts as durable.
fn scratch() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    dir.expect("a directory")
}

fn factory(engines: Engines, errs: bool) -> EngineFactory {
    let open = move |dir: &Path| -> Result<_> {
        let mut engines = engines.lock();
        if let Some(engine) = engines.get(dir) {
            return Ok(engine.clone());
        }
        let has_files = std::fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some());
        let engine = if has_files { MemEngine::open_checkpoint(dir)? } else { MemEngine::new() };
        std::fs::create_dir_all(dir).expect("a directory");
        let engine = Arc::new(engine);
        engines.insert(dir.to_path_buf(), engine.clone());
        Ok(engine)
    };
    Arc::new(move |dir: &Path| {
        let engine = open(dir)?;
        Ok(if errs { Arc::new(WrongEngine::new(engine)) as Arc<dyn Engine> } else { engine })
    })
}
