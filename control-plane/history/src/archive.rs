//! Arranges a repository's files into chains.

use std::cmp::Reverse;
use std::collections::HashMap;

use skiff_backup::Info;

/// A full snapshot, and consecutive increments on top of it.
#[derive(Clone)]
pub(crate) struct Chain {
    pub(crate) base: Info,
    pub(crate) increments: Vec<Info>,
}

impl Chain {
    pub(crate) fn new(files: Vec<Info>) -> Option<Chain> {
        let mut files = files.into_iter();
        Some(Chain { base: files.next()?, increments: files.collect() })
    }

    pub(crate) fn last(&self) -> &Info {
        self.increments.last().unwrap_or(&self.base)
    }

    pub(crate) fn source(&self) -> String {
        match self.increments.is_empty() {
            true => format!("snapshot {}", self.base.name),
            false => format!("the archive on top of {}", self.base.name),
        }
    }
}

pub(crate) struct Archive {
    /// The longest chain of each full snapshot, by descending last revision.
    pub(crate) chains: Vec<Chain>,
    /// Increments that lead to no full snapshot, by ascending revision.
    orphans: Vec<Info>,
}

impl Archive {
    /// Leaves out files without metadata, and those beyond the `current` revision: they are of another cluster, or
    /// of a history that a restore has abandoned.
    pub(crate) fn new(mut files: Vec<Info>, current: i64) -> Archive {
        files.retain(|file| (1..=current).contains(&file.revision));
        // Parents come first.
        files.sort_by_key(|file| (file.revision, file.since.is_some(), file.created));
        // Each file that has a base, with the name of that base.
        let mut linked: HashMap<&str, (&Info, &str)> = HashMap::new();
        let mut tips: HashMap<&str, &Info> = HashMap::new();
        let mut orphans = Vec::new();
        for file in &files {
            let name = file.name.as_str();
            let parent = file.parent.as_deref().and_then(|parent| linked.get(parent)).copied();
            let base = match (file.since, parent) {
                // A second copy.
                _ if linked.contains_key(name) => continue,
                (None, _) => name,
                (Some(since), Some((parent, base))) if since == parent.revision => base,
                _ => {
                    orphans.push(file.clone());
                    continue;
                }
            };
            linked.insert(name, (file, base));
            tips.insert(base, file);
        }
        let chains = tips.into_values().filter_map(|tip| {
            let ancestors = std::iter::successors(Some(tip), |file| {
                linked.get(file.since.and(file.parent.as_deref())?).map(|(parent, _)| *parent)
            });
            let mut chain: Vec<Info> = ancestors.cloned().collect();
            chain.reverse();
            Chain::new(chain)
        });
        let mut chains: Vec<Chain> = chains.collect();
        chains.sort_by_key(|chain| Reverse((chain.last().revision, chain.base.created)));
        Archive { chains, orphans }
    }

    /// A file that had changes after revision `from` and up to `to`, and is lost.
    pub(crate) fn missing(&self, from: i64, to: i64) -> Option<&str> {
        let orphan = self.orphans.iter().find(|orphan| orphan.revision > from)?;
        let mut bases = self.chains.iter().map(|chain| chain.base.revision);
        let is_of_later_chain = bases.any(|base| base >= to && Some(base) <= orphan.since);
        orphan.parent.as_deref().filter(|_| !is_of_later_chain)
    }

    /// Why the changes after revision `from` and up to `to` are unknown.
    pub(crate) fn gap_cause(&self, from: i64, to: i64) -> String {
        match self.missing(from, to) {
            Some(name) => format!("{name} is missing"),
            None => "no changes were archived in this server's snapshot directory or bucket".to_owned(),
        }
    }
}
