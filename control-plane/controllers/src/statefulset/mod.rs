//! Runs the pods of each StatefulSet: with stable names and claims, created and deleted in the order of their
//! ordinals.
//!
//! Upstream: `pkg/controller/statefulset`.

mod claims;
mod pod_control;
mod state;

use async_trait::async_trait;
use skiff_kube::api::apps::v1::{ControllerRevision, StatefulSet};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{PersistentVolumeClaim, Pod};
use skiff_kube::labels::Selector;
use skiff_kube::{Cached, Error, Lister, ObjectKey, WatchEvent};

use self::pod_control::StatefulPodControl;
use self::state::{StatefulSetState, ordinal};
use crate::history::History;
use crate::manager::ControllerContext;
use crate::util::allowance::Allowance;
use crate::util::controller_ref::{ControllerRefManager, owner_keys};
use crate::util::pod::{PodSummary, next_available};

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(StatefulSetController {
        sets: context.lister()?,
        pods: context.lister()?,
        claims: context.lister()?,
        revisions: context.lister()?,
    });
    Ok(())
}

struct StatefulSetController {
    sets: Lister<StatefulSet>,
    pods: Lister<Pod>,
    claims: Lister<PersistentVolumeClaim>,
    revisions: Lister<ControllerRevision>,
}

impl StatefulSetController {
    /// A claim that is gone may have held up a pod, or be missed by one.
    fn keys_for_claim(&self, event: &WatchEvent<PersistentVolumeClaim>) -> Vec<ObjectKey> {
        let Some(claim) = event.old.as_ref().filter(|_| event.new.is_none()) else { return Vec::new() };
        let (prefix, _ordinal) = claim.name().rsplit_once('-').unwrap_or_default();
        self.sets
            .list(claim.namespace())
            .iter()
            .filter(|set| prefix.ends_with(set.name()))
            .map(Cached::key)
            .collect()
    }
}

#[async_trait]
impl Controller for StatefulSetController {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.sets.watch(WatchEvent::keys),
            self.pods.watch(|event| owner_keys(&self.sets, event)),
            self.claims.watch(|event| self.keys_for_claim(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.sets.get(key).filter(|set| !set.is_deleting()) else { return Ok(None) };
        let set = &cached.decode()?;
        let Some(spec) = &set.spec else { return Ok(None) };
        let manager = ControllerRefManager::new(context, &self.sets, set, Selector::new(&spec.selector)?)?;
        let history = History::sync(context, &self.revisions, &manager, &cached, set).await?;
        let is_member = |name: &str| ordinal(set, name).is_some();
        let pods = PodSummary::all(&manager.claim_named(&self.pods, &is_member).await?)?;
        let state = StatefulSetState::new(set, spec, &history, pods);

        let control = StatefulPodControl {
            context,
            pods: &self.pods,
            claims: &self.claims,
            set,
            spec,
            pod_allowance: Allowance::new(&self.pods, &key.namespace),
            claim_allowance: Allowance::new(&self.claims, &key.namespace),
        };
        let (replaced, applied) = control.apply(&state, &state.plan()).await;
        context.update_status(&self.sets, set, state.status(set, &replaced)).await?;
        applied?;
        let is_live = |revision: &ControllerRevision| state.is_live(revision);
        history.truncate(context, &self.revisions, spec.revision_history_limit, is_live).await?;
        let pods: Vec<PodSummary> = state.pods.into_values().collect();
        Ok(next_available(&pods, state.min_ready_seconds, state.now))
    }
}
