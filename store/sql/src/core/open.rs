//! Putting the parts of a store together.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64};

use skiff_store::auth::SimpleTokens;
use skiff_store::clock::Clock;
use skiff_store::mvcc::Mvcc;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{Error, NodeError, Result};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use super::db_clock::DbClock;
use super::engines::{self, Engines};
use super::failover::{self, Accept, Position};
use super::failure::Failure;
use super::health::DatabaseHealth;
use super::hold::Hold;
use super::jobs::Job;
use super::leases::{self, KeepAlives};
use super::position_file::{self, Saved};
use super::reads::{self, Reads};
use super::replica::{self, Replica};
use super::tail::Tail;
use super::writer::Writer;
use super::{
    Core, blocking, compaction, foreign, generators, head, housekeeping, load, log, preflight, repair,
    replica_disk, resurrected, schema, space, store_error, supervise, sync, takeover,
};
use crate::config::{SqlConfig, StoreOptions};
use crate::db::Database;

/// What the tasks read from.
pub(crate) struct Queues {
    jobs: mpsc::Receiver<Job>,
    reads: reads::ReadQueue,
    renewals: mpsc::Receiver<(i64, oneshot::Sender<Result<i64>>)>,
}

/// Makes a database ready and fills the replica.
///
/// # Errors
/// As [`crate::SqlStore::open`].
pub(crate) async fn open(
    db: Arc<dyn Database>,
    mut config: SqlConfig,
    options: StoreOptions,
    clock: Arc<dyn Clock>,
    stop: watch::Receiver<bool>,
) -> Result<(Core, Queues)> {
    let failed = |error| store_error(&error);
    crate::db::check_primary(db.as_ref()).await.map_err(failed)?;
    preflight::check(db.as_ref()).await?;
    generators::refuse_interleaving(db.as_ref()).await?;
    schema::prepare(db.as_ref()).await?;
    crate::transfer::refuse_unfinished(db.as_ref()).await?;
    repair::repair(db.as_ref(), config.migrate_schema).await?;
    takeover::take_over(db.as_ref(), &config.cluster_version).await?;
    let cluster_id = takeover::cluster_id(db.as_ref()).await?;
    let mut engines = Engines::kept(config.replica_dir.as_deref(), options.rocks)?;
    let saved = config.replica_dir.as_deref().and_then(|dir| Saved::read(&engines::directory(dir)));
    let saved = saved.filter(|saved| saved.position.cluster_id == cluster_id);
    let saved =
        saved.unwrap_or(Saved { position: Position { cluster_id, ..Position::default() }, engine: 0 });
    let tail = Tail::default();
    let Opened { mvcc, hold, is_resumed } =
        match open_replica(&db, &config, &mut engines, &saved, &tail).await {
            Err(Failure::Store(Error::Corruption(_))) if resurrected::remove(db.as_ref()).await? => {
                open_replica(&db, &config, &mut engines, &saved, &tail).await?
            }
            opened => opened?,
        };
    let mut session = db.session().await.map_err(failed)?;
    let head = head::read_primary(session.as_mut(), db.dialect()).await.map_err(failed)?;
    let former_primary = failover::former_primary(session.as_mut()).await.map_err(failed)?;
    let horizon = failover::horizon(session.as_mut()).await.map_err(failed)?;
    drop(session);
    let index = mvcc.applied_index();
    let (revision, writer, primary) = (mvcc.revision(), tail.of(index), head.recorded.id);
    let position = Position { cluster_id, index, revision, writer, primary, former_primary };
    let hold = hold.filter(|_| mvcc.applied_index() < head.index);
    if config.member.id == 0 {
        // All servers on one database are one member.
        config.member.id = cluster_id.rotate_left(17) | 1;
    }
    let member: pb::Member = config.member.clone();
    let (jobs, job_queue) = mpsc::channel(config.max_waiting);
    let (reads, read_queue) = Reads::new();
    let (keep_alives, renewals) = KeepAlives::new();
    let core = Core {
        tokens: SimpleTokens::new(config.token_ttl, if is_resumed { head.index } else { index }),
        health: DatabaseHealth::new(member.id),
        db_clock: DbClock::default(),
        tail,
        position: watch::Sender::new(position),
        lost_commits: watch::Sender::default(),
        read_lease: Default::default(),
        stop_on_lost_commits: options.stop_on_lost_commits,
        catch_ups: AtomicU64::new(0),
        replica: tokio::sync::Mutex::new(Replica::new(engines, hold, horizon)),
        db_size: AtomicI64::new(0),
        compacted: watch::Sender::new(0),
        replica_compacted: AtomicI64::new(if is_resumed { mvcc.compact_revision() } else { 0 }),
        config,
        db,
        mvcc,
        clock,
        cluster_id,
        member,
        jobs,
        reads,
        keep_alives,
        stop,
    };
    position_file::save(&core, 0).await;
    if is_resumed {
        replica::recover(&core).await?;
    }
    housekeeping::measure(&core).await.map_err(failed)?;
    Ok((core, Queues { jobs: job_queue, reads: read_queue, renewals }))
}

struct Opened {
    mvcc: Arc<Mvcc>,
    hold: Option<Hold>,
    is_resumed: bool,
}

/// Resumes the replica of the last run if the log goes on from there, or else loads one.
async fn open_replica(
    db: &Arc<dyn Database>,
    config: &SqlConfig,
    engines: &mut Engines,
    saved: &Saved,
    tail: &Tail,
) -> Result<Opened, Failure> {
    let (seen, mut session) = (&saved.position, db.session().await?);
    failover::reconcile(db.as_ref(), session.as_mut(), seen, Accept::All).await?;
    let writer = log::writer_of(session.as_mut(), seen.index).await?;
    drop(session);
    if let Some(writer) = writer.filter(|writer| Some(writer) == seen.writer.as_ref())
        && let Some(mvcc) = replica_disk::resume(engines, saved, &config.mvcc).await
    {
        foreign::note(db.as_ref()).await?;
        tail.note(seen.index, writer);
        return Ok(Opened { mvcc, hold: None, is_resumed: true });
    }
    let (engine, loaded, hold) = load(db, engines, seen, Accept::All).await?;
    let mvcc_config = config.mvcc.clone();
    let mvcc = blocking(move || Mvcc::open(engine, mvcc_config)).await?;
    loaded.note(tail);
    engines.installed();
    Ok(Opened { mvcc, hold, is_resumed: false })
}

/// Starts the tasks.
pub(crate) fn spawn(core: &Arc<Core>, queues: Queues, tasks: &mut JoinSet<()>) {
    let writer = Writer::new(core.clone(), queues.jobs).run();
    tasks.spawn(supervise::vital(core.clone(), "writer", writer));
    let reader = reads::run(core.clone(), queues.reads);
    tasks.spawn(supervise::vital(core.clone(), "head reader", reader));
    let renewals = leases::run_renewals(core.clone(), queues.renewals);
    tasks.spawn(supervise::vital(core.clone(), "lease renewal writer", renewals));
    tasks.spawn(supervise::again(core.clone(), "expiry", leases::run_expiry));
    tasks.spawn(supervise::again(core.clone(), "sync", sync::run));
    tasks.spawn(supervise::again(core.clone(), "compaction", compaction::run));
    tasks.spawn(supervise::again(core.clone(), "housekeeping", housekeeping::run));
    tasks.spawn(supervise::again(core.clone(), "restore check", housekeeping::answer_restores));
    tasks.spawn(supervise::again(core.clone(), "replica disk check", replica_disk::run));
    if core.config.replica_dir.is_some() {
        tasks.spawn(supervise::again(core.clone(), "position writer", position_file::run));
    }
}

/// Gives unused space of the database back, as far as that goes while others
/// work.
///
/// # Errors
/// The database failed.
pub(crate) async fn give_space_back(core: &Core) -> Result<()> {
    core.check_running()?;
    space::give_all_back(core).await.map_err(|error| store_error(&error))?;
    let _ = housekeeping::measure(core).await;
    Ok(())
}

impl Drop for Core {
    fn drop(&mut self) {
        self.mvcc.close_watches(NodeError::Stopped.into());
    }
}
