//! Creates, scales and deletes the ReplicaSets of a Deployment.
//!
//! Upstream: `sync.go`, `rolling.go` and `recreate.go` in `pkg/controller/deployment`.

use serde::Serialize;
use skiff_kube::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::meta::{LabelSelector, ObjectMeta};
use skiff_kube::ownership::controller_ref;
use skiff_kube::{Error, Object, ObjectKey};

use super::replica_sets::{
    REVISION, ReplicaSets, available_replicas, is_scaled_to_zero, is_scaling_event, replicas, revision,
    set_new_replica_set_annotations, set_replicas_annotations, size,
};
use super::rolling::{self, Size, Strategy};
use super::status::{CREATE_ERROR, NewReplicaSet, with_create_error};
use super::template::{POD_TEMPLATE_HASH, StoredTemplate};
use super::{DeploymentController, saturate};
use crate::history::{history_limit, is_owned_by};

/// The longest name of a ReplicaSet.
const MAX_NAME: usize = 253;

/// A ReplicaSet to create, with the template exactly as the Deployment stores it.
#[derive(Serialize)]
struct Manifest {
    metadata: ObjectMeta,
    spec: ManifestSpec,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ManifestSpec {
    replicas: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_ready_seconds: Option<i32>,
    selector: LabelSelector,
    template: StoredTemplate,
}

/// One Deployment, for one reconcile.
pub(super) struct Rollout<'a> {
    pub(super) controller: &'a DeploymentController,
    pub(super) context: &'a ReconcileContext,
    pub(super) deployment: &'a Deployment,
    pub(super) spec: &'a DeploymentSpec,
    pub(super) template: &'a StoredTemplate,
    pub(super) strategy: Strategy,
}

impl Rollout<'_> {
    /// Takes the next step of a rollout, once the new ReplicaSet exists.
    pub(super) async fn advance(&self, sets: &ReplicaSets) -> Result<(), Error> {
        let Some(new) = &sets.new else { return Ok(()) };
        let all: Vec<&ReplicaSet> = sets.all().collect();
        let old: Vec<Size> = sets.old.iter().map(size).collect();
        let step = rolling::step(&self.strategy, &size(new), &old);
        self.scale_each(step.into_iter().map(|(index, replicas)| (all[index], replicas)).collect()).await
    }

    /// Whether an old ReplicaSet has pods that run, or may still create some. The Recreate strategy waits for them.
    pub(super) fn old_pods_running(&self, sets: &ReplicaSets) -> bool {
        let pods = &self.controller.pods;
        !sets.old.iter().all(|set| {
            is_scaled_to_zero(set) && pods.controlled_by(set.uid()).iter().all(|pod| pods.is_terminal(pod))
        })
    }

    pub(super) async fn scale_old_to_zero(&self, sets: &ReplicaSets) -> Result<(), Error> {
        self.scale_each(sets.old.iter().filter(|set| replicas(set) > 0).map(|set| (set, 0)).collect()).await
    }

    /// Applies the Deployment's replicas without advancing the rollout: after a scaling event, or while paused.
    pub(super) async fn scale(&self, sets: &ReplicaSets) -> Result<(), Error> {
        let (strategy, is_active) = (&self.strategy, |set: &&ReplicaSet| replicas(set) > 0);
        // The new one first, then from the newest old one to the oldest.
        let active: Vec<&ReplicaSet> =
            sets.new.iter().chain(sets.old.iter().rev()).filter(is_active).collect();
        let active_or_latest = match active.as_slice() {
            [] => sets.new.as_ref().or(sets.old.last()),
            [one] => Some(*one),
            _ => None,
        };
        if let Some(set) = active_or_latest {
            return self.scale_replica_set(set, strategy.replicas).await;
        }
        let is_saturated = |set: &ReplicaSet| {
            replicas(set) == strategy.replicas
                && available_replicas(set) == strategy.replicas
                && !is_scaling_event(set, strategy)
        };
        if sets.new.as_ref().is_some_and(is_saturated) {
            return self.scale_old_to_zero(sets).await;
        }
        let mut sizes: Vec<Size> = active.iter().copied().map(size).collect();
        if strategy.rolling {
            for (index, replicas) in rolling::scale_proportionally(strategy, &sizes) {
                sizes[index].replicas = replicas;
            }
        }
        // Those that keep their size still need their annotations updated.
        self.scale_each(active.into_iter().zip(sizes).map(|(set, size)| (set, size.replicas)).collect()).await
    }

    /// Deletes the oldest empty ReplicaSets above `revisionHistoryLimit`.
    pub(super) async fn clean_up(&self, sets: &ReplicaSets) -> Result<(), Error> {
        let mut old: Vec<&ReplicaSet> = sets.old.iter().filter(|set| !set.is_deleting()).collect();
        old.sort_by_key(|set| revision(set));
        old.truncate(old.len().saturating_sub(history_limit(self.spec.revision_history_limit)));
        old.retain(|set| is_scaled_to_zero(set));
        let mut result = Ok(());
        for set in old {
            let options = delete_options(set.uid());
            result = result.and(self.context.delete(&self.controller.sets, &set.key(), &options).await);
        }
        result
    }

    async fn scale_each(&self, sizes: Vec<(&ReplicaSet, i64)>) -> Result<(), Error> {
        let mut result = Ok(());
        for (set, replicas) in sizes {
            result = result.and(self.scale_replica_set(set, replicas).await);
        }
        result
    }

    async fn scale_replica_set(&self, set: &ReplicaSet, to: i64) -> Result<(), Error> {
        let from = replicas(set);
        let change = |set: &mut ReplicaSet| {
            // `to` was computed from that size.
            if replicas(set) != from {
                return Err(Error::conflict(format!("ReplicaSet {} has been scaled", set.key())));
            }
            set.spec.get_or_insert_default().replicas = Some(saturate(to));
            set_replicas_annotations(&mut set.metadata, &self.strategy);
            Ok(())
        };
        self.context.modify(&self.controller.sets, set, change).await?;
        self.record_scaling(set.name(), from, to);
        Ok(())
    }

    fn record_scaling(&self, name: &str, from: i64, to: i64) {
        if from != to {
            let direction = if to > from { "up" } else { "down" };
            let message = format!("Scaled {direction} replica set {name} from {from} to {to}");
            self.context.normal(self.deployment, "ScalingReplicaSet", message);
        }
    }

    /// Ensures that `sets.new` exists, and that it and the Deployment have the newest revision.
    pub(super) async fn sync_new_replica_set(&self, sets: &mut ReplicaSets) -> Result<NewReplicaSet, Error> {
        let outcome = match &sets.new {
            Some(set) => NewReplicaSet::Found(set.name().to_owned()),
            None => {
                let replicas = rolling::new_replicas(&self.strategy, sets.sum(replicas), 0);
                let set = self.create(sets.next_revision(), replicas).await?;
                NewReplicaSet::Created(sets.new.insert(set).name().to_owned())
            }
        };
        self.sync_revision(sets).await?;
        Ok(outcome)
    }

    /// Gives the new ReplicaSet, if there is one, and the Deployment the newest revision.
    pub(super) async fn sync_revision(&self, sets: &mut ReplicaSets) -> Result<(), Error> {
        let Some(new) = sets.new.take() else { return Ok(()) };
        let new = self.update(new, sets.next_revision()).await?;
        let revision = revision(sets.new.insert(new)).to_string();
        if self.deployment.annotation(REVISION) != Some(&revision) {
            let change = |deployment: &mut Deployment| {
                let annotations = deployment.metadata.annotations.get_or_insert_default();
                annotations.insert(REVISION.to_owned(), revision.clone());
                Ok(())
            };
            // Written any other way, an annotation raises a Deployment's generation.
            self.context
                .modify_subresource(&self.controller.deployments, self.deployment, "status", &change)
                .await?;
        }
        Ok(())
    }

    async fn update(&self, set: ReplicaSet, revision: i64) -> Result<ReplicaSet, Error> {
        let change = |set: &mut ReplicaSet| {
            set_new_replica_set_annotations(&mut set.metadata, self.deployment, revision);
            set.spec.get_or_insert_default().min_ready_seconds = self.spec.min_ready_seconds;
            Ok(())
        };
        // Nearly every reconcile changes nothing, and `modify` encodes the object twice to find that out.
        let mut changed = set.clone();
        change(&mut changed)?;
        if changed == set {
            return Ok(set);
        }
        self.context.modify(&self.controller.sets, &set, change).await
    }

    async fn create(&self, revision: i64, replicas: i64) -> Result<ReplicaSet, Error> {
        let (deployment, sets) = (self.deployment, &self.controller.sets);
        let collision_count = deployment.status.as_ref().and_then(|status| status.collision_count);
        let hash = self.template.hash(collision_count.unwrap_or(0))?;
        let prefix = &deployment.name()[..deployment.name().floor_char_boundary(MAX_NAME - 1 - hash.len())];
        let key = ObjectKey::new(deployment.namespace(), &format!("{prefix}-{hash}"));
        let (mut template, mut selector) = (self.template.clone(), self.spec.selector.clone());
        template.labels_mut().insert(POD_TEMPLATE_HASH.to_owned(), hash.clone());
        selector.match_labels.get_or_insert_default().insert(POD_TEMPLATE_HASH.to_owned(), hash);
        let mut metadata = ObjectMeta {
            name: Some(key.name.clone()),
            labels: Some(template.labels_mut().clone()),
            owner_references: Some(vec![controller_ref(deployment)]),
            ..ObjectMeta::default()
        };
        set_new_replica_set_annotations(&mut metadata, deployment, revision);
        set_replicas_annotations(&mut metadata, &self.strategy);
        let min_ready_seconds = self.spec.min_ready_seconds;
        let spec = ManifestSpec { replicas: saturate(replicas), min_ready_seconds, selector, template };
        let request =
            sets.resource().create(&key.namespace, serde_json::to_vec(&Manifest { metadata, spec })?);
        match self.context.write(sets, request).await {
            Ok(created) => {
                self.record_scaling(&key.name, 0, replicas);
                Ok(ReplicaSet::decode(&created)?)
            }
            Err(error) if error.is_already_exists() => self.resolve_collision(&key).await?.ok_or(error),
            Err(error) if error.is_namespace_terminating() => Err(error),
            Err(error) => {
                let message = format!("Failed to create new replica set {:?}: {error}", key.name);
                self.context.warning(deployment, CREATE_ERROR, &message);
                let status = with_create_error(deployment, &message);
                self.context.update_status(&self.controller.deployments, deployment, status).await?;
                Err(error)
            }
        }
    }

    /// The new ReplicaSet's name is taken. Returns the ReplicaSet if only the cache was stale; on a hash
    /// collision, raises `collisionCount`, so that the retry has another name.
    async fn resolve_collision(&self, key: &ObjectKey) -> Result<Option<ReplicaSet>, Error> {
        let json = self.context.client().send(self.controller.sets.resource().get(key, "")).await?;
        let existing = ReplicaSet::decode(&json)?;
        if is_owned_by(&existing, self.deployment)
            && StoredTemplate::of(&json)?.is_equivalent(self.template)?
        {
            return Ok(Some(existing));
        }
        let mut status = self.deployment.status.clone().unwrap_or_default();
        status.collision_count = Some(status.collision_count.unwrap_or(0).saturating_add(1));
        self.context.update_status(&self.controller.deployments, self.deployment, status).await?;
        Ok(None)
    }
}
