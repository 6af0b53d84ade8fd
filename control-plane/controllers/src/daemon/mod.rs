//! Runs one pod of each DaemonSet on every eligible node.
//!
//! Upstream: `pkg/controller/daemon`.

mod backoff;
mod placement;
mod state;

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_kube::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Node, Pod};
use skiff_kube::labels::Selector;
use skiff_kube::{Cached, Error, IntOrString, Lister, Object, ObjectKey, WatchEvent, now_seconds};

use self::backoff::Backoff;
use self::placement::{
    NodeConstraints, Placement, add_daemon_tolerations, set_target_node, should_ignore_node_update,
    target_node,
};
use self::state::{DaemonSetState, Plan};
use crate::history::{CONTROLLER_REVISION_HASH, History, revision_hash};
use crate::manager::ControllerContext;
use crate::util::controller_ref::{ControllerRefManager, owner_keys};
use crate::util::count;
use crate::util::int_or_percent::{Round, scaled};
use crate::util::pod::{PodSummary, next_available};
use crate::util::pod_control::{PodControl, pod_from_template};

/// Pods that one reconcile creates or deletes.
const BURST_REPLICAS: usize = 250;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(DaemonSetController {
        sets: context.lister()?,
        pods: context.lister()?,
        nodes: context.lister()?,
        revisions: context.lister()?,
        failed_pods_backoff: Mutex::default(),
    });
    Ok(())
}

struct DaemonSetController {
    sets: Lister<DaemonSet>,
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    revisions: Lister<ControllerRevision>,
    /// By the DaemonSet's UID and the node's name.
    failed_pods_backoff: Mutex<Backoff<(String, String)>>,
}

#[async_trait]
impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.sets.watch(WatchEvent::keys),
            self.pods.watch(|event| owner_keys(&self.sets, event)),
            self.nodes.watch(|event| match (&event.old, &event.new) {
                (Some(old), Some(new)) if should_ignore_node_update(old, new) => Vec::new(),
                _ => self.sets.all().iter().map(Cached::key).collect(),
            }),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.sets.get(key).filter(|set| !set.is_deleting()) else { return Ok(None) };
        let set = cached.decode()?;
        let Some(spec) = &set.spec else { return Ok(None) };
        let manager = ControllerRefManager::new(context, &self.sets, &set, Selector::new(&spec.selector)?)?;
        let history =
            History::sync(context, &self.revisions, &manager, &cached, &set, &spec.template).await?;
        let hash = revision_hash(&history.update);

        let mut pod = pod_from_template(&spec.template, &set);
        let labels = pod.metadata.labels.get_or_insert_default();
        labels.insert(CONTROLLER_REVISION_HASH.to_owned(), hash.to_owned());
        let pod_spec = pod.spec.get_or_insert_default();
        add_daemon_tolerations(pod_spec);
        let nodes = self.placements(&NodeConstraints::of(pod_spec)).await?;
        let pods = PodSummary::all(&manager.claim(&self.pods).await?)?;
        let min_ready_seconds = spec.min_ready_seconds.unwrap_or(0).into();
        let state =
            DaemonSetState { nodes, pods: by_node(&pods), min_ready_seconds, now: now_seconds(), hash };

        let mut plan = plan(spec, &state);
        let backoff = self.delay_failed_pods(&set, &mut plan, state.now);
        let synced = self.sync_nodes(context, &set, &pod, plan).await;
        context.update_status(&self.sets, &set, state.status(set.metadata.generation)).await?;
        synced?;
        let is_live = |revision: &ControllerRevision| {
            pods.iter().any(|pod| pod.cached.label(CONTROLLER_REVISION_HASH) == Some(revision_hash(revision)))
        };
        history.truncate(context, &self.revisions, spec.revision_history_limit, is_live).await?;
        Ok(next_available(&pods, min_ready_seconds, state.now).into_iter().chain(backoff).min())
    }
}

impl DaemonSetController {
    async fn placements(
        &self,
        constraints: &NodeConstraints<'_>,
    ) -> Result<Vec<(Cached<Node>, Placement)>, Error> {
        let (nodes, _) = self.nodes.snapshot().await?;
        Ok(nodes.iter().map(|node| (node.clone(), constraints.placement(node))).collect())
    }

    /// A pod that keeps failing on a node is replaced less and less often. Takes the failed pods that are in
    /// back-off out of the plan, and returns the shortest of their delays.
    fn delay_failed_pods(&self, set: &DaemonSet, plan: &mut Plan<'_>, now: i64) -> Option<Duration> {
        let (mut backoff, mut delays) = (self.failed_pods_backoff.lock(), Vec::new());
        plan.delete.retain(|pod| {
            let key = || (set.uid().to_owned(), pod.node_name().to_owned());
            let delay = if pod.phase() == "Failed" { backoff.retry(key(), now).err() } else { None };
            delays.extend(delay);
            delay.is_none()
        });
        delays.into_iter().min().map(|seconds| Duration::from_secs(seconds.unsigned_abs()))
    }

    /// Carries out a plan; `pod` is a new pod that is not tied to a node yet.
    async fn sync_nodes(
        &self,
        context: &ReconcileContext,
        set: &DaemonSet,
        pod: &Pod,
        mut plan: Plan<'_>,
    ) -> Result<(), Error> {
        plan.delete.truncate(BURST_REPLICAS);
        plan.create.truncate(BURST_REPLICAS);
        for failed in plan.delete.iter().filter(|pod| pod.phase() == "Failed") {
            let (key, node) = (failed.key(), failed.node_name());
            let message = format!("Found failed daemon pod {key} on node {node}, will try to kill it");
            context.warning(set, "FailedDaemonPod", message);
        }
        let control = PodControl::new(context, &self.pods, set);
        control.delete(&plan.delete).await?;
        let pod_for_node = |index: usize| {
            let mut pod = pod.clone();
            set_target_node(pod.spec.get_or_insert_default(), plan.create[index]);
            pod
        };
        control.create(plan.create.len(), &pod_for_node).await
    }
}

fn by_node(pods: &[PodSummary]) -> HashMap<String, Vec<&PodSummary>> {
    let mut by_node: HashMap<_, Vec<_>> = HashMap::new();
    pods.iter().for_each(|pod| by_node.entry(target_node(pod)).or_default().push(pod));
    by_node
}

/// A rolling update advances only while every node has the pods that it should have.
fn plan<'a>(spec: &DaemonSetSpec, state: &'a DaemonSetState<'_>) -> Plan<'a> {
    let strategy = spec.update_strategy.clone().unwrap_or_default();
    let (update, desired) =
        (strategy.rolling_update.unwrap_or_default(), count(state.desired_nodes().count()));
    let resolve = |value: Option<IntOrString>| {
        value.and_then(|value| scaled(&value, desired.into(), Round::Up)).unwrap_or(0)
    };
    let max_surge = resolve(update.max_surge);
    let plan = state.manage(max_surge > 0);
    if !plan.is_empty() || strategy.type_.as_deref() == Some("OnDelete") {
        return plan;
    }
    let max_unavailable = if max_surge == 0 { resolve(update.max_unavailable).max(1) } else { 0 };
    state.rolling_update(max_unavailable, max_surge)
}
