//! This member's disk: whether it is full, whether it fails, and what is done about either.
//!
//! etcd ends at the first I/O error. Here it depends on what can be trusted afterwards:
//!
//! * The log and the small files are written again, whole and elsewhere, until that succeeds.
//!   While the log or the state fails, so do the health checks, and another member leads.
//! * An engine that has stopped ends the member. Its next start replays the log.
//! * A full disk is no failure. The others go on without this member if enough of them have
//!   room; else it raises NOSPACE until there is room again.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use skiff_store::error::{Error, Result};
use skiff_store::pb::etcdserverpb::alarm_request::AlarmAction;
use skiff_store::scratch::free_bytes;

use super::core::{Core, End};
use super::quota;
use crate::host;
use crate::pb::skiff::raft::v1::{MemberStatus, reply::Answer, request::Ask};
use crate::wal::Health;

/// How often the disk is looked at.
const TICK: Duration = Duration::from_secs(1);
/// The alarm raised by the disk ends once this many times the reserve is free.
const ROOM_AGAIN: u64 = 2;
/// Looks in a row that find too few others with room before NOSPACE is raised: right after
/// a start they cannot be asked yet.
const SURE_AFTER: u32 = 3;
/// Lies in `member/` while this member's NOSPACE alarm is one for its disk, and not the quota's or an
/// operator's. Empty, so that a full disk takes it.
const ALARM_MARKER: &str = "nospace";

/// What the node knows of its disk without asking it.
#[derive(Default)]
pub(crate) struct DiskState {
    /// The last look found less than the reserve free, or the engine waiting for room.
    low: AtomicBool,
    /// Held, off the async workers, while the metadata is written.
    saving: Mutex<()>,
}

/// True while this member's disk is nearly full, or takes no more.
fn is_full(core: &Core) -> bool {
    core.disk.low.load(Ordering::Relaxed)
        || *core.wal.health().borrow() == Health::DiskFull
        || core.shared.stuck_on().is_some_and(|error| error.is_disk_full())
}

/// Whether the others can count on this member to store what they write.
pub(crate) fn has_room(core: &Core) -> bool {
    !is_full(core) && fault(core).is_none()
}

/// As [`Store::storage_fault`](skiff_store::Store::storage_fault).
pub(crate) fn fault(core: &Core) -> Option<String> {
    if let Some(End::Failed(why)) = &*core.ended.borrow() {
        return Some(why.clone());
    }
    let log = core.wal.failure().map(|error| format!("failed to write the log: {error}"));
    log.or_else(|| core.shared.stuck_on().filter(|error| !error.is_disk_full()).map(stuck))
}

/// What the status tells of the disk: its fault, that the state waits for room, or that it is nearly full.
pub(crate) fn errors(core: &Core) -> Vec<String> {
    let waiting = core.shared.stuck_on().filter(Error::is_disk_full).map(stuck);
    fault(core).into_iter().chain(waiting).chain(is_full(core).then(|| nearly_full(core))).collect()
}

fn nearly_full(core: &Core) -> String {
    let mut dirs = core.config.data_dir.display().to_string();
    if !core.log_dir.starts_with(&core.config.data_dir) {
        dirs = format!("{dirs} or {}", core.log_dir.display());
    }
    let needed = core.config.disk_reserve.saturating_mul(ROOM_AGAIN) >> 20;
    format!("the disk of {dirs} is full or nearly full: free at least {needed} MiB of space")
}

fn stuck(error: Error) -> String {
    format!("failed to write the state: {error}")
}

/// Writes the metadata as it is now. Its lock, which every peer's request takes, is not held meanwhile.
///
/// # Errors
/// Where the disk fails; it may be tried again.
pub(crate) async fn save_metadata(core: &Arc<Core>) -> Result<()> {
    let core = core.clone();
    host::blocking(move || {
        let _saving = core.disk.saving.lock();
        let metadata = core.metadata.lock().clone();
        metadata.save(&core.config.data_dir.join("member"))
    })
    .await
}

/// Watches the disk until the node ends; not where no reserve is kept.
pub(crate) async fn run(core: Arc<Core>) {
    if core.config.disk_reserve > 0
        && let Some(Err(error)) = core.until_stop(watch(&core)).await
    {
        tracing::error!(%error, "cannot write the state");
        core.end(End::Failed(error.to_string()));
    }
}

/// # Errors
/// The engine has stopped for good.
async fn watch(core: &Arc<Core>) -> Result<()> {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut alarm = OwnAlarm::load(&core.config.data_dir).await;
    let mut told = false;
    let mut alone: u32 = 0;
    loop {
        tick.tick().await;
        let free = look(core).await?;
        let full = is_full(core);
        let others = if has_room(core) { Vec::new() } else { others_with_room(core).await };
        let spared = others.len() > core.membership().voter_ids().count() / 2;
        if std::mem::replace(&mut told, spared) != spared && spared {
            let why = if full { "is nearly full" } else { "fails" };
            tracing::warn!("the disk {why}; the other members continue without this one");
        }
        if spared && core.is_leader() {
            super::start::hand_over(core, |id| others.contains(&id)).await;
        }
        alone = if full && !spared { alone.saturating_add(1) } else { 0 };
        if alone >= SURE_AFTER || alone > 0 && core.sole_voter_index().is_some() {
            alarm.raise(core).await;
        } else if spared || !full && free >= core.config.disk_reserve.saturating_mul(ROOM_AGAIN) {
            alarm.end(core).await;
        }
    }
}

/// Asks the file systems and the engine, which may fail in the background while nobody writes. Answers
/// the bytes that are free.
///
/// # Errors
/// The engine has stopped for good.
async fn look(core: &Core) -> Result<u64> {
    let (dirs, mvcc) =
        ([core.config.data_dir.join("member"), core.log_dir.clone()], core.shared.mvcc.clone());
    let asked =
        host::run(move || (dirs.iter().filter_map(|dir| free_bytes(dir)).min(), mvcc.check_writable()));
    let (free, writable) = asked.await?;
    let free = free.unwrap_or(u64::MAX);
    let waits_for_room = match writable {
        Err(error @ (Error::EngineFailed(_) | Error::Corruption(_))) => return Err(error),
        other => other.is_err_and(|error| error.is_disk_full()),
    };
    core.disk.low.store(waits_for_room || free < core.config.disk_reserve, Ordering::Relaxed);
    Ok(free)
}

/// The other voters that have room.
async fn others_with_room(core: &Core) -> Vec<u64> {
    let others: Vec<u64> = core.membership().voter_ids().filter(|id| *id != core.member_id).collect();
    let asked = others.iter().map(|id| core.call(*id, Ask::MemberStatus(MemberStatus {}), TICK));
    let answers = futures::future::join_all(asked).await;
    let has_room = |answer: &_| matches!(answer, Ok(Answer::MemberStatus(status)) if status.has_room);
    others.into_iter().zip(&answers).filter(|(_, answer)| has_room(answer)).map(|(id, _)| id).collect()
}

/// The NOSPACE alarm that this member raises for its disk, and is the one to end.
struct OwnAlarm {
    marker: PathBuf,
    /// It was proposed, whatever came of that, and not ended since.
    owned: bool,
    /// The marker is on the disk.
    marked: bool,
    /// Entry of the last change made here. A full disk may keep this member from
    /// applying it: until then its own state does not tell what was raised.
    changed_at: u64,
}

impl OwnAlarm {
    async fn load(data_dir: &Path) -> Self {
        let marker = data_dir.join("member").join(ALARM_MARKER);
        let path = marker.clone();
        let marked = host::run(move || path.exists()).await.unwrap_or(false);
        Self { marker, owned: marked, marked, changed_at: 0 }
    }

    /// Raises it, unless this member's alarm stands already, whoever's it is.
    async fn raise(&mut self, core: &Core) {
        let is_missing = core.shared.applied_index() >= self.changed_at && !quota::is_raised(core);
        self.owned |= is_missing;
        self.mark().await;
        if is_missing {
            tracing::warn!("the disk is nearly full; raising the NOSPACE alarm");
            self.propose(core, AlarmAction::Activate).await;
        }
    }

    async fn end(&mut self, core: &Core) {
        if self.owned && self.propose(core, AlarmAction::Deactivate).await {
            tracing::info!("disk space is available again; cleared the NOSPACE alarm");
            self.owned = false;
        }
        self.mark().await;
    }

    async fn propose(&mut self, core: &Core, action: AlarmAction) -> bool {
        let proposed = core.propose(quota::alarm(core, action)).await;
        match &proposed {
            Ok(index) => self.changed_at = *index,
            Err(error) => tracing::warn!(%error, "failed to update the NOSPACE alarm; retrying"),
        }
        proposed.is_ok()
    }

    /// Makes the marker say whether it is owned. A failure holds nothing up: the next look tries again.
    async fn mark(&mut self) {
        if self.marked == self.owned {
            return;
        }
        let (path, owned) = (self.marker.clone(), self.owned);
        match host::run(move || set_marker(&path, owned)).await {
            Ok(Ok(())) => self.marked = owned,
            Ok(Err(error)) => {
                tracing::warn!(%error, path = %self.marker.display(), "failed to record the NOSPACE alarm")
            }
            Err(_) => {}
        }
    }
}

fn set_marker(path: &Path, present: bool) -> std::io::Result<()> {
    if present {
        std::fs::File::create(path)?;
    } else if path.exists() {
        std::fs::remove_file(path)?;
    }
    path.parent().map_or(Ok(()), |dir| std::fs::File::open(dir)?.sync_all())
}
