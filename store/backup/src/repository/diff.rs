//! Compares two snapshots.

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

/// Name prefix of directories of unpacked snapshots.
pub(crate) const UNPACKED: &str = "skiff-diff-";
/// Key-values buffered per side.
const AHEAD: usize = 16;

/// How a key of the second snapshot differs from the first one's.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// Only in the second one.
    Added(KeyValue),
    /// In both, but rewritten or with a different lease.
    Changed {
        /// As in the first one.
        before: KeyValue,
        /// As in the second one.
        after: KeyValue,
    },
    /// Only in the first one.
    Removed(KeyValue),
}

/// A snapshot's key-values, in key order.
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
    /// Calls `visit`, in order, for every key that differs between two snapshots at their latest
    /// revisions. Both are unpacked into [`Repository::with_scratch`]'s directory; only a few
    /// key-values are in memory. For an increment, the state of its whole chain is compared.
    ///
    /// # Errors
    /// As [`Repository::chain`] and [`Repository::fetch`]; errors of `visit`.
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
                // If the reader is gone, the error is irrelevant.
                let _ = send.blocking_send(Err(inside(&name, error)));
            }
            // Its files are deleted once they are closed.
            drop(engine);
            drop(dir);
        });
        Ok(Pairs { received, next: None })
    }

    /// The state that a snapshot restores.
    async fn filled(&self, name: &str, dir: &TempDir, progress: &dyn Progress) -> Result<Arc<dyn Engine>> {
        let mut chain = Vec::new();
        for info in self.chain(&Target::Snapshot(name.to_owned())).await? {
            let place = self.places.iter().find(|place| place.location(&info.name) == info.location);
            let place = place.ok_or_else(|| Error::Refused(format!("snapshot {name} not found")))?;
            chain.push(self.opened(place.as_ref(), &info, progress).await?.0);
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
