//! A Deployment's ReplicaSets, and the annotations that it keeps on them.
//!
//! Upstream: `pkg/controller/deployment/util`.

use std::cmp::Reverse;

use skiff_kube::api::apps::v1::{Deployment, ReplicaSet, ReplicaSetStatus};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Cached, Error, Object};

use super::rolling::{Size, Strategy};
use super::template::StoredTemplate;
use crate::util::bug::Bug;

/// Numbers the templates that a Deployment has had.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
/// The earlier revisions of a ReplicaSet that was rolled back to.
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// The most bytes of that annotation; the oldest revisions are dropped.
const MAX_REVISION_HISTORY: usize = 2000;
/// The Deployment's replicas when the ReplicaSet was last scaled.
const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
/// The same, plus maxSurge.
const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
/// The annotations that are not copied from a Deployment to its ReplicaSet.
const ANNOTATIONS_TO_SKIP: [&str; 5] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
];

fn int_annotation(set: &ReplicaSet, key: &str) -> Option<i64> {
    set.annotation(key)?.parse().ok()
}

/// `spec.replicas`.
pub(super) fn replicas(set: &ReplicaSet) -> i64 {
    set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0).into()
}

/// `status.replicas`.
pub(super) fn actual_replicas(set: &ReplicaSet) -> i64 {
    status_count(set, |status| Some(status.replicas))
}

/// `status.readyReplicas`.
pub(super) fn ready_replicas(set: &ReplicaSet) -> i64 {
    status_count(set, |status| status.ready_replicas)
}

/// `status.availableReplicas`.
pub(super) fn available_replicas(set: &ReplicaSet) -> i64 {
    status_count(set, |status| status.available_replicas)
}

/// `status.terminatingReplicas`; `None` if its controller does not report them.
pub(super) fn terminating_replicas(set: &ReplicaSet) -> Option<i64> {
    match &set.status {
        Some(ReplicaSetStatus { terminating_replicas: Some(count), .. }) => Some((*count).into()),
        Some(ReplicaSetStatus { observed_generation: Some(1..), .. }) => None,
        _ => Some(0),
    }
}

fn status_count(set: &ReplicaSet, field: fn(&ReplicaSetStatus) -> Option<i32>) -> i64 {
    set.status.as_ref().and_then(field).unwrap_or(0).into()
}

pub(super) fn size(set: &ReplicaSet) -> Size {
    let size = Size {
        replicas: replicas(set),
        // The status still counts the pods that a scale-down is about to delete.
        available: available_replicas(set).min(replicas(set)),
        stale: !is_observed(set),
        max_replicas: int_annotation(set, MAX_REPLICAS),
    };
    if Bug::RolloutTrustsStaleStatus.is_planted(set) {
        return Size { available: available_replicas(set), stale: false, ..size };
    }
    size
}

pub(super) fn revision(set: &ReplicaSet) -> i64 {
    int_annotation(set, REVISION).unwrap_or(0)
}

/// Whether it is active and the Deployment's replicas have changed since it was last scaled.
pub(super) fn is_scaling_event(set: &ReplicaSet, strategy: &Strategy) -> bool {
    replicas(set) > 0
        && int_annotation(set, DESIRED_REPLICAS).is_some_and(|desired| desired != strategy.replicas)
}

fn is_observed(set: &ReplicaSet) -> bool {
    let observed = set.status.as_ref().and_then(|status| status.observed_generation);
    observed.unwrap_or(0) >= set.metadata.generation.unwrap_or(0)
}

/// Whether it is scaled to zero, and its controller has observed that, so that it creates no more pods.
pub(super) fn is_scaled_to_zero(set: &ReplicaSet) -> bool {
    replicas(set) == 0 && actual_replicas(set) == 0 && is_observed(set)
}

/// All ReplicaSets of a Deployment.
#[derive(Debug, Default)]
pub(super) struct ReplicaSets {
    /// The one with the Deployment's template; of several, the oldest with the highest revision.
    pub(super) new: Option<ReplicaSet>,
    /// The others, the oldest first.
    pub(super) old: Vec<ReplicaSet>,
}

impl ReplicaSets {
    pub(super) fn new(template: &StoredTemplate, claimed: &[Cached<ReplicaSet>]) -> Result<Self, Error> {
        let decoded = claimed.iter().map(|cached| Ok((cached.decode()?, cached)));
        let mut decoded = decoded.collect::<Result<Vec<(ReplicaSet, _)>, Error>>()?;
        decoded.sort_by_cached_key(|(set, _)| {
            (set.metadata.creation_timestamp.as_ref().map(|time| time.0), set.name().to_owned())
        });
        // New defaults can make two templates equal; the one that was rolled out last has the pods.
        let mut order: Vec<usize> = (0..decoded.len()).collect();
        order.sort_by_key(|&index| Reverse(revision(&decoded[index].0)));
        let mut new = None;
        for index in order {
            if StoredTemplate::of(decoded[index].1.json())?.is_equivalent(template)? {
                new = Some(decoded.remove(index).0);
                break;
            }
        }
        Ok(ReplicaSets { new, old: decoded.into_iter().map(|(set, _)| set).collect() })
    }

    /// The new one, then the old ones.
    pub(super) fn all(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.new.iter().chain(&self.old)
    }

    pub(super) fn sum(&self, count: fn(&ReplicaSet) -> i64) -> i64 {
        self.all().map(count).sum()
    }

    /// The revision that the new ReplicaSet must have at least.
    pub(super) fn next_revision(&self) -> i64 {
        self.old.iter().map(revision).max().unwrap_or(0).saturating_add(1)
    }
}

/// Copies a Deployment's annotations to its new ReplicaSet, and raises that one's revision.
pub(super) fn set_new_replica_set_annotations(set: &mut ObjectMeta, deployment: &Deployment, revision: i64) {
    let annotations = set.annotations.get_or_insert_default();
    for (key, value) in deployment.metadata.annotations.iter().flatten() {
        if !ANNOTATIONS_TO_SKIP.contains(&key.as_str()) {
            annotations.insert(key.clone(), value.clone());
        }
    }
    if annotations.get(REVISION).and_then(|old| old.parse().ok()).unwrap_or(0) < revision
        && let Some(old) = annotations.insert(REVISION.to_owned(), revision.to_string())
    {
        let history = annotations.entry(REVISION_HISTORY.to_owned()).or_default();
        if !history.is_empty() {
            history.push(',');
        }
        history.push_str(&old);
        while history.len() > MAX_REVISION_HISTORY
            && let Some(comma) = history.find(',')
        {
            history.drain(..=comma);
        }
    }
}

/// Records the Deployment's size in a ReplicaSet that is being scaled.
pub(super) fn set_replicas_annotations(set: &mut ObjectMeta, strategy: &Strategy) {
    let annotations = set.annotations.get_or_insert_default();
    annotations.insert(DESIRED_REPLICAS.to_owned(), strategy.replicas.to_string());
    annotations.insert(MAX_REPLICAS.to_owned(), strategy.max_replicas().to_string());
}
