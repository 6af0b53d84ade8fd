//! Which claims a pod uses. A pod without any is never decoded.
//!
//! Upstream: `pkg/controller/volume/common`.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::IgnoredAny;
use skiff_kube::core::{PersistentVolumeClaim, Pod};
use skiff_kube::{Cached, Object, ObjectKey, WatchEvent, pod, storage};

use crate::util::index::Index;
use crate::util::mentions;

/// The fields of a pod that say which claims it uses.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodClaims {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    name: String,
    namespace: String,
    uid: String,
    deletion_grace_period_seconds: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    volumes: Option<Vec<Volume>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Volume {
    name: String,
    persistent_volume_claim: Option<ClaimSource>,
    ephemeral: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClaimSource {
    claim_name: String,
}

impl PodClaims {
    /// `None` for most pods without claims.
    pub(crate) fn of(pod: &Cached<Pod>) -> Option<PodClaims> {
        let may_have_claims = mentions(pod, "\"persistentVolumeClaim\"") || mentions(pod, "\"ephemeral\"");
        may_have_claims.then(|| pod.project().ok()).flatten()
    }

    /// The name of each claim, and whether it is that of an ephemeral volume.
    fn claims(&self) -> impl Iterator<Item = (String, bool)> {
        self.spec.volumes.iter().flatten().filter_map(|volume| match &volume.persistent_volume_claim {
            Some(source) => Some((source.claim_name.clone(), false)),
            None => volume.ephemeral.map(|_| (format!("{}-{}", self.metadata.name, volume.name), true)),
        })
    }

    pub(super) fn keys(&self) -> Vec<ObjectKey> {
        let names: BTreeSet<String> = self.claims().map(|(name, _)| name).collect();
        names.iter().map(|name| ObjectKey::new(&self.metadata.namespace, name)).collect()
    }

    pub(super) fn ephemeral_keys(&self) -> Vec<ObjectKey> {
        let ephemeral = self.claims().filter(|(_, is_ephemeral)| *is_ephemeral);
        ephemeral.map(|(name, _)| ObjectKey::new(&self.metadata.namespace, &name)).collect()
    }

    fn owns(&self, claim: &PersistentVolumeClaim) -> bool {
        skiff_kube::ownership::controller_of(&claim.metadata)
            .is_some_and(|owner| owner.uid == self.metadata.uid)
    }

    /// Whether it names a claim, and may use it.
    pub(super) fn uses(&self, claim: &PersistentVolumeClaim) -> bool {
        self.claims().any(|(name, ephemeral)| name == claim.name() && (!ephemeral || self.owns(claim)))
    }

    /// Whether it keeps a claim from being deleted. A pod that is not scheduled yet does not.
    pub(crate) fn protects(&self, claim: &PersistentVolumeClaim) -> bool {
        // The claim of an ephemeral volume may hold up its pod's deletion in turn.
        let is_shut_down = self.metadata.deletion_grace_period_seconds == Some(0);
        let is_owner = self.owns(claim);
        let mut claims = self.claims();
        self.spec.node_name.as_ref().is_some_and(|node| !node.is_empty())
            && claims
                .any(|(name, ephemeral)| name == claim.name() && (!ephemeral || is_owner && !is_shut_down))
    }
}

/// Indexes a pod by some of its claims; returns those that it had or has.
pub(super) fn index(
    index: &Index<ObjectKey>,
    event: &WatchEvent<Pod>,
    keys: fn(&PodClaims) -> Vec<ObjectKey>,
) -> Vec<ObjectKey> {
    let claims = |pod: &Option<Cached<Pod>>| pod.as_ref().and_then(PodClaims::of).as_ref().map(keys);
    let (mut old, new) = (claims(&event.old).unwrap_or_default(), claims(&event.new).unwrap_or_default());
    if old != new {
        event.objects().take(1).for_each(|pod| index.update(&pod.key(), &old, &new));
        old.extend(new);
    }
    old
}

/// Whether a pod needs a claim now or later: it names it, may use it, and has not ended.
pub(super) fn needs(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    !is_terminated(pod)
        && pod::spec(pod).volumes.iter().flatten().any(|volume| {
            storage::claim_name(pod, volume).is_some_and(|name| name == claim.name())
                && (volume.ephemeral.is_none() || storage::is_for_pod(claim, pod))
        })
}

/// Upstream: `IsPodTerminated`.
pub(super) fn is_terminated(pod: &Pod) -> bool {
    let lists = pod.status.iter().flat_map(|status| {
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses]
    });
    let mut states = lists.flatten().flatten().map(|container| container.state.as_ref());
    pod::is_terminal(pod)
        || pod.is_deleting()
            && states
                .all(|state| state.is_some_and(|state| state.terminated.is_some() || state.waiting.is_some()))
}
