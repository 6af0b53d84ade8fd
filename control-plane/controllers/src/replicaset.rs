//! Keeps the number of pods of each ReplicaSet and ReplicationController at `spec.replicas`.
//!
//! Upstream: `pkg/controller/replicaset`, and `pkg/controller/replication`, which converts to it as this does.

use std::collections::HashMap;

use async_trait::async_trait;
use skiff_kube::api::apps::v1::{ReplicaSet, ReplicaSetStatus};
use skiff_kube::conditions::{self, Condition};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Pod, PodTemplateSpec, ReplicationController, ReplicationControllerStatus};
use skiff_kube::labels::Selector;
use skiff_kube::ownership::controller_of;
use skiff_kube::{Error, HasStatus, Lister, ObjectKey, WatchEvent, now_seconds};

use crate::manager::{ControllerContext, ControllerName};
use crate::util::controller_ref::{ControllerRefManager, Owner, owner_keys};
use crate::util::pod::{PodSummary, next_available};
use crate::util::pod_control::{BURST_REPLICAS, PodControl, pod_from_template};
use crate::util::{count, nonzero};

const REPLICA_FAILURE: &str = "ReplicaFailure";
/// A larger set may be a typing error, and grows at the rate limit of one object.
const MAX_UNTHROTTLED_REPLICAS: usize = 10_000;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let pods: Lister<Pod> = context.lister()?;
    context.spawn(
        ControllerName::ReplicaSet,
        ReplicaSetController::<ReplicaSet> { sets: context.lister()?, pods: pods.clone() },
    );
    context.spawn(
        ControllerName::ReplicationController,
        ReplicaSetController::<ReplicationController> { sets: context.lister()?, pods },
    );
    Ok(())
}

/// The fields of the spec that both kinds have.
struct Spec<'a> {
    replicas: usize,
    min_ready_seconds: i64,
    template: Option<&'a PodTemplateSpec>,
}

/// What a reconcile found.
struct Observed {
    replicas: i32,
    fully_labeled: i32,
    ready: i32,
    available: i32,
    terminating: i32,
    /// The reason and the error of a failed creation or deletion.
    failure: Option<(&'static str, String)>,
}

/// A ReplicaSet or a ReplicationController.
trait Replicated: Owner + HasStatus {
    const CONTROLLER: &'static str;

    fn spec(&self) -> Spec<'_>;

    fn new_status(&self, observed: &Observed) -> Self::Status;
}

macro_rules! replicated {
    ($kind:ty, $status:ident, $controller:literal $(, $terminating:ident)?) => {
        impl Replicated for $kind {
            const CONTROLLER: &'static str = $controller;

            fn spec(&self) -> Spec<'_> {
                let spec = self.spec.as_ref();
                Spec {
                    replicas: spec.and_then(|spec| spec.replicas?.try_into().ok()).unwrap_or(1),
                    min_ready_seconds: spec.and_then(|spec| spec.min_ready_seconds).unwrap_or(0).into(),
                    template: spec.and_then(|spec| spec.template.as_ref()),
                }
            }

            fn new_status(&self, observed: &Observed) -> $status {
                let mut status = $status::default();
                status.replicas = observed.replicas;
                status.fully_labeled_replicas = nonzero(observed.fully_labeled);
                status.ready_replicas = nonzero(observed.ready);
                status.available_replicas = nonzero(observed.available);
                $(status.$terminating = Some(observed.terminating);)?
                status.observed_generation = self.metadata.generation;
                status.conditions = self.status.as_ref().and_then(|status| status.conditions.clone());
                set_replica_failure(&mut status.conditions, observed);
                status
            }
        }
    };
}

replicated!(ReplicaSet, ReplicaSetStatus, "replicaset-controller", terminating_replicas);
replicated!(ReplicationController, ReplicationControllerStatus, "replication-controller");

fn set_replica_failure<C: Condition>(list: &mut Option<Vec<C>>, observed: &Observed) {
    match &observed.failure {
        // The message may name a generated pod: rewritten at each attempt, the status would never settle.
        Some(_) if conditions::is_true(list, REPLICA_FAILURE) => {}
        Some((reason, message)) => _ = conditions::set(list, REPLICA_FAILURE, "True", reason, message),
        None => conditions::remove(list, REPLICA_FAILURE),
    }
}

struct ReplicaSetController<K> {
    sets: Lister<K>,
    pods: Lister<Pod>,
}

#[async_trait]
impl<K: Replicated> Controller for ReplicaSetController<K> {
    fn name(&self) -> &'static str {
        K::CONTROLLER
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.sets.watch(WatchEvent::keys), self.pods.watch(|event| owner_keys(&self.sets, event))]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.sets.get(key) else { return Ok(None) };
        let (set, selector): (K, Selector) = (cached.decode()?, K::cached_selector(&cached)?);
        let claimed =
            ControllerRefManager::new(context, &self.sets, &set, selector)?.claim(&self.pods).await?;
        let mut active = PodSummary::all(&claimed)?;
        let terminating = count(active.iter().filter(|pod| pod.is_terminating()).count());
        active.retain(PodSummary::is_active);
        let managed = match set.is_deleting() {
            true => Ok(()),
            false => self.manage_replicas(context, &set, &active).await,
        };
        let observed = observe(&set.spec(), &active, terminating, managed.as_ref().err());
        context.update_status(&self.sets, &set, set.new_status(&observed)).await?;
        managed?;
        Ok(next_available(&active, set.spec().min_ready_seconds, now_seconds()))
    }
}

impl<K: Replicated> ReplicaSetController<K> {
    /// Creates or deletes pods towards `spec.replicas`.
    async fn manage_replicas(
        &self,
        context: &ReconcileContext,
        set: &K,
        active: &[PodSummary],
    ) -> Result<(), Error> {
        let (spec, control) = (set.spec(), PodControl::new(context, &self.pods, set));
        if active.len() < spec.replicas {
            let pod = pod_from_template(spec.template.unwrap_or(&PodTemplateSpec::default()), set);
            let missing = (spec.replicas - active.len()).min(BURST_REPLICAS);
            control.create(missing, &|_| pod.clone()).await?;
            if spec.replicas <= MAX_UNTHROTTLED_REPLICAS {
                context.report_growth(active.len(), missing);
            }
            return Ok(());
        }
        control.delete(&self.pods_to_delete(set, active, active.len() - spec.replicas)).await
    }

    /// Pods go first from the nodes that have the most, counting those of the other ReplicaSets of a Deployment.
    fn pods_to_delete<'a>(&self, set: &K, active: &'a [PodSummary], surplus: usize) -> Vec<&'a PodSummary> {
        if surplus == 0 {
            return Vec::new();
        }
        let related = controller_of(set.meta()).map(|owner| self.sets.controlled_by(&owner.uid));
        let siblings =
            related.into_iter().flatten().filter_map(|set| set.uid().ok()).filter(|uid| uid != set.uid());
        let mut others: Vec<_> = siblings.flat_map(|uid| self.pods.controlled_by(&uid)).collect();
        others.retain(|pod| !pod.is_deleting() && !self.pods.is_terminal(pod));
        let nodes =
            active.iter().map(PodSummary::node_name).chain(others.iter().map(|pod| self.pods.node_name(pod)));
        let mut per_node: HashMap<&str, usize> = HashMap::new();
        nodes.for_each(|node| *per_node.entry(node).or_default() += 1);
        let (mut ranked, now): (Vec<&PodSummary>, _) = (active.iter().collect(), now_seconds());
        ranked.sort_by_cached_key(|pod| pod.deletion_rank(per_node[pod.node_name()], now));
        ranked.truncate(surplus);
        ranked
    }
}

fn observe(spec: &Spec<'_>, active: &[PodSummary], terminating: i32, error: Option<&Error>) -> Observed {
    let now = now_seconds();
    let labels = spec.template.and_then(|template| template.metadata.as_ref()?.labels.as_ref());
    let has_all_labels = |pod: &PodSummary| {
        labels.into_iter().flatten().all(|(key, value)| pod.cached.label(key) == Some(value))
    };
    let number = |holds: &dyn Fn(&PodSummary) -> bool| count(active.iter().filter(|pod| holds(pod)).count());
    let reason = if active.len() < spec.replicas { "FailedCreate" } else { "FailedDelete" };
    Observed {
        replicas: count(active.len()),
        fully_labeled: number(&has_all_labels),
        ready: number(&PodSummary::is_ready),
        available: number(&|pod| pod.is_available(spec.min_ready_seconds, now)),
        terminating,
        failure: error.map(|error| (reason, error.to_string())),
    }
}
