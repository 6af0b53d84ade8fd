//! Resolves snapshot chains.
//!
//! A backend may hold several histories: each restore to an older state starts a new one, which
//! reuses the revisions after that state. Snapshots of earlier releases have no epoch, but their times reveal it:
//! if a later one has a lower revision, there was a rollback between them.
//!
//! Not detected: restoring a history that an earlier restore abandoned, at a higher revision than
//! the current one. The user must then name the snapshot.

use std::collections::BTreeMap;

use super::Repository;
use crate::{Entry, Error, Info, Result};

/// Tolerated clock skew between nodes, in milliseconds.
const SKEW: i64 = 10_000;

/// The restore target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// All that a snapshot holds.
    Snapshot(String),
    /// The latest state.
    Newest,
    /// As of a revision.
    Revision(i64),
    /// As of a time, in Unix milliseconds.
    Time(i64),
}

impl Repository {
    /// The full snapshot and the increments on top of it, in order, that reach a target. For
    /// [`Target::Revision`] and [`Target::Time`] the last may overshoot. If several histories have
    /// the revision, the newest is used.
    ///
    /// # Errors
    /// [`Error::Refused`] if no chain reaches it; the error of a backend that may have it.
    pub async fn chain(&self, target: &Target) -> Result<Vec<Info>> {
        self.chains(target).await.map(|mut chains| chains.swap_remove(0))
    }

    /// As [`Repository::chain`], one for each history that has such a state, the newest
    /// first: at least one.
    ///
    /// # Errors
    /// The same.
    pub async fn chains(&self, target: &Target) -> Result<Vec<Vec<Info>>> {
        let (mut entries, problems) = self.entries().await;
        match target {
            Target::Snapshot(_) => entries.sort_by_key(|entry| entry.is_foreign(self.cluster())),
            _ => entries.retain(|entry| !entry.is_foreign(self.cluster())),
        }
        chains(&linked(&entries), target).map_err(|error| problems.into_iter().next().unwrap_or(error))
    }
}

impl Target {
    /// As [`Repository::chain`], among these entries. It never joins two clusters or epochs.
    ///
    /// # Errors
    /// [`Error::Refused`] if no chain reaches it.
    pub fn chain_in(&self, entries: &[Entry]) -> Result<Vec<Info>> {
        chains(&linked(entries), self).map(|mut chains| chains.swap_remove(0))
    }
}

/// The entries' metadata. An increment loses a parent that is of another cluster or epoch.
fn linked(entries: &[Entry]) -> Vec<Info> {
    // The first of a name counts, as in `Links`.
    let origins = entries.iter().rev().filter_map(|entry| Some((&entry.info.name, entry.origin.as_ref()?)));
    let origins: BTreeMap<_, _> = origins.collect();
    let link = |entry: &Entry| {
        let fits = |parent: &String| {
            origins.get(parent).zip(entry.origin.as_ref()).is_none_or(|(its, own)| its.is_same_history(own))
        };
        Info { parent: entry.info.parent.clone().filter(fits), ..entry.info.clone() }
    };
    entries.iter().map(link).collect()
}

/// Snapshots by name; among copies, the first with metadata.
struct Links<'a>(BTreeMap<&'a str, &'a Info>);

impl<'a> Links<'a> {
    fn new(found: &'a [Info]) -> Self {
        let mut links: BTreeMap<&str, &Info> = BTreeMap::new();
        for info in found {
            let known = links.entry(&info.name).or_insert(info);
            if known.revision == 0 {
                *known = info;
            }
        }
        Self(links)
    }

    /// The chain from the full snapshot to it.
    ///
    /// # Errors
    /// The name of the snapshot whose parent is missing or invalid.
    fn to(&self, last: &'a Info) -> Result<Vec<&'a Info>, &'a str> {
        let mut chain = vec![last];
        let mut next = last;
        while next.parent.is_some() || next.since.is_some() {
            let parent = next.parent.as_deref().and_then(|parent| self.0.get(parent)).copied();
            // More links than snapshots means a cycle.
            let parent = parent.filter(|parent| joins(parent, next) && chain.len() < self.0.len());
            next = parent.ok_or(next.name.as_str())?;
            chain.push(next);
        }
        chain.reverse();
        Ok(chain)
    }
}

/// Whether there is no gap between a snapshot and its child.
fn joins(parent: &Info, next: &Info) -> bool {
    parent.revision == 0 || next.since == Some(parent.revision)
}

fn chains(found: &[Info], target: &Target) -> Result<Vec<Vec<Info>>> {
    let links = Links::new(found);
    let all = || links.0.values().copied();
    // Each group is of one history, its best first.
    let groups = match target {
        Target::Snapshot(name) => {
            let info = links.0.get(name.as_str());
            vec![vec![*info.ok_or_else(|| Error::Refused(format!("snapshot {name} not found")))?]]
        }
        Target::Newest => vec![newest_first(all())],
        Target::Time(at) => vec![as_of(&links, *at)],
        Target::Revision(revision) => histories(&links, *revision),
    };
    let mut broken = None;
    let mut chains = Vec::new();
    for group in groups {
        let whole = group.iter().find_map(|last| match links.to(last) {
            Ok(chain) => Some(chain),
            Err(name) => {
                broken.get_or_insert(name);
                None
            }
        });
        chains.extend(whole.map(|chain| chain.into_iter().cloned().collect()));
    }
    match (chains.is_empty(), broken) {
        (false, _) => Ok(chains),
        (true, Some(name)) => {
            Err(Error::Refused(format!("the base snapshot of {name} is missing or does not match it")))
        }
        (true, None) => Err(Error::Refused(nothing(found, target))),
    }
}

fn nothing(found: &[Info], target: &Target) -> String {
    let newest = found.iter().map(|info| info.revision).max().unwrap_or_default();
    match target {
        Target::Revision(revision) => {
            format!("no snapshot contains revision {revision}; the highest available revision is {newest}")
        }
        Target::Time(_) => "no snapshot is old enough".to_owned(),
        _ => "no snapshots found".to_owned(),
    }
}

fn newest_first<'a>(infos: impl Iterator<Item = &'a Info>) -> Vec<&'a Info> {
    let mut infos: Vec<_> = infos.collect();
    infos.sort_by_key(|info| std::cmp::Reverse((info.created, info.revision)));
    infos
}

/// Increments that span the time, and so map it to a revision; then all older snapshots.
fn as_of<'a>(links: &Links<'a>, at: i64) -> Vec<&'a Info> {
    let spans = |info: &&Info| {
        let parent = info.parent.as_deref().and_then(|parent| links.0.get(parent));
        info.created > at && parent.is_some_and(|parent| parent.created <= at)
    };
    let mut found = newest_first(links.0.values().copied().filter(spans));
    found.extend(newest_first(links.0.values().copied().filter(|info| info.created <= at)));
    found
}

/// Chains to a revision, by history, the newest first.
fn histories<'a>(links: &Links<'a>, revision: i64) -> Vec<Vec<&'a Info>> {
    let all = || links.0.values().copied();
    let lower: Vec<_> = all().filter(|info| (1..revision).contains(&info.revision)).collect();
    // When the history was rolled back below the revision; never for the current one.
    let ended = |info: &Info| {
        let later = lower.iter().filter(|other| {
            let skew = if other.node == info.node { 0 } else { SKEW };
            other.created > info.created + skew
        });
        later.map(|other| other.created).min().unwrap_or(i64::MAX)
    };
    let mut groups: BTreeMap<i64, Vec<&Info>> = BTreeMap::new();
    for info in
        all().filter(|info| info.revision >= revision && info.since.is_none_or(|since| since < revision))
    {
        groups.entry(ended(info)).or_default().push(info);
    }
    let mut groups: Vec<_> = groups.into_values().rev().collect();
    for group in &mut groups {
        // A full snapshot of a later revision may have compacted this one; within increments and
        // within full ones, prefer the least overshoot.
        group.sort_by_key(|info| (info.since.is_none() && info.revision > revision, info.revision));
    }
    groups
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A full snapshot, or an increment on top of another.
    fn info(name: &str, created: i64, revision: i64, parent: Option<&Info>) -> Info {
        Info {
            created,
            revision,
            since: parent.map(|parent| parent.revision),
            parent: parent.map(|parent| parent.name.clone()),
            ..Info::of_name(name, 0)
        }
    }

    fn names(chain: &[Info]) -> Vec<&str> {
        chain.iter().map(|info| info.name.as_str()).collect()
    }

    fn found(all: &[&Info], target: Target) -> Vec<Vec<String>> {
        let all: Vec<_> = all.iter().copied().cloned().collect();
        let chains = chains(&all, &target).unwrap_or_default();
        chains.iter().map(|chain| names(chain).into_iter().map(str::to_owned).collect()).collect()
    }

    #[test]
    fn the_newest_history_comes_first() {
        let a = info("a", 10, 100, None);
        let b = info("b", 20, 150, Some(&a));
        // Restored to 120.
        let c = info("c", 30, 120, None);
        let d = info("d", 40, 160, Some(&c));
        let all = [&a, &b, &c, &d];
        assert_eq!(found(&all, Target::Revision(140)), [["c", "d"], ["a", "b"]]);
        assert_eq!(found(&all, Target::Revision(110)), [["a", "b"]], "both have that one");
        assert_eq!(found(&all, Target::Revision(120)), [vec!["c"]]);
        assert_eq!(found(&all, Target::Revision(161)), Vec::<Vec<String>>::new());
        assert_eq!(found(&all, Target::Newest), [["c", "d"]]);
        assert_eq!(found(&all, Target::Time(15)), [["a", "b"]]);
        assert_eq!(found(&all, Target::Time(25)), [["a", "b"]], "what was then");
        assert_eq!(found(&all, Target::Time(30)), [["c", "d"]]);
        assert_eq!(found(&all, Target::Time(9)), Vec::<Vec<String>>::new());
    }

    #[test]
    fn a_missing_link_is_told_or_gone_around() {
        let a = info("a", 10, 100, None);
        let b = info("b", 20, 150, Some(&a));
        let c = info("c", 30, 200, Some(&b));
        let error = chains(&[a.clone(), c.clone()], &Target::Snapshot("c".to_owned())).unwrap_err();
        assert!(error.to_string().starts_with("the base snapshot of c is missing"), "{error}");
        assert_eq!(found(&[&a, &c], Target::Newest), [["a"]]);
        // Another node's.
        let other = info("other", 25, 160, None);
        let next = info("next", 31, 210, Some(&other));
        assert_eq!(found(&[&a, &c, &other, &next], Target::Revision(190)), [["other", "next"]]);
        let gap = Info { since: Some(151), ..c };
        assert_eq!(found(&[&a, &b, &gap], Target::Snapshot("c".to_owned())), Vec::<Vec<String>>::new());
    }

    #[test]
    fn links_that_lead_to_each_other_lead_nowhere() {
        let mut a = info("a", 10, 100, None);
        let b = info("b", 20, 150, Some(&a));
        (a.parent, a.since) = (Some("b".to_owned()), Some(0));
        assert_eq!(found(&[&a, &b], Target::Newest), Vec::<Vec<String>>::new());
    }

    /// What a server does, once a second.
    #[derive(Debug, Clone)]
    enum Step {
        /// Writes revisions.
        Write(i64),
        /// Node 0 or 1 takes a full snapshot, or an increment on its last one.
        Save { node: usize, whole: bool },
        /// Restores this snapshot.
        Restore(prop::sample::Index),
        /// This one is lost.
        Lose(prop::sample::Index),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let save =
            (0..2_usize, prop::bool::weighted(0.3)).prop_map(|(node, whole)| Step::Save { node, whole });
        let step = prop_oneof![
            4 => (1..5_i64).prop_map(Step::Write),
            6 => save,
            1 => any::<prop::sample::Index>().prop_map(Step::Restore),
            1 => any::<prop::sample::Index>().prop_map(Step::Lose),
        ];
        proptest::collection::vec(step, 1..60)
    }

    /// The write at each revision of one history, as a unique number.
    type History = Vec<u64>;

    proptest! {
        /// Any chain found restores a state that existed: the newest history's, if that has the
        /// revision.
        #[test]
        fn a_chain_makes_the_state_that_was(steps in steps()) {
            let (mut now, mut written, mut lost) = (History::new(), 0, false);
            let mut last: [Option<Info>; 2] = [None, None];
            let mut taken: Vec<(Info, History)> = Vec::new();
            for (second, step) in steps.into_iter().enumerate() {
                // Further apart than the clock skew.
                let at = (second as i64 + 1) * 2 * SKEW;
                match step {
                    Step::Write(count) => for _ in 0..count {
                        written += 1;
                        now.push(written);
                    },
                    Step::Save { node, whole } if !now.is_empty() => {
                        let parent = last[node].as_ref().filter(|_| !whole);
                        let mut info = info(&format!("s{second}"), at, now.len() as i64, parent);
                        info.node = node.to_string();
                        last[node] = Some(info.clone());
                        taken.push((info, now.clone()));
                    }
                    Step::Restore(index) if taken.iter().any(|(_, then)| now.starts_with(then)) => {
                        let ours: Vec<_> = taken.iter().filter(|(_, then)| now.starts_with(then)).collect();
                        now = index.get(&ours).1.clone();
                        // A server begins a new chain when it starts.
                        last = [None, None];
                        let mut info = info(&format!("s{second}"), at, now.len() as i64, None);
                        info.node = "0".to_owned();
                        last[0] = Some(info.clone());
                        taken.push((info, now.clone()));
                    }
                    Step::Lose(index) if !taken.is_empty() => {
                        taken.remove(index.index(taken.len()));
                        lost = true;
                    }
                    _ => {}
                }
            }
            let infos: Vec<_> = taken.iter().map(|(info, _)| info.clone()).collect();
            let history = |name: &str| &taken.iter().find(|(info, _)| info.name == name).unwrap().1;
            let complete = |info: &&Info| Links::new(&infos).to(info).is_ok();
            for revision in 1..=infos.iter().map(|info| info.revision).max().unwrap_or_default() {
                let leads = |info: &&Info| {
                    info.revision >= revision && info.since.is_none_or(|since| since < revision)
                };
                let chains = chains(&infos, &Target::Revision(revision));
                prop_assert_eq!(chains.is_ok(), infos.iter().filter(leads).any(|info| complete(&info)));
                for chain in chains.iter().flatten() {
                    let end = chain.last().unwrap();
                    prop_assert!(chain[0].since.is_none() && leads(&end));
                    for pair in chain.windows(2) {
                        prop_assert_eq!(pair[1].parent.as_ref(), Some(&pair[0].name));
                        // One history: the later state begins with the earlier one.
                        prop_assert!(history(&pair[1].name).starts_with(history(&pair[0].name)));
                    }
                }
                // The newest history wins if it reaches the revision. Only the first snapshot after
                // a restore reveals that history.
                let wanted = now.get(..revision as usize).filter(|_| !lost);
                let has = |info: &&Info| wanted.is_some_and(|wanted| history(&info.name).starts_with(wanted));
                if infos.iter().filter(leads).filter(has).any(|info| complete(&info)) {
                    let chain = &chains.unwrap()[0];
                    prop_assert!(has(&chain.last().unwrap()), "revision {revision}: {:?}", names(chain));
                }
            }
        }
    }
}
