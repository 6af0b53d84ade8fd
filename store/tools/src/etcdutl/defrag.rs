//! `defrag`: returns the space of deleted data to the file system.
//!
//! Upstream: `etcdutl/etcdutl/defrag_command.go`.

use std::path::Path;
use std::sync::Arc;

use skiff_net::process::lock_dir;
use skiff_raft::state::StateDir;
use skiff_store::engine::Engine;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions};
use skiff_store::mvcc::{Mvcc, MvccConfig};

use super::Error;
use super::source::{dir_size, lock_stopped_member};

/// Compaction steps between two progress reports.
const STEPS_PER_REPORT: u64 = 1000;

/// How far a defragmentation has come.
#[derive(Debug, Clone, Copy)]
pub enum DefragProgress {
    /// Compacted revisions are being removed; this many steps are done.
    Compacting(u64),
    /// Tables are being rewritten: how many parts are done, and how many there are.
    Rewriting(usize, usize),
}

/// The size of the database around a defragmentation.
#[derive(Debug, Clone, Copy)]
pub struct Defragmented {
    /// Bytes before.
    pub before: u64,
    /// Bytes after.
    pub after: u64,
}

/// Defragments the data directory of a stopped member. Safe to interrupt.
///
/// # Errors
/// The directory holds no member, is locked, or cannot be rewritten.
pub fn defrag(dir: &Path, mut progress: impl FnMut(DefragProgress)) -> Result<Defragmented, Error> {
    let state = StateDir::current(&dir.join("member").join("state"))?;
    let state = state.ok_or_else(|| Error::NotDataDir(dir.to_owned()))?;
    // The read lock's error says what to do about a running member; the write lock's does not.
    drop(lock_stopped_member(dir)?);
    let _lock = lock_dir("data directory", dir).map_err(Error::Lock)?;
    let before = dir_size(&state)?;
    rewrite(&state, &mut progress)?;
    Ok(Defragmented { before, after: dir_size(&state)? })
}

fn rewrite(state: &Path, progress: &mut dyn FnMut(DefragProgress)) -> skiff_store::Result<()> {
    let engine = Arc::new(RocksEngine::open(state, &RocksOptions::default())?);
    let mvcc = Mvcc::open(engine.clone(), MvccConfig::default())?;
    // Finish a compaction that was still running when the member stopped.
    let mut steps = 0_u64;
    while mvcc.compact_step()? {
        steps += 1;
        if steps.is_multiple_of(STEPS_PER_REPORT) {
            progress(DefragProgress::Compacting(steps));
        }
    }
    drop(mvcc);
    engine.reclaim_all(&mut |done, total| progress(DefragProgress::Rewriting(done, total)))?;
    engine.flush()
}
