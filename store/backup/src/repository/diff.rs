//! What changed between two snapshots.

use std::cmp::Ordering;
use std::sync::Arc;

use skiff_store::engine::Engine;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions};
use skiff_store::etcd_snapshot::fill_chain;
use skiff_store::mvcc::each_live;
use skiff_store::pb::mvccpb::KeyValue;
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::verify::inside;
use super::{Progress, Repository, Target};
use crate::{Error, Result};

/// What folders with unpacked snapshots are called.
pub(crate) const UNPACKED: &str = "skiff-diff-";
/// Pairs of each side that wait to be compared.
const AHEAD: usize = 16;

/// How a key of the second snapshot differs from the first one's.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// It is in the second one alone.
    Added(KeyValue),
    /// It is in both, and not the same: written again, or with another lease.
    Changed {
        /// As in the first one.
        before: KeyValue,
        /// As in the second one.
        after: KeyValue,
    },
    /// It is in the first one alone.
    Removed(KeyValue),
}

/// The pairs of a snapshot, in the order of their keys.
struct Pairs {
    received: mpsc::Receiver<Result<KeyValue>>,
    next: Option<KeyValue>,
}

impl Pairs {
    async fn step(&mut self) -> Result<Option<KeyValue>> {
        let next = self.received.recv().await.transpose()?;
        Ok(std::mem::replace(&mut self.next, next))
    }
}

impl Repository {
    /// Gives `visit` every key that differs between two snapshots as of their newest
    /// revisions, in order. Both are unpacked into [`Repository::with_scratch`]'s folder;
    /// memory is taken for a few pairs alone. Of an increment, what it makes of those that
    /// it goes on from is compared.
    ///
    /// # Errors
    /// As [`Repository::chain`] and [`Repository::fetch`]; what `visit` fails with.
    pub async fn diff(
        &self,
        first: &str,
        second: &str,
        progress: &dyn Progress,
        visit: &mut (dyn FnMut(Change) -> Result<()> + Send),
    ) -> Result<()> {
        let mut before = self.pairs(first, progress).await?;
        let mut after = self.pairs(second, progress).await?;
        before.step().await?;
        after.step().await?;
        loop {
            let order = match (&before.next, &after.next) {
                (None, None) => return Ok(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(before), Some(after)) => before.key.cmp(&after.key),
            };
            let old = if order.is_le() { before.step().await? } else { None };
            let new = if order.is_ge() { after.step().await? } else { None };
            match (old, new) {
                (Some(before), Some(after)) if before != after => visit(Change::Changed { before, after })?,
                (Some(old), None) => visit(Change::Removed(old))?,
                (None, Some(new)) => visit(Change::Added(new))?,
                _ => {}
            }
        }
    }

    async fn pairs(&self, name: &str, progress: &dyn Progress) -> Result<Pairs> {
        let failed = |error| Error::place(self.scratch.display(), error);
        let dir = tempfile::Builder::new().prefix(UNPACKED).tempdir_in(&self.scratch).map_err(failed)?;
        let engine = self.filled(name, &dir, progress).await?;
        let (send, received) = mpsc::channel(AHEAD);
        let name = name.to_owned();
        tokio::task::spawn_blocking(move || {
            let mut visit = |pair| {
                let stopped = |_| skiff_store::Error::Other("the comparison was canceled".to_owned());
                send.blocking_send(Ok(pair)).map_err(stopped)
            };
            if let Err(error) = each_live(engine.as_ref(), &mut visit) {
                // Where nobody reads any more, nobody needs to know.
                let _ = send.blocking_send(Err(inside(&name, error)));
            }
            // Its files are deleted when nobody has them open.
            drop(engine);
            drop(dir);
        });
        Ok(Pairs { received, next: None })
    }

    /// The state that a snapshot leads to.
    async fn filled(&self, name: &str, dir: &TempDir, progress: &dyn Progress) -> Result<Arc<dyn Engine>> {
        let mut chain = Vec::new();
        for info in self.chain(&Target::Snapshot(name.to_owned())).await? {
            let place = self.places.iter().find(|place| place.location(&info.name) == info.location);
            let place = place.ok_or_else(|| Error::Refused(format!("snapshot {name} not found")))?;
            chain.push(self.opened(place.as_ref(), &info, progress).await?);
        }
        let (path, name) = (dir.path().join("state"), name.to_owned());
        let fill = tokio::task::spawn_blocking(move || {
            let engine: Arc<dyn Engine> = Arc::new(RocksEngine::open(&path, &RocksOptions::default())?);
            fill_chain(&chain, None, engine.clone())?;
            Ok(engine)
        });
        fill.await.map_err(|error| Error::place(&name, error))?.map_err(|error| inside(&name, error))
    }
}
