//! Taking a snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use skiff_store::{SnapshotSpec, Store};

use super::{Progress, Repository};
use crate::envelope::{Compression, Wrapping, wrap};
use crate::place::{Backend, taken};
use crate::sums::compared;
use crate::{Entry, Error, Info, Kind, Notes, Origin, Result};

/// Interval between progress reports.
const TOLD: Duration = Duration::from_millis(200);

/// A save request.
#[derive(Debug, Clone)]
pub struct Save {
    /// File name, without extensions.
    pub name: String,
    /// Why.
    pub kind: Kind,
    /// Node, time, and an increment's parent.
    pub notes: Notes,
    /// Only what changed after this revision: that of the parent in the notes.
    pub since: Option<i64>,
    /// How the file is compressed.
    pub compression: Compression,
}

/// The outcome of a save.
#[derive(Debug)]
#[must_use = "a backend may have failed"]
pub struct Saved {
    /// Its metadata in each backend that stored it: at least one.
    pub kept: Vec<Info>,
    /// The backends that failed.
    pub failed: Vec<Failure>,
}

/// A backend's failure.
#[derive(Debug)]
pub struct Failure {
    /// The URL that the file would have there.
    pub location: String,
    /// Why.
    pub error: Error,
}

impl Repository {
    /// Takes one snapshot of a store and saves it to every backend.
    ///
    /// # Errors
    /// The store's; if every backend failed, the first one's error.
    pub async fn save(&self, store: &dyn Store, save: &Save, progress: &dyn Progress) -> Result<Saved> {
        let name = save.compression.name(&save.name, self.encrypts());
        let mut saved = Saved { kept: Vec::new(), failed: Vec::new() };
        let mut source: Option<(&dyn Backend, Info)> = None;
        for place in &self.places {
            let kept = match &source {
                Some((from, info)) => {
                    relay(*from, info, save.notes.origin.as_ref(), place.as_ref(), progress).await
                }
                None => self.take(store, save, &name, place.as_ref(), progress).await,
            };
            match kept {
                Ok(info) => {
                    source.get_or_insert_with(|| (place.as_ref(), info.clone()));
                    saved.kept.push(info);
                }
                // Other backends would fail the same way.
                Err(error @ Error::Store(_)) => return Err(error),
                Err(error) => saved.failed.push(Failure { location: place.location(&name), error }),
            }
        }
        saved.checked("no snapshot storage is configured")
    }

    /// Takes the snapshot and saves it to one backend.
    async fn take(
        &self,
        store: &dyn Store,
        save: &Save,
        name: &str,
        place: &dyn Backend,
        progress: &dyn Progress,
    ) -> Result<Info> {
        let spec = SnapshotSpec { since: save.since, notes: save.notes.encode(), ..Default::default() };
        let snapshot = store.snapshot(spec).await?;
        let (revision, size) = (snapshot.revision, snapshot.size);
        let done = Arc::new(AtomicU64::new(0));
        let wrapping = Wrapping {
            base: save.name.clone(),
            compression: save.compression,
            key: self.keys.first().cloned(),
            size,
            done: done.clone(),
        };
        let content = snapshot.chunks.map(|piece| piece.map_err(Error::from));
        let (file, sums) = wrap(Box::pin(content), wrapping);
        let info = Info {
            name: name.to_owned(),
            location: String::new(),
            node: save.notes.node.clone(),
            kind: save.kind,
            created: save.notes.created,
            revision,
            since: save.since,
            parent: save.notes.parent.clone(),
            size: 0,
            compression: save.compression,
            encrypted: self.encrypts(),
            sums: Vec::new(),
        };
        let told = async move {
            let sums = sums.await.map_err(|error| Error::place(&info.name, error))??;
            Ok(Info { size: sums.size, sums: sums.parts, ..info })
        };
        let write = place.write_entry(name, file, Box::pin(told), save.notes.origin.as_ref());
        telling(progress, "write", size, &done, write).await
    }

    /// Copies a snapshot from the first backend that has it to those that lack it, if any. One that has
    /// a different file of that name fails with [`Error::Refused`].
    ///
    /// # Errors
    /// [`Error::Refused`] if no backend has it; if every copy failed, the first backend's error.
    pub async fn copy(&self, name: &str, progress: &dyn Progress) -> Result<Saved> {
        let mut saved = Saved { kept: Vec::new(), failed: Vec::new() };
        let mut lacking = Vec::new();
        let mut source: Option<(&dyn Backend, Entry)> = None;
        for place in &self.places {
            match place.entry(name).await {
                Ok(Some(entry))
                    if source.as_ref().is_some_and(|(_, first)| differ(&first.info, &entry.info)) =>
                {
                    saved
                        .failed
                        .push(Failure { error: taken(&entry.info.location), location: entry.info.location });
                }
                Ok(Some(entry)) => {
                    source.get_or_insert_with(|| (place.as_ref(), entry.clone()));
                    saved.kept.push(entry.info);
                }
                Ok(None) => lacking.push(place.as_ref()),
                Err(error) => saved.failed.push(Failure { location: place.location(name), error }),
            }
        }
        if let Some((from, entry)) = source {
            for place in lacking {
                match relay(from, &entry.info, entry.origin.as_ref(), place, progress).await {
                    Ok(info) => saved.kept.push(info),
                    Err(error) => saved.failed.push(Failure { location: place.location(name), error }),
                }
            }
        }
        saved.checked(&format!("snapshot {name} not found"))
    }
}

impl Saved {
    fn checked(mut self, nothing: &str) -> Result<Self> {
        if !self.kept.is_empty() {
            return Ok(self);
        }
        let first = if self.failed.is_empty() { None } else { Some(self.failed.remove(0).error) };
        Err(first.unwrap_or_else(|| Error::Refused(nothing.to_owned())))
    }
}

/// Whether two files are known to have different contents.
fn differ(a: &Info, b: &Info) -> bool {
    a.size != b.size || !a.sums.is_empty() && !b.sums.is_empty() && a.sums != b.sums
}

/// Copies a file between backends, verifying its checksums.
async fn relay(
    from: &dyn Backend,
    info: &Info,
    origin: Option<&Origin>,
    to: &dyn Backend,
    progress: &dyn Progress,
) -> Result<Info> {
    let done = Arc::new(AtomicU64::new(0));
    let content = counted(compared(from.read(&info.name).await?, info), done.clone());
    let told = info.clone();
    let write = to.write_entry(&info.name, content, Box::pin(async move { Ok(told) }), origin);
    telling(progress, "copy", info.size, &done, write).await
}

/// The same stream, whose bytes are counted.
pub(super) fn counted(content: crate::ByteStream, done: Arc<AtomicU64>) -> crate::ByteStream {
    Box::pin(content.inspect(move |piece| {
        let len = piece.as_ref().map_or(0, |piece| piece.len() as u64);
        done.fetch_add(len, Ordering::Relaxed);
    }))
}

/// Awaits a future, reporting progress.
pub(super) async fn telling<T>(
    progress: &dyn Progress,
    step: &'static str,
    total: u64,
    done: &AtomicU64,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut ticks = tokio::time::interval(TOLD);
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            ended = &mut work => {
                if ended.is_ok() {
                    progress.at(step, total, total);
                }
                return ended;
            }
            _ = ticks.tick() => progress.at(step, done.load(Ordering::Relaxed), total),
        }
    }
}
