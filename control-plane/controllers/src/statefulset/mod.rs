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
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Cached, Error, Lister, ObjectKey, WatchEvent};

use self::pod_control::StatefulPodControl;
use self::state::{StatefulSetState, ordinal};
use crate::history::History;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::allowance::Allowance;
use crate::util::controller_ref::{ControllerRefManager, owner_keys};
use crate::util::pod::{PodSummary, next_available};

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = StatefulSetController {
        sets: context.lister()?,
        pods: context.lister()?,
        claims: context.lister()?,
        revisions: context.lister()?,
    };
    context.spawn(ControllerName::StatefulSet, controller);
    Ok(())
}

struct StatefulSetController {
    sets: Lister<StatefulSet>,
    pods: Lister<Pod>,
    claims: Lister<PersistentVolumeClaim>,
    revisions: Lister<ControllerRevision>,
}

impl StatefulSetController {
    /// A claim that is gone may have held up a pod, or be missed by one. One that is new or has another controller
    /// may lack the owner that the retention policy asks for.
    fn keys_for_claim(&self, event: &WatchEvent<PersistentVolumeClaim>) -> Vec<ObjectKey> {
        if let (Some(old), Some(new)) = (&event.old, &event.new)
            && old.controller().map(|owner| owner.uid) == new.controller().map(|owner| owner.uid)
        {
            return Vec::new();
        }
        let Some(claim) = event.objects().next() else { return Vec::new() };
        let (prefix, _ordinal) = claim.name().rsplit_once('-').unwrap_or_default();
        self.sets
            .list(claim.namespace())
            .iter()
            .filter(|set| prefix.ends_with(set.name()))
            .map(Cached::key)
            .collect()
    }
}

/// The revisions that the status names, without their data. A set that is being deleted must create none, since the
/// garbage collector deletes them.
fn recorded_history(set: &StatefulSet) -> Option<History> {
    let status = set.status.as_ref()?;
    let named = |name: &String| ControllerRevision {
        metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
        ..ControllerRevision::default()
    };
    Some(History {
        update: named(status.update_revision.as_ref()?),
        old: status.current_revision.iter().map(named).collect(),
        collision_count: status.collision_count.unwrap_or(0),
    })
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
            // Only so that its cache is current at the start.
            self.revisions.watch(|_| Vec::new()),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.sets.get(key) else { return Ok(None) };
        let set = &cached.decode()?;
        let Some(spec) = &set.spec else { return Ok(None) };
        let manager = ControllerRefManager::new(context, &self.sets, set, Selector::new(&spec.selector)?)?;
        let history = match (cached.is_deleting(), recorded_history(set)) {
            (false, _) => History::sync(context, &self.revisions, &manager, &cached, set).await?,
            (true, Some(history)) => history,
            (true, None) => return Ok(None),
        };
        let is_member = |name: &str| ordinal(set, name).is_some();
        let pods = PodSummary::all(&manager.claim_named(&self.pods, &is_member).await?)?;
        let state = StatefulSetState::new(set, spec, &history, pods);
        if cached.is_deleting() {
            return context.update_status(&self.sets, set, state.status(set, &[])).await.map(|()| None);
        }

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
