//! Snapshot operations across all backends.

mod chain;
mod diff;
mod fetch;
mod in_place;
mod save;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

pub use chain::Target;
pub use diff::Change;
pub(crate) use diff::UNPACKED;
pub use save::{Failure, Save, Saved};
pub use verify::Report;

use crate::envelope::Key;
use crate::place::{Backend, infos, sort};
use crate::{Entry, Error, Info, Result};

/// Receives progress updates.
pub trait Progress: Send + Sync {
    /// Bytes done and total; a total of 0 is unknown.
    fn at(&self, step: &'static str, done: u64, total: u64);
}

/// Ignores them.
pub struct Silent;

impl Progress for Silent {
    fn at(&self, _: &'static str, _: u64, _: u64) {}
}

/// Snapshots in one or more backends, such as a directory and a bucket.
#[derive(Clone)]
pub struct Repository {
    places: Vec<Arc<dyn Backend>>,
    keys: Vec<Key>,
    scratch: PathBuf,
    cluster: Option<String>,
    warnings: Vec<String>,
}

/// Snapshots found, and backend errors.
pub struct Listing {
    /// Snapshots, oldest first; one that is in two backends is listed twice.
    pub found: Vec<Info>,
    /// Errors of failed backends.
    pub problems: Vec<Error>,
}

impl Repository {
    /// A repository of these backends, tried in order.
    #[must_use]
    pub fn new(places: Vec<Arc<dyn Backend>>) -> Self {
        Self { places, keys: Vec::new(), scratch: std::env::temp_dir(), cluster: None, warnings: Vec::new() }
    }

    /// Adds a backend that is tried first.
    #[must_use]
    pub fn with_first(mut self, place: Arc<dyn Backend>) -> Self {
        self.places.insert(0, place);
        self
    }

    /// Sets the keys: the first encrypts new snapshots, and each decrypts those it encrypted.
    #[must_use]
    pub fn with_keys(mut self, keys: Vec<Key>) -> Self {
        self.keys = keys;
        self
    }

    /// Sets the scratch directory for unpacking, instead of the system's. It must exist and have
    /// room for a full snapshot.
    #[must_use]
    pub fn with_scratch(mut self, dir: impl Into<PathBuf>) -> Self {
        self.scratch = dir.into();
        self
    }

    /// Sets the cluster on whose behalf it is read. Another cluster's snapshots are then reached only by
    /// [`Repository::entries`], and by a name that this cluster does not use.
    #[must_use]
    pub fn with_cluster(mut self, id: Option<&str>) -> Self {
        self.cluster = id.map(str::to_owned);
        self
    }

    /// The ID given to [`Repository::with_cluster`].
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Adds a reason why it may lack snapshots that the user expects.
    #[must_use]
    pub fn with_warning(mut self, warning: String) -> Self {
        self.warnings.push(warning);
        self
    }

    /// Those of [`Repository::with_warning`].
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    fn encrypts(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Lists all backends.
    pub async fn list(&self) -> Listing {
        let (mut entries, problems) = self.entries().await;
        entries.retain(|entry| !entry.is_foreign(self.cluster()));
        Listing { found: infos(entries), problems }
    }

    /// The files of all backends and clusters, oldest first, and the errors of failed backends.
    pub async fn entries(&self) -> (Vec<Entry>, Vec<Error>) {
        let (mut entries, mut problems) = (Vec::new(), Vec::new());
        for place in &self.places {
            match place.entries().await {
                Ok(found) => entries.extend(found),
                Err(problem) => problems.push(problem),
            }
        }
        sort(&mut entries);
        (entries, problems)
    }

    /// A backend's copy of a snapshot. Another cluster's file that only shares its name is none.
    async fn copy_in(&self, place: &dyn Backend, name: &str) -> Result<Option<Info>> {
        let Some(entry) = place.entry(name).await? else { return Ok(None) };
        if entry.is_foreign(self.cluster()) {
            for other in &self.places {
                if other.entry(name).await?.is_some_and(|other| !other.is_foreign(self.cluster())) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(entry.info))
    }

    /// Deletes a snapshot from every backend.
    ///
    /// # Errors
    /// [`Error::Refused`] if no backend has it, or increments depend on it; the error of the first
    /// backend that fails: it is still deleted from the others.
    pub async fn delete(&self, name: &str) -> Result<()> {
        let mut listing = self.list().await;
        if let Some(next) = listing.found.iter().find(|info| info.parent.as_deref() == Some(name)) {
            return Err(Error::Refused(format!(
                "{name} is the base of incremental snapshot {}: delete that first",
                next.name
            )));
        }
        if !listing.found.iter().any(|info| info.name == name) {
            return Err(listing
                .problems
                .pop()
                .unwrap_or_else(|| Error::Refused(format!("snapshot {name} not found"))));
        }
        let mut problem = None;
        for place in &self.places {
            if let Err(error) = place.delete(name).await {
                problem.get_or_insert(error);
            }
        }
        problem.map_or(Ok(()), Err)
    }

    /// In each backend, deletes the oldest snapshots that match `chosen` until `keep` remain,
    /// except those that a retained one depends on. Returns the deleted names.
    ///
    /// # Errors
    /// The error of the first backend that failed; the others are still pruned.
    pub async fn prune(&self, keep: usize, chosen: impl Fn(&Info) -> bool) -> Result<Vec<String>> {
        let mut gone = BTreeSet::new();
        let mut problem = None;
        for place in &self.places {
            if let Err(error) = prune_place(place.as_ref(), keep, &chosen, &mut gone).await {
                problem.get_or_insert(error);
            }
        }
        problem.map_or(Ok(gone.into_iter().collect()), Err)
    }
}

async fn prune_place(
    place: &dyn Backend,
    keep: usize,
    chosen: impl Fn(&Info) -> bool,
    gone: &mut BTreeSet<String>,
) -> Result<()> {
    let listed = place.list().await?;
    // Newest first, so that an interruption leaves no increment without its parent.
    for info in superfluous(&listed, keep, chosen).into_iter().rev() {
        place.delete(&info.name).await?;
        gone.insert(info.name.clone());
    }
    Ok(())
}

/// The prunable snapshots, oldest first.
fn superfluous(listed: &[Info], keep: usize, chosen: impl Fn(&Info) -> bool) -> Vec<&Info> {
    let ours: Vec<&Info> = listed.iter().filter(|info| chosen(info)).collect();
    let old = &ours[..ours.len().saturating_sub(keep)];
    let by_name: BTreeMap<&str, &Info> = listed.iter().map(|info| (info.name.as_str(), info)).collect();
    let goes: BTreeSet<&str> = old.iter().map(|info| info.name.as_str()).collect();
    let mut needed = BTreeSet::new();
    // The parent of a link without a sidecar is unknown.
    let mut unclear = i64::MIN;
    for info in listed.iter().filter(|info| !goes.contains(info.name.as_str())) {
        let mut next = info;
        while let Some(parent) = next.parent.as_deref().filter(|parent| needed.insert(*parent)) {
            let Some(parent) = by_name.get(parent) else { break };
            if parent.revision == 0 {
                unclear = unclear.max(parent.created);
            }
            next = parent;
        }
    }
    let may_go = |info: &&&Info| !needed.contains(info.name.as_str()) && info.created > unclear;
    old.iter().filter(may_go).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(all: &[(&str, Option<&str>)]) -> Vec<Info> {
        let info = |(created, (name, parent)): (usize, &(&str, Option<&str>))| Info {
            parent: parent.map(str::to_owned),
            revision: 1,
            ..Info::of_name(name, created as i64)
        };
        all.iter().enumerate().map(info).collect()
    }

    fn names(infos: &[Info], keep: usize) -> Vec<&str> {
        superfluous(infos, keep, |_| true).into_iter().map(|info| info.name.as_str()).collect()
    }

    #[test]
    fn a_chain_goes_when_all_of_it_may_go() {
        let mut all =
            listed(&[("a", None), ("b", Some("a")), ("c", Some("b")), ("d", None), ("e", Some("d"))]);
        assert_eq!(names(&all, 5), [""; 0]);
        assert_eq!(names(&all, 3), [""; 0], "c goes on from both");
        assert_eq!(names(&all, 2), ["a", "b", "c"]);
        assert_eq!(names(&all, 1), ["a", "b", "c"]);
        assert_eq!(names(&all, 0), ["a", "b", "c", "d", "e"]);
        // Its metadata is lost.
        all[3] = Info::of_name("d", 3);
        assert_eq!(names(&all, 1), [""; 0]);
    }
}
