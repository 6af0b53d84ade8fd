//! Decides which cluster the user means where a storage has the snapshots of several. K3s has no counterpart.
//!
//! The data directory alone does not say: a server that was installed again holds a new, empty cluster, and its
//! owner wants the one before.

use std::collections::{BTreeMap, BTreeSet};

use skiff_backup::{Entry, Error, Result};

use super::file::time;
use super::origin::epoch_start;

/// One cluster's files.
struct Cluster<'a> {
    /// The earliest time at which it is known to have existed.
    began: i64,
    first: &'a Entry,
    last: &'a Entry,
    nodes: BTreeSet<&'a str>,
    count: usize,
}

impl Cluster<'_> {
    /// Whether it may have been founded by mistake in place of `other`.
    fn may_replace(&self, other: &Cluster<'_>) -> bool {
        other.began <= self.began
            && (other.last.info.created <= self.began || !self.nodes.is_disjoint(&other.nodes))
    }
}

/// The clusters in a storage, by ID.
pub(super) struct Clusters<'a>(BTreeMap<&'a str, Cluster<'a>>);

impl<'a> Clusters<'a> {
    /// The clusters that have a `wanted` one among these entries, which are oldest first.
    pub(super) fn new(entries: &'a [Entry], wanted: impl Fn(&Entry) -> bool) -> Self {
        let ids: BTreeSet<&str> =
            entries.iter().filter(|entry| wanted(entry)).filter_map(Entry::cluster).collect();
        let mut clusters = BTreeMap::new();
        for entry in entries {
            let Some(id) = entry.cluster().filter(|id| ids.contains(id)) else { continue };
            let new = Cluster {
                began: entry.info.created,
                first: entry,
                last: entry,
                nodes: BTreeSet::new(),
                count: 0,
            };
            let cluster = clusters.entry(id).or_insert(new);
            cluster.began = cluster.began.min(epoch_start(entry.epoch()).unwrap_or(i64::MAX));
            cluster.last = entry;
            cluster.nodes.insert(entry.info.node.as_str());
            cluster.count += 1;
        }
        Clusters(clusters)
    }

    /// The one whose ID starts with `prefix`.
    pub(super) fn named(&self, name: &str, prefix: &str) -> Result<&'a str> {
        match self.0.keys().copied().filter(|id| id.starts_with(prefix)).collect::<Vec<_>>()[..] {
            [id] => Ok(id),
            _ if self.0.is_empty() => Err(Error::Refused(format!("snapshot {name}:{prefix} not found"))),
            [] => Err(self.refusal(name, &format!("snapshot {name}:{prefix} not found"), None)),
            _ => Err(self.refusal(name, &format!("several cluster IDs start with {prefix:?}"), None)),
        }
    }

    /// The only one, or the one that the data directory holds unless that may have replaced another.
    pub(super) fn implied(
        &self,
        name: &str,
        held: Option<&str>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<&'a str>> {
        if self.0.len() <= 1 {
            return Ok(self.0.keys().next().copied());
        }
        let others = || self.0.iter().filter(|(id, _)| Some(**id) != held);
        match self.0.iter().find(|(id, _)| Some(**id) == held) {
            Some((id, own)) if !others().any(|(_, other)| own.may_replace(other)) => {
                warnings.extend(others().map(|(other, _)| {
                    format!("the snapshots of another cluster were ignored; {name}:{other} selects them")
                }));
                Ok(Some(*id))
            }
            _ => Err(self.refusal(
                name,
                &format!("{name} is ambiguous: there are snapshots of several clusters"),
                held,
            )),
        }
    }

    fn refusal(&self, name: &str, cause: &str, held: Option<&str>) -> Error {
        let mut clusters: Vec<_> = self.0.iter().collect();
        clusters.sort_by_key(|(_, cluster)| cluster.began);
        let lines = clusters.into_iter().map(|(id, cluster)| {
            format!(
                "  {name}:{id}  {} snapshots of {}, {} to {}, token {}{}",
                cluster.count,
                Vec::from_iter(cluster.nodes.iter().copied()).join(","),
                time(cluster.first.info.created),
                time(cluster.last.info.created),
                cluster.last.origin.as_ref().map_or("", |origin| origin.token_hash.as_str()),
                if held == Some(*id) { " (in this data directory)" } else { "" },
            )
        });
        Error::Refused(format!(
            "{cause}. Specify a full name, or one of these:\n{}",
            Vec::from_iter(lines).join("\n")
        ))
    }
}
