//! Runs one pod of each DaemonSet on every eligible node.
//!
//! Upstream: `pkg/controller/daemon`.

mod backoff;
mod placement;
mod state;

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_kube::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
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
use crate::manager::{ControllerContext, ControllerName};
use crate::util::controller_ref::{ControllerRefManager, owner_keys};
use crate::util::count;
use crate::util::int_or_percent::{Round, scaled};
use crate::util::pod::{PodSummary, next_available};
use crate::util::pod_control::{PodControl, pod_from_template};

/// Pods that one reconcile creates or deletes.
const BURST_REPLICAS: usize = 250;
/// Failed creations after which one reconcile still tries other nodes.
const TOLERATED_FAILURES: usize = 3;
/// How often one reconcile picks other pods for a rolling update, in place of those that it may not delete.
const MAX_ROLLING_STEPS: usize = 16;
/// The annotation in which the API server counts a DaemonSet's templates.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
/// The label with its value at a pod's creation.
const POD_TEMPLATE_GENERATION: &str = "pod-template-generation";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = DaemonSetController {
        sets: context.lister()?,
        pods: context.lister()?,
        nodes: context.lister()?,
        revisions: context.lister()?,
        failed_pods_backoff: Mutex::default(),
        syncs: AtomicU64::new(0),
    };
    context.spawn(ControllerName::DaemonSet, controller);
    Ok(())
}

struct DaemonSetController {
    sets: Lister<DaemonSet>,
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    revisions: Lister<ControllerRevision>,
    /// By the DaemonSet's UID and generation, and the node's name: a corrected template does not wait.
    failed_pods_backoff: Mutex<Backoff<(String, Option<i64>, String)>>,
    /// The plans carried out so far, which seeds the order of the nodes.
    syncs: AtomicU64,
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
            self.revisions.watch(|event| owner_keys(&self.sets, event)),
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
        let mut history = History::sync(context, &self.revisions, &manager, &cached, &set).await?;
        let duplicates = history.take_duplicates();
        let hash = revision_hash(&history.update);

        let mut pod = pod_from_template(&spec.template, &set);
        let labels = pod.metadata.labels.get_or_insert_default();
        labels.insert(CONTROLLER_REVISION_HASH.to_owned(), hash.to_owned());
        let generation =
            set.annotation(TEMPLATE_GENERATION).and_then(|text| Some(text.parse::<u64>().ok()?.to_string()));
        if let Some(generation) = &generation {
            labels.insert(POD_TEMPLATE_GENERATION.to_owned(), generation.clone());
        }
        let pod_spec = pod.spec.get_or_insert_default();
        add_daemon_tolerations(pod_spec);
        let nodes = self.placements(&NodeConstraints::of(pod_spec)).await?;
        context.report_scan(nodes.len());
        let pods = PodSummary::all(&manager.claim(&self.pods).await?)?;
        let min_ready_seconds = spec.min_ready_seconds.unwrap_or(0).into();
        let state = DaemonSetState {
            nodes,
            pods: by_node(&pods),
            min_ready_seconds,
            now: now_seconds(),
            hashes: duplicates.iter().map(revision_hash).chain([hash]).collect(),
            generation,
        };

        let synced = self.manage(context, &set, spec, &pod, &state).await;
        context.update_status(&self.sets, &set, state.status(&set, history.collision_count)).await?;
        let merged = self.merge_revisions(context, &duplicates, hash, &pods).await;
        let is_live = |revision: &ControllerRevision| {
            pods.iter().any(|pod| pod.cached.label(CONTROLLER_REVISION_HASH) == Some(revision_hash(revision)))
        };
        history.truncate(context, &self.revisions, spec.revision_history_limit, is_live).await?;
        let backoff = merged.and(synced)?;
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

    /// Gives the pods of duplicate revisions the newest one's hash, and deletes a duplicate once no pod names it.
    /// Upstream: `dedupCurHistories`.
    async fn merge_revisions(
        &self,
        context: &ReconcileContext,
        duplicates: &[ControllerRevision],
        hash: &str,
        pods: &[PodSummary],
    ) -> Result<(), Error> {
        let relabel = |pod: &mut Pod| {
            pod.metadata
                .labels
                .get_or_insert_default()
                .insert(CONTROLLER_REVISION_HASH.to_owned(), hash.to_owned());
            Ok(())
        };
        let mut result = Ok(());
        for duplicate in duplicates {
            let old = revision_hash(duplicate);
            let names_it =
                |pod: &&PodSummary| old != hash && pod.cached.label(CONTROLLER_REVISION_HASH) == Some(old);
            let pods: Vec<&PodSummary> = pods.iter().filter(names_it).take(BURST_REPLICAS).collect();
            if pods.is_empty() {
                let options = delete_options(duplicate.uid());
                result = result.and(context.delete(&self.revisions, &duplicate.key(), &options).await);
            }
            for pod in pods {
                let relabeled = async { context.modify(&self.pods, &pod.cached.decode()?, relabel).await };
                result = result.and(relabeled.await.map(drop));
            }
        }
        result
    }

    /// Creates and deletes pods, and returns when a back-off ends. A rolling update advances only while nothing else
    /// can be done.
    async fn manage(
        &self,
        context: &ReconcileContext,
        set: &DaemonSet,
        spec: &DaemonSetSpec,
        pod: &Pod,
        state: &DaemonSetState<'_>,
    ) -> ReconcileResult {
        let strategy = spec.update_strategy.clone().unwrap_or_default();
        let is_rolling = strategy.type_.as_deref() != Some("OnDelete");
        let update = strategy.rolling_update.filter(|_| is_rolling).unwrap_or_default();
        let desired = count(state.desired_nodes().count());
        let resolve = |value: Option<IntOrString>| {
            value.and_then(|value| scaled(&value, desired.into(), Round::Up)).unwrap_or(0)
        };
        let (max_surge, max_unavailable) =
            (resolve(update.max_surge), resolve(update.max_unavailable).max(1));
        let mut plan = state.manage(max_surge > 0);
        let backoff = self.delay_failed_pods(set, &mut plan, state.now);
        let (planned, mut refused) = (plan.create.len() + plan.delete.len(), HashSet::new());
        let mut result = self.sync_nodes(context, set, pod, plan, &mut refused).await;
        if !is_rolling || planned > refused.len() {
            return result.map(|()| backoff);
        }
        let mut tried = refused.clone();
        for _ in 0..MAX_ROLLING_STEPS {
            let mut plan = match max_surge {
                0 => state.rolling_update(max_unavailable, &refused),
                _ => state.surge(max_surge),
            };
            plan.delete.retain(|&pod| tried.insert(pod.uid()));
            let known = refused.len();
            result = result.and(self.sync_nodes(context, set, pod, plan, &mut refused).await);
            if max_surge > 0 || refused.len() == known || tried.len() >= BURST_REPLICAS {
                break;
            }
        }
        result.map(|()| backoff)
    }

    /// A pod that keeps failing on a node is replaced less and less often. Takes the terminal pods that are in
    /// back-off out of the plan, and returns the shortest of their delays.
    fn delay_failed_pods(&self, set: &DaemonSet, plan: &mut Plan<'_>, now: i64) -> Option<Duration> {
        let (mut backoff, mut delays) = (self.failed_pods_backoff.lock(), Vec::new());
        plan.delete.retain(|pod| {
            let key = || (set.uid().to_owned(), set.metadata.generation, pod.node_name().to_owned());
            let delay = if pod.is_terminal() { backoff.retry(key(), now).err() } else { None };
            delays.extend(delay);
            delay.is_none()
        });
        delays.into_iter().min().map(|seconds| Duration::from_secs(seconds.unsigned_abs()))
    }

    /// Carries out a plan; `pod` is a new pod that is not tied to a node yet.
    async fn sync_nodes<'a>(
        &self,
        context: &ReconcileContext,
        set: &DaemonSet,
        pod: &Pod,
        mut plan: Plan<'a>,
        refused: &mut HashSet<&'a str>,
    ) -> Result<(), Error> {
        plan.delete.truncate(BURST_REPLICAS);
        // In a fixed order, nodes whose pods are refused would always come before the same others.
        let round = self.syncs.fetch_add(1, Ordering::Relaxed);
        plan.create
            .sort_by_cached_key(|node| BuildHasherDefault::<DefaultHasher>::new().hash_one((round, node)));
        plan.create.truncate(BURST_REPLICAS);
        for pod in plan.delete.iter().filter(|pod| pod.is_terminal()) {
            let place = format!("daemon pod {} on node {}", pod.key(), pod.node_name());
            match pod.phase() {
                "Failed" => context.warning(
                    set,
                    "FailedDaemonPod",
                    format!("Found failed {place}, will try to kill it"),
                ),
                _ => context.normal(
                    set,
                    "SucceededDaemonPod",
                    format!("Found succeeded {place}, will try to delete it"),
                ),
            }
        }
        let control = PodControl::new(context, &self.pods, set).tolerating(TOLERATED_FAILURES);
        let pod_for_node = |index: usize| {
            let mut pod = pod.clone();
            set_target_node(pod.spec.get_or_insert_default(), plan.create[index]);
            pod
        };
        let created = control.create(plan.create.len(), &pod_for_node).await;
        created.and(control.delete_noting(&plan.delete, refused).await)
    }
}

fn by_node(pods: &[PodSummary]) -> HashMap<String, Vec<&PodSummary>> {
    let mut by_node: HashMap<_, Vec<_>> = HashMap::new();
    let mut pods: Vec<&PodSummary> =
        pods.iter().filter(|pod| !(pod.is_terminal() && pod.is_deleting())).collect();
    pods.sort_by_key(|pod| (pod.node_name().is_empty(), pod.created(), pod.name()));
    pods.into_iter().for_each(|pod| by_node.entry(target_node(pod)).or_default().push(pod));
    by_node
}
