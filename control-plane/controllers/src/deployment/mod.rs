//! Rolls out Deployments: one ReplicaSet for each template, and replicas that move from the old ones to the new.
//!
//! * `sync`: the writes of one reconcile.
//! * `replica_sets`: which ReplicaSet is the new one, and their annotations.
//! * `template`: how templates are hashed and compared.
//! * `rolling`: how many replicas each ReplicaSet gets.
//! * `status`: the status and its conditions.
//!
//! Upstream: `pkg/controller/deployment`.

mod replica_sets;
mod rolling;
mod status;
mod sync;
mod template;

use std::time::Duration;

use async_trait::async_trait;
use skiff_kube::api::apps::v1::{Deployment, ReplicaSet};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::Pod;
use skiff_kube::labels::Selector;
use skiff_kube::{Error, Lister, Object, ObjectKey, WatchEvent};

use self::replica_sets::{ReplicaSets, is_scaling_event};
use self::rolling::Strategy;
use self::sync::Rollout;
use self::template::StoredTemplate;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::controller_ref::{ControllerRefManager, controller_keys, owner_keys};

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = DeploymentController {
        deployments: context.lister()?,
        sets: context.lister()?,
        pods: context.lister()?,
    };
    context.spawn(ControllerName::Deployment, controller);
    Ok(())
}

struct DeploymentController {
    deployments: Lister<Deployment>,
    sets: Lister<ReplicaSet>,
    pods: Lister<Pod>,
}

/// A number of replicas as the API has it.
fn saturate(replicas: i64) -> i32 {
    i32::try_from(replicas.max(0)).unwrap_or(i32::MAX)
}

impl DeploymentController {
    /// Only a pod's deletion matters: the Recreate strategy waits until the old pods are gone.
    fn keys_for_pod_event(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        if event.new.is_some() {
            return Vec::new();
        }
        let deployment =
            |set: &ObjectKey| Some(ObjectKey::new(&set.namespace, self.sets.get(set)?.controller()?.name));
        controller_keys::<ReplicaSet, Pod>(event).iter().filter_map(deployment).collect()
    }
}

#[async_trait]
impl Controller for DeploymentController {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.deployments.watch(WatchEvent::keys),
            self.sets.watch(|event| owner_keys(&self.deployments, event)),
            self.pods.watch(|event| self.keys_for_pod_event(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.deployments.get(key) else { return Ok(None) };
        let (deployment, template) = (&cached.decode()?, &StoredTemplate::of(cached.json())?);
        let Some(spec) = &deployment.spec else { return Ok(None) };
        let manager = ControllerRefManager::new(
            context,
            &self.deployments,
            deployment,
            Selector::new(&spec.selector)?,
        )?;
        let mut sets = ReplicaSets::new(template, &manager.claim(&self.sets).await?)?;
        let (strategy, paused) = (Strategy::of(spec), spec.paused == Some(true));
        let rollout = Rollout { controller: self, context, deployment, spec, template, strategy };
        let mut new = None;
        let mut result = if deployment.is_deleting() {
            // The garbage collector deletes its ReplicaSets; only the status is updated.
            Ok(())
        } else if paused || sets.all().any(|set| is_scaling_event(set, &strategy)) {
            rollout.sync_revision(&mut sets).await?;
            rollout.scale(&sets).await
        } else if !strategy.rolling && rollout.old_pods_running(&sets) {
            rollout.scale_old_to_zero(&sets).await
        } else {
            new = Some(rollout.sync_new_replica_set(&mut sets).await?);
            rollout.advance(&sets).await
        };
        let (status, deadline) = status::calculate(deployment, &sets, &strategy, new.as_ref());
        // Not while it is deleted: its ReplicaSets may be meant to stay as orphans.
        if result.is_ok() && !deployment.is_deleting() && (paused || status::is_complete(&status, &strategy))
        {
            result = rollout.clean_up(&sets).await;
        }
        context.update_status(&self.deployments, deployment, status).await?;
        result?;
        Ok(deadline.map(|seconds| Duration::from_secs(seconds.unsigned_abs() + 1)))
    }
}
