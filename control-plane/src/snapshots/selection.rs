//! Selects the snapshot for `newest`, a short name, a time or a revision. K3s takes only a file's name.
//!
//! - Never select an older snapshot, or another cluster's, without an error or a warning.

use std::collections::{BTreeSet, HashMap};

use skiff_backup::{Entry, Error, Info, Origin, Repository, Result, Target};

use super::clusters::Clusters;
use super::file::time;
use super::name::{self, saved_as, stem};
use super::origin::{epoch_start, inherit, inspect, samples};
use crate::reset::{NEWEST, Until};

/// Snapshots that several servers take within this many milliseconds count as equally new.
const SKEW_MILLIS: i64 = 10_000;

/// The snapshot that a user's argument stands for.
pub struct Selection {
    /// Its file name. An unknown name is kept as it is.
    pub name: String,
    /// Where to read it.
    pub repository: Repository,
    /// Why it may not be the one that the user expects.
    pub warnings: Vec<String>,
    /// The files that may be of its cluster, oldest first.
    entries: Vec<Entry>,
    /// Why a backend was not listed.
    problem: Option<String>,
}

impl Selection {
    /// Resolves a file name, or `NAME[:CLUSTER[:EPOCH]]`, where `NAME` is `newest` or was given to `save`.
    ///
    /// # Errors
    /// It is ambiguous, no chain reaches `until`, or a newer snapshot may exist that cannot be read.
    pub async fn new(repository: &Repository, argument: &str, until: Until) -> Result<Selection> {
        let (entries, problems) = repository.entries().await;
        let mut selection = Selection {
            name: argument.to_owned(),
            repository: repository.clone(),
            warnings: Vec::new(),
            entries: distinct(entries),
            problem: problems.first().map(ToString::to_string),
        };
        let held = repository.cluster();
        let named =
            selection.entries.iter().filter(|entry| entry.info.name == argument && argument != NEWEST);
        if let Some(entry) = named.min_by_key(|entry| entry.is_foreign(held)).cloned() {
            selection.restrict(entry.cluster());
            return Ok(selection);
        }
        let selector = Selector::parse(argument)?;
        selection.identify(&selector).await;
        selection.warnings.extend_from_slice(repository.warnings());
        let selected = selection.select(&selector, until);
        match (&selection.problem, selected) {
            (Some(problem), Ok(())) if selection.name != argument => Err(Error::Refused(format!(
                "failed to list a snapshot directory or bucket that may have a newer snapshot: {problem}. To use {}, \
                 specify that name",
                selection.name
            ))),
            (Some(problem), Err(error)) => Err(Error::Refused(format!("{problem}; without it, {error}"))),
            (None, Err(error)) => {
                Err(Error::Refused([repository.warnings(), &[error.to_string()]].concat().join("; ")))
            }
            (_, Ok(())) => Ok(selection),
        }
    }

    /// The full snapshot and the increments that lead to it, oldest first.
    ///
    /// # Errors
    /// One of them is not found.
    pub fn chain(&self) -> Result<Vec<Info>> {
        let chain = Target::Snapshot(self.name.clone()).chain_in(&self.entries);
        chain.map_err(|error| self.problem.clone().map_or(error, Error::Refused))
    }

    /// The newest snapshot of the same cluster that is older than an unusable one.
    pub(crate) fn before(&self, unusable: &Info) -> Option<Info> {
        let is_older = |entry: &&Entry| entry.info.created < unusable.created && entry.info.revision > 0;
        Target::Newest.chain_in(&Vec::from_iter(self.entries.iter().filter(is_older).cloned())).ok()?.pop()
    }

    /// Reads samples of the files without an origin. A node's older files count as of the cluster of its newest.
    async fn identify(&mut self, selector: &Selector<'_>) {
        let is_candidate = |entry: &&Entry| selector.matches(entry);
        let names = samples(&Vec::from_iter(self.entries.iter().filter(is_candidate).cloned()));
        let mut guesses = HashMap::new();
        for entry in &mut self.entries {
            if entry.origin.is_some() || !names.contains(&entry.info.name) {
                continue;
            }
            match inspect(&self.repository, entry).await {
                Ok(inspected) => {
                    if let Some(origin) = inspected.origin.as_ref().filter(|_| !entry.info.node.is_empty()) {
                        guesses.insert(entry.info.node.clone(), Origin::new(&origin.cluster, 0, ""));
                    }
                    *entry = inspected;
                }
                Err(error) => entry.unreadable = Some(error.to_string()),
            }
        }
        inherit(&mut self.entries);
        for entry in self.entries.iter_mut().filter(|entry| entry.origin.is_none()) {
            entry.origin = guesses.get(&entry.info.node).cloned();
        }
    }

    /// Drops the files of all other clusters.
    fn restrict(&mut self, cluster: Option<&str>) {
        if let Some((its, held)) = cluster.zip(self.repository.cluster()).filter(|(its, held)| its != held) {
            self.warnings.push(format!(
                "the snapshot is of another cluster ({its}) than this data directory ({held})"
            ));
        }
        self.entries.retain(|entry| !entry.is_foreign(cluster));
        self.repository = self.repository.clone().with_cluster(cluster);
    }

    fn select(&mut self, selector: &Selector<'_>, until: Until) -> Result<()> {
        let clusters = Clusters::new(&self.entries, |entry| selector.matches(entry));
        let cluster = match selector.cluster {
            Some(prefix) => Some(clusters.named(selector.name, prefix)?),
            None => clusters.implied(selector.name, self.repository.cluster(), &mut self.warnings)?,
        };
        let cluster = cluster.map(str::to_owned);
        self.restrict(cluster.as_deref());
        self.entries.retain(|entry| selector.epoch.is_none_or(|epoch| entry.epoch() == epoch));
        self.name = match selector.name {
            NEWEST => reach(&self.entries, until)?,
            name => {
                let mut ranked = self.entries.clone();
                ranked.sort_by_key(rank);
                name::select(&Vec::from_iter(ranked.into_iter().map(|entry| entry.info)), name)?.to_owned()
            }
        };
        let Some(chosen) = self.entries.iter().find(|entry| entry.info.name == self.name) else {
            return Ok(());
        };
        if let (None, Some(cluster)) = (&chosen.origin, cluster) {
            self.warnings.push(format!("{} cannot be shown to be of cluster {cluster}", self.name));
        }
        let skipped = self.skipped(chosen, selector, until)?;
        let predecessor = self.predecessor(selector);
        self.warnings.extend(skipped.into_iter().chain(predecessor));
        Ok(())
    }

    /// A warning about an unidentified snapshot from before the implied cluster, which may be an empty one in its place.
    fn predecessor(&self, selector: &Selector<'_>) -> Option<String> {
        let epochs = self.entries.iter().filter(|entry| entry.origin.is_some()).map(Entry::epoch);
        let began = epoch_start(epochs.min()?).filter(|_| selector.cluster.is_none())?;
        let older = self.entries.iter().rfind(|entry| {
            entry.origin.is_none()
                && entry.info.created < began
                && selector.matches(entry)
                && is_snapshot(entry)
        })?;
        Some(format!(
            "{} is of a cluster that was created or reset at {}; the older {} may be of another one{}",
            self.name,
            time(began),
            older.info.name,
            older
                .unreadable
                .as_ref()
                .map(|cause| format!(", and cannot be read: {cause}"))
                .unwrap_or_default()
        ))
    }

    /// A warning about the newest file that would have been a better match than `chosen`.
    fn skipped(&self, chosen: &Entry, selector: &Selector<'_>, until: Until) -> Result<Option<String>> {
        let is_later = |entry: &Entry| {
            let is_same_epoch = entry.origin.is_some() && entry.epoch() == chosen.epoch();
            let skew = if is_same_epoch { SKEW_MILLIS } else { 0 };
            rank(entry) > rank(chosen) || entry.info.created > chosen.info.created.saturating_add(skew)
        };
        let is_better = |entry: &&Entry| match until {
            Until::End => is_later(entry),
            Until::Time(at) => is_later(entry) && entry.info.created <= at && chosen.info.created <= at,
            Until::Revision(revision) => {
                let first = entry.info.since.map_or(entry.info.revision, |since| since.saturating_add(1));
                entry.epoch() != chosen.epoch() && (first..=entry.info.revision).contains(&revision)
            }
        };
        let mut candidates =
            self.entries.iter().filter(|entry| selector.matches(entry) && is_snapshot(entry));
        let Some(better) = candidates.rfind(is_better) else { return Ok(None) };
        let (name, used) = (&better.info.name, &chosen.info.name);
        let cause = match (
            &better.origin,
            &better.unreadable,
            Target::Snapshot(name.clone()).chain_in(&self.entries),
        ) {
            (None, Some(cause), _) => {
                return Err(Error::Refused(format!(
                    "the newer snapshot {name} cannot be read: {cause}. To use {used}, specify that name"
                )));
            }
            (_, _, Err(error)) => error.to_string(),
            (None, ..) => "its cluster is unknown".to_owned(),
            (Some(origin), ..) if origin.epoch != chosen.epoch() => {
                format!(
                    "it is of another epoch, which {}:{}:{} selects",
                    selector.name, origin.cluster, origin.epoch
                )
            }
            _ => "its revision is lower; check the servers' clocks".to_owned(),
        };
        Ok(Some(format!(
            "{used} of {} is used, and {name} of {} was skipped: {cause}",
            time(chosen.info.created),
            time(better.info.created)
        )))
    }
}

/// `NAME[:CLUSTER[:EPOCH]]`
struct Selector<'a> {
    name: &'a str,
    cluster: Option<&'a str>,
    epoch: Option<u64>,
}

impl<'a> Selector<'a> {
    fn parse(argument: &'a str) -> Result<Self> {
        let mut parts = argument.splitn(3, ':');
        let (name, cluster) = (parts.next().unwrap_or_default(), parts.next());
        let epoch = parts.next().map(str::parse::<u64>).transpose().map_err(|_| {
            Error::Refused(format!(
                "invalid snapshot {argument:?}: expected NAME, NAME:CLUSTER or NAME:CLUSTER:EPOCH"
            ))
        })?;
        Ok(Selector { name, cluster, epoch })
    }

    fn matches(&self, entry: &Entry) -> bool {
        self.name == NEWEST || entry.info.name == self.name || saved_as(&entry.info, self.name).is_some()
    }
}

/// One entry for each snapshot: its first copy with a sidecar.
fn distinct(mut entries: Vec<Entry>) -> Vec<Entry> {
    let described = entries.iter().filter(|entry| entry.info.revision > 0);
    let described: BTreeSet<String> = described.map(|entry| entry.info.name.clone()).collect();
    let mut seen = BTreeSet::new();
    entries.retain(|entry| {
        (entry.info.revision > 0 || !described.contains(&entry.info.name))
            && seen.insert((entry.info.name.clone(), entry.cluster().map(str::to_owned)))
    });
    entries
}

/// Not a file of the user's, such as a checksum.
fn is_snapshot(entry: &Entry) -> bool {
    entry.info.revision > 0 || stem(&entry.info.name).is_some()
}

/// Orders one cluster's files by their place in its history. Within an epoch, that needs no clock.
fn rank(entry: &Entry) -> (bool, bool, u64, i64, i64) {
    let revision = if entry.epoch() > 0 { entry.info.revision } else { 0 };
    (is_snapshot(entry), entry.origin.is_some(), entry.epoch(), revision, entry.info.created)
}

/// The last file of the chain to a target, in the highest epoch that has one.
fn reach(entries: &[Entry], until: Until) -> Result<String> {
    let last = |mut chain: Vec<Info>| chain.pop().map(|info| info.name).unwrap_or_default();
    let target = match until {
        Until::Revision(revision) => Target::Revision(revision),
        Until::Time(at) => Target::Time(at),
        Until::End => {
            // Their rank stands in for their time.
            let mut ranked = entries.to_vec();
            ranked.sort_by_key(rank);
            ranked.iter_mut().zip(0..).for_each(|(entry, position)| entry.info.created = position);
            return Target::Newest.chain_in(&ranked).map(last);
        }
    };
    // A full snapshot of a later revision may have compacted the target.
    let starts_before = |chain: &Vec<Info>| match target {
        Target::Revision(revision) => chain.first().is_some_and(|base| base.revision <= revision),
        _ => true,
    };
    let epochs: BTreeSet<u64> = entries.iter().map(Entry::epoch).collect();
    let chain = epochs.into_iter().rev().find_map(|epoch| {
        let of_epoch = entries.iter().filter(|entry| entry.epoch() == epoch && is_snapshot(entry));
        target.chain_in(&Vec::from_iter(of_epoch.cloned())).ok().filter(starts_before)
    });
    chain.map_or_else(|| target.chain_in(entries), Ok).map(last)
}
