//! What is done with snapshots, over all places at once.

mod chain;
mod diff;
mod fetch;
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
use crate::place::Backend;
use crate::{Error, Info, Result};

/// Who is told how far something is.
pub trait Progress: Send + Sync {
    /// So many bytes of so many; 0 for a total that is not known.
    fn at(&self, step: &'static str, done: u64, total: u64);
}

/// Tells nobody.
pub struct Silent;

impl Progress for Silent {
    fn at(&self, _: &'static str, _: u64, _: u64) {}
}

/// Snapshots in one or several places: a folder, and a bucket beside it.
#[derive(Clone)]
pub struct Repository {
    places: Vec<Arc<dyn Backend>>,
    keys: Vec<Key>,
    scratch: PathBuf,
}

/// What there is, and which places did not tell.
pub struct Listing {
    /// Snapshots, oldest first; one that is in two places is there twice.
    pub found: Vec<Info>,
    /// Why a place did not answer.
    pub problems: Vec<Error>,
}

impl Repository {
    /// Those in these places; the first one is asked first.
    #[must_use]
    pub fn new(places: Vec<Arc<dyn Backend>>) -> Self {
        Self { places, keys: Vec::new(), scratch: std::env::temp_dir() }
    }

    /// With another place, which is asked first.
    #[must_use]
    pub fn with_first(mut self, place: Arc<dyn Backend>) -> Self {
        self.places.insert(0, place);
        self
    }

    /// With keys: the first one encrypts new snapshots, each opens those that it encrypted.
    #[must_use]
    pub fn with_keys(mut self, keys: Vec<Key>) -> Self {
        self.keys = keys;
        self
    }

    /// With another folder than the system's for what is unpacked to be looked at. It needs
    /// room for a whole snapshot, and must be there.
    #[must_use]
    pub fn with_scratch(mut self, dir: impl Into<PathBuf>) -> Self {
        self.scratch = dir.into();
        self
    }

    fn encrypts(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Lists what all places have.
    pub async fn list(&self) -> Listing {
        let mut listing = Listing { found: Vec::new(), problems: Vec::new() };
        for place in &self.places {
            match place.list().await {
                Ok(found) => listing.found.extend(found),
                Err(problem) => listing.problems.push(problem),
            }
        }
        listing.found.sort_by(|a, b| (a.created, &a.name).cmp(&(b.created, &b.name)));
        listing
    }

    /// Deletes a snapshot in every place that has it.
    ///
    /// # Errors
    /// [`Error::Refused`] where no place has it, or increments go on from it; what the first
    /// place said that cannot delete it: it is gone from the others.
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

    /// Deletes, in each place, the oldest of those that `chosen` names until `keep` are left,
    /// but none that one which stays goes on from. Answers the names of those deleted.
    ///
    /// # Errors
    /// What the first place said that failed; the others have been thinned out all the same.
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
    // The newest first: who is stopped in between leaves no increment without its parent.
    for info in superfluous(&listed, keep, chosen).into_iter().rev() {
        place.delete(&info.name).await?;
        gone.insert(info.name.clone());
    }
    Ok(())
}

/// What may go of a listing, oldest first.
fn superfluous(listed: &[Info], keep: usize, chosen: impl Fn(&Info) -> bool) -> Vec<&Info> {
    let ours: Vec<&Info> = listed.iter().filter(|info| chosen(info)).collect();
    let old = &ours[..ours.len().saturating_sub(keep)];
    let by_name: BTreeMap<&str, &Info> = listed.iter().map(|info| (info.name.as_str(), info)).collect();
    let goes: BTreeSet<&str> = old.iter().map(|info| info.name.as_str()).collect();
    let mut needed = BTreeSet::new();
    // Nobody knows what a link goes on from that nothing is told of beside it.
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
        // What was known of it is lost.
        all[3] = Info::of_name("d", 3);
        assert_eq!(names(&all, 1), [""; 0]);
    }
}
