//! VolumeRestrictions: a ReadWriteOncePod PVC has one pod in the whole cluster. Upstream: `plugins/volumerestrictions`.

use std::collections::HashSet;

use skiff_kube::ObjectKey;

use crate::cache::Cache;
use crate::framework::{FilterResult, PodChanges, PodInfo, Rejection};
use crate::storage::ClaimInfo;

const REASON: &str = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already \
                      in-use by another pod";

/// The plugin's state for one pod.
pub(crate) struct VolumeRestrictions<'a> {
    /// Its ReadWriteOncePod PVCs.
    exclusive: HashSet<&'a ObjectKey>,
    /// How many pods use one of them.
    users: i64,
}

impl<'a> VolumeRestrictions<'a> {
    pub(crate) fn new(claims: &[&'a ClaimInfo], cache: &Cache) -> Self {
        let exclusive =
            claims.iter().filter(|claim| claim.access_modes.iter().any(|mode| mode == "ReadWriteOncePod"));
        let mut state =
            VolumeRestrictions { exclusive: exclusive.map(|claim| &claim.key).collect(), users: 0 };
        if !state.exclusive.is_empty() {
            state.users = cache.nodes().map(|node| node.count_pods(|pod| state.conflicts_with(pod))).sum();
        }
        state
    }

    fn conflicts_with(&self, pod: &PodInfo) -> bool {
        pod.claims.iter().any(|claim| self.exclusive.contains(&claim.key))
    }

    pub(crate) fn filter(&self, changes: PodChanges<'_>) -> FilterResult {
        match self.users + changes.count(|pod| self.conflicts_with(pod)) > 0 {
            true => Err(Rejection::resolvable(vec![REASON.to_owned()])),
            false => Ok(()),
        }
    }
}
