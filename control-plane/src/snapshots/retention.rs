//! Snapshot retention. Increments are deleted with the full snapshot that they build on. K3s:
//! `snapshotRetention` of `pkg/etcd/snapshot.go`.

use std::collections::{BTreeMap, BTreeSet};

use skiff_backup::place::Backend;
use skiff_backup::{Entry, Info, Kind, Origin, Result};

use super::origin::epoch_start;

/// How long the last snapshot of an epoch outlives it. If the restore that ended the epoch was a mistake, nothing
/// else may have the lost changes.
const EPOCH_GRACE_MILLIS: i64 = 30 * 24 * 3600 * 1000;
/// The number of failed deletions after which a backend is left for the next prune.
const MAX_FAILURES: usize = 16;

/// The files in one backend that a server may prune: those of its cluster, up to its epoch.
pub(super) struct Prunable<'a> {
    listed: &'a [Entry],
    own: &'a Origin,
    now: i64,
}

impl<'a> Prunable<'a> {
    pub(super) fn new(listed: &'a [Entry], own: &'a Origin, now: i64) -> Self {
        Prunable { listed, own, now }
    }

    /// Oldest first. Snapshots dated in the future come from a wrong clock and must not displace later ones.
    fn by_age(&self, chosen: impl Fn(&Info) -> bool) -> Vec<&'a Entry> {
        let is_own = |entry: &Entry| {
            entry.cluster() == Some(self.own.cluster.as_str()) && entry.epoch() <= self.own.epoch
        };
        let mut own: Vec<_> =
            self.listed.iter().filter(|entry| is_own(entry) && chosen(&entry.info)).collect();
        own.sort_by_key(|entry| {
            (epoch_start(entry.epoch()), entry.info.created <= self.now, entry.info.created)
        });
        own
    }

    /// The newest of these in each epoch that is the present one or ended recently.
    fn last_of_epochs(&self, by_age: &[&'a Entry]) -> BTreeSet<&'a str> {
        let last: BTreeMap<_, _> = by_age.iter().map(|entry| (epoch_start(entry.epoch()), *entry)).collect();
        let mut starts: BTreeSet<i64> = last.keys().copied().flatten().collect();
        starts.extend(epoch_start(self.own.epoch));
        let is_recent = |start: Option<i64>| {
            starts
                .iter()
                .find(|next| Some(**next) > start)
                .is_none_or(|end| self.now - end < EPOCH_GRACE_MILLIS)
        };
        last.into_iter()
            .filter(|(start, _)| is_recent(*start))
            .map(|(_, entry)| entry.info.name.as_str())
            .collect()
    }

    /// The names of the `chosen` full snapshots beyond the newest `keep`.
    pub(super) fn surplus(&self, keep: usize, chosen: impl Fn(&Info) -> bool) -> Vec<String> {
        let full = self.by_age(|info| is_full(info) && chosen(info));
        let spared = self.last_of_epochs(&full);
        let old = full[..full.len().saturating_sub(keep)].iter().map(|entry| entry.info.name.clone());
        old.filter(|name| !spared.contains(name.as_str())).collect()
    }

    /// The surplus among the full snapshots at the base of a node's archives, and its orphaned increments. A base
    /// without increments was taken at a start and is superseded by the next.
    pub(super) fn surplus_archives(&self, keep: usize, node: &str) -> Vec<String> {
        let names: BTreeSet<&str> = self.listed.iter().map(|entry| entry.info.name.as_str()).collect();
        let parents: BTreeSet<&str> =
            self.listed.iter().filter_map(|entry| entry.info.parent.as_deref()).collect();
        let is_ours = |info: &Info| info.kind == Kind::Archive && info.node == node;
        // A file whose sidecar is unreadable may be an increment of any earlier one.
        let unclear = self
            .listed
            .iter()
            .filter(|entry| entry.unreadable.is_some())
            .map(|entry| entry.info.created)
            .max();
        let is_used = |info: &Info| parents.contains(info.name.as_str()) || Some(info.created) <= unclear;
        let is_orphan = |info: &Info| info.parent.as_deref().is_some_and(|parent| !names.contains(parent));
        let is_superseded = |info: &Info| keep > 0 && is_full(info) && !is_used(info);
        let useless = self.by_age(|info| is_ours(info) && (is_orphan(info) || is_superseded(info)));
        let mut surplus: Vec<String> = useless.iter().map(|entry| entry.info.name.clone()).collect();
        if keep > 0 {
            surplus.extend(self.surplus(keep, |info| is_ours(info) && is_used(info)));
        }
        let spared = self.last_of_epochs(&self.by_age(|info| is_ours(info) && is_full(info)));
        surplus.retain(|name| !spared.contains(name.as_str()));
        surplus
    }

    /// Deletes snapshots with their increments. One that is refused, as under Object Lock, holds up no other.
    ///
    /// # Errors
    /// The first failure.
    pub(super) async fn delete(&self, place: &dyn Backend, names: &[String]) -> Result<()> {
        let own: Vec<Info> = self.by_age(|_| true).into_iter().map(|entry| entry.info.clone()).collect();
        let mut failures = Vec::new();
        for name in names {
            failures.extend(remove(place, &own, std::slice::from_ref(name)).await.err());
            if failures.len() == MAX_FAILURES {
                break;
            }
        }
        failures.into_iter().next().map_or(Ok(()), Err)
    }
}

/// Deletes the named snapshots and all increments that build on them.
///
/// # Errors
/// The backend failed; some may have been deleted.
pub(super) async fn remove(place: &dyn Backend, listed: &[Info], names: &[String]) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let mut to_delete: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let mut order: Vec<&str> = to_delete.iter().copied().collect();
    loop {
        let goes_on = |info: &&Info| {
            info.parent.as_deref().is_some_and(|parent| to_delete.contains(parent))
                && !to_delete.contains(info.name.as_str())
        };
        let more: Vec<&str> = listed.iter().filter(goes_on).map(|info| info.name.as_str()).collect();
        if more.is_empty() {
            break;
        }
        to_delete.extend(&more);
        order.extend(more);
    }
    // Children first, so that what remains after a failure can still be restored.
    for name in order.into_iter().rev() {
        place.delete(name).await?;
    }
    Ok(())
}

/// Not an increment.
pub(super) fn is_full(info: &Info) -> bool {
    info.since.is_none() && info.parent.is_none()
}

#[cfg(test)]
mod tests {
    use skiff_backup::envelope::Compression;
    use skiff_backup::place::Folder;

    use super::*;

    fn info(name: &str, created: i64) -> Info {
        Info {
            name: name.to_owned(),
            location: String::new(),
            node: "s1".to_owned(),
            kind: Kind::Archive,
            created,
            revision: 1,
            since: None,
            parent: None,
            size: 1,
            compression: Compression::None,
            encrypted: false,
            sums: Vec::new(),
        }
    }

    fn origin(epoch: i64) -> Origin {
        Origin::new("own", epoch as u64, "")
    }

    fn entry(name: &str, created: i64, origin: Option<Origin>) -> Entry {
        let mut entry = Entry::from(info(name, created));
        entry.origin = origin;
        entry
    }

    #[test]
    fn a_clock_that_was_ahead_does_not_cost_the_newest() {
        let all = [("future-1", 900), ("old", 10), ("new", 20), ("future-2", 950)];
        let all = all.map(|(name, created)| entry(name, created, Some(origin(1))));
        let surplus = |keep| Prunable::new(&all, &origin(1), 100).surplus(keep, |_| true);
        assert_eq!(surplus(2), ["future-1", "future-2"]);
        assert_eq!(surplus(9), [""; 0]);
    }

    #[test]
    fn other_clusters_later_epochs_and_the_end_of_a_recent_epoch_stay() {
        const RESTORED: i64 = 1_800_000_000_000;
        let all = [
            entry("unknown", 1, None),
            entry("foreign", 2, Some(Origin::new("other", 1, ""))),
            entry("before-upgrade", 3, Some(origin(0))),
            entry("before-restore", 4, Some(origin(1))),
            entry("old", 5, Some(origin(RESTORED))),
            entry("new", 6, Some(origin(RESTORED))),
        ];
        for (epoch, now, expected) in [
            (1, RESTORED, &["before-upgrade"][..]),
            (RESTORED, RESTORED + 1, &["before-upgrade", "old"]),
            (RESTORED, RESTORED + EPOCH_GRACE_MILLIS, &["before-upgrade", "before-restore", "old"]),
        ] {
            let own = origin(epoch);
            let prunable = Prunable::new(&all, &own, now);
            assert_eq!(prunable.surplus(1, |_| true), expected);
            assert_eq!(prunable.surplus_archives(1, "s1"), expected);
        }
    }

    /// Writes a file and its sidecar to a directory.
    async fn put(folder: &Folder, info: Info) {
        let content = futures::stream::iter([Ok(bytes::Bytes::from_static(b"x"))]);
        let told = info.clone();
        folder
            .write_entry(&info.name, Box::pin(content), Box::pin(async move { Ok(told) }), Some(&origin(1)))
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn starts_do_not_push_out_what_was_archived() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path());
        put(&folder, info("history", 1)).await;
        put(&folder, Info { parent: Some("history".into()), since: Some(1), ..info("more", 2) }).await;
        put(&folder, Info { parent: Some("gone".into()), since: Some(1), ..info("lost", 2) }).await;
        put(&folder, Info { node: "s2".into(), ..info("other", 2) }).await;
        for start in 3..9 {
            put(&folder, info(&format!("start-{start}"), start)).await;
            let (listed, own) = (folder.entries().await.unwrap(), origin(1));
            let prunable = Prunable::new(&listed, &own, 100);
            prunable.delete(&folder, &prunable.surplus_archives(2, "s1")).await.unwrap();
        }
        let left: Vec<String> = folder.list().await.unwrap().into_iter().map(|info| info.name).collect();
        assert_eq!(left, ["history", "more", "other", "start-8"]);
    }
}
