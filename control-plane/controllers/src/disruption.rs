//! Keeps the status of each PodDisruptionBudget, from which the eviction API reads how many pods may be evicted.
//!
//! Upstream: `pkg/controller/disruption`.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use skiff_kube::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use skiff_kube::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};
use skiff_kube::cache::ControllerRef;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Pod, ReplicationController};
use skiff_kube::labels::Selector;
use skiff_kube::meta::LabelSelector;
use skiff_kube::{
    Cached, Error, IntOrString, Lister, Object, ObjectKey, WatchEvent, conditions, now_seconds,
};

use crate::manager::ControllerContext;
use crate::util::count;
use crate::util::int_or_percent::{Round, scaled};
use crate::util::pod::PodSummary;

/// How many controllers above a pod are looked up, since ownerReferences may form a cycle.
const MAX_OWNER_DEPTH: usize = 4;
/// The seconds after which a pod that was not deleted leaves `disruptedPods`.
const DELETION_TIMEOUT_SECONDS: i64 = 120;
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(DisruptionController {
        budgets: context.lister()?,
        pods: context.lister()?,
        replica_sets: context.lister()?,
        deployments: context.lister()?,
        stateful_sets: context.lister()?,
        replication_controllers: context.lister()?,
    });
    Ok(())
}

struct DisruptionController {
    budgets: Lister<PodDisruptionBudget>,
    pods: Lister<Pod>,
    replica_sets: Lister<ReplicaSet>,
    deployments: Lister<Deployment>,
    stateful_sets: Lister<StatefulSet>,
    replication_controllers: Lister<ReplicationController>,
}

/// Why the expected number of pods is unknown.
#[derive(Debug, thiserror::Error)]
enum ExpectedScaleError {
    #[error("pod {0} has no controller")]
    Unmanaged(String),
    #[error("controller {kind} {name} not found, or of an unsupported kind")]
    UnknownController { kind: String, name: String },
    #[error(transparent)]
    Undecodable(#[from] Error),
}

/// A controller with `spec.replicas`, of any kind.
trait Scalable {
    fn id(&self) -> (&'static str, String);

    fn owner(&self) -> Option<ControllerRef<'_>>;

    fn replicas(&self) -> Result<i32, Error>;
}

impl<K: Object> Scalable for Cached<K> {
    fn id(&self) -> (&'static str, String) {
        (K::KIND, self.name().to_owned())
    }

    fn owner(&self) -> Option<ControllerRef<'_>> {
        self.controller()
    }

    fn replicas(&self) -> Result<i32, Error> {
        #[derive(Deserialize)]
        struct Spec {
            replicas: Option<i32>,
        }
        Ok(self.project::<Partial<Spec>>()?.spec.and_then(|spec| spec.replicas).unwrap_or(1))
    }
}

#[derive(Deserialize)]
struct Partial<S> {
    spec: Option<S>,
}

/// A budget's selector. A missing or invalid one selects no pod; an empty one selects all.
fn selector(budget: &Cached<PodDisruptionBudget>) -> Option<Selector> {
    #[derive(Deserialize)]
    struct Spec {
        selector: Option<LabelSelector>,
    }
    Selector::new(&budget.project::<Partial<Spec>>().ok()?.spec?.selector?).ok()
}

impl DisruptionController {
    fn keys_for_pod_event(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        let selects = |selector: Selector| event.objects().any(|pod| selector.matches(|key| pod.label(key)));
        let mut budgets = self.budgets_in_namespace(event);
        budgets.retain(|budget| selector(budget).is_some_and(selects));
        budgets.iter().map(Cached::key).collect()
    }

    fn budgets_in_namespace<K>(&self, event: &WatchEvent<K>) -> Vec<Cached<PodDisruptionBudget>> {
        event.objects().next().map(|object| self.budgets.list(object.namespace())).unwrap_or_default()
    }

    /// A change of a controller may change the expected scale of any budget in its namespace.
    fn watch_scale<'a, K: Object>(&'a self, lister: &'a Lister<K>) -> Watch<'a> {
        lister.watch(|event| self.budgets_in_namespace(event).iter().map(Cached::key).collect())
    }

    fn find_controller(&self, namespace: &str, controller: ControllerRef<'_>) -> Option<Box<dyn Scalable>> {
        let key = ObjectKey::new(namespace, controller.name);
        Some(match controller.kind {
            "ReplicaSet" => Box::new(self.replica_sets.get(&key)?),
            "Deployment" => Box::new(self.deployments.get(&key)?),
            "StatefulSet" => Box::new(self.stateful_sets.get(&key)?),
            "ReplicationController" => Box::new(self.replication_controllers.get(&key)?),
            _ => return None,
        })
    }

    /// The sum of the replicas of the pods' topmost controllers: a Deployment counts, not its ReplicaSets.
    fn expected_scale(&self, pods: &[PodSummary]) -> Result<i32, ExpectedScaleError> {
        let mut controllers = BTreeMap::new();
        for PodSummary { cached: pod, .. } in pods {
            let reference =
                pod.controller().ok_or_else(|| ExpectedScaleError::Unmanaged(pod.name().to_owned()))?;
            let unknown = || ExpectedScaleError::UnknownController {
                kind: reference.kind.to_owned(),
                name: reference.name.to_owned(),
            };
            let mut top = self.find_controller(pod.namespace(), reference).ok_or_else(unknown)?;
            for _ in 1..MAX_OWNER_DEPTH {
                match top.owner().and_then(|owner| self.find_controller(pod.namespace(), owner)) {
                    Some(owner) => top = owner,
                    None => break,
                }
            }
            controllers.insert(top.id(), top);
        }
        controllers
            .values()
            .try_fold(0, |sum: i32, controller| Ok(sum.saturating_add(controller.replicas()?)))
    }

    /// `expectedPods` and `desiredHealthy`.
    fn expected_pod_count(
        &self,
        spec: &PodDisruptionBudgetSpec,
        pods: &[PodSummary],
    ) -> Result<(i32, i32), ExpectedScaleError> {
        if let (None, Some(IntOrString::Int(min_available))) = (&spec.max_unavailable, &spec.min_available) {
            return Ok((count(pods.len()), *min_available));
        }
        let expected = self.expected_scale(pods)?;
        let resolve = |value| i32::try_from(scaled(value, expected.into(), Round::Up)?).ok();
        let desired_healthy = match (&spec.max_unavailable, &spec.min_available) {
            (Some(max_unavailable), _) => expected.saturating_sub(resolve(max_unavailable).unwrap_or(0)),
            (None, Some(min_available)) => resolve(min_available).unwrap_or(expected),
            (None, None) => 1,
        };
        Ok((expected, desired_healthy.max(0)))
    }

    /// The status of a budget with these pods, none of them terminal.
    fn status(
        &self,
        budget: &PodDisruptionBudget,
        spec: &PodDisruptionBudgetSpec,
        pods: &[PodSummary],
    ) -> PodDisruptionBudgetStatus {
        let PodDisruptionBudgetStatus { mut conditions, disrupted_pods, .. } =
            budget.status.clone().unwrap_or_default();
        // Evictions that were admitted, and whose pods are not being deleted yet.
        let (mut disrupted, now) = (disrupted_pods.unwrap_or_default(), now_seconds());
        disrupted.retain(|name, since| {
            since.0.as_second() + DELETION_TIMEOUT_SECONDS > now
                && pods.iter().any(|pod| pod.name() == name && !pod.is_deleting())
        });
        let is_healthy =
            |pod: &&PodSummary| pod.is_ready() && !pod.is_deleting() && !disrupted.contains_key(pod.name());
        let healthy = count(pods.iter().filter(is_healthy).count());
        let counts = self.expected_pod_count(spec, pods);
        let (expected, desired_healthy) = counts.as_ref().copied().unwrap_or_default();
        let allowed = if expected > 0 { healthy.saturating_sub(desired_healthy).max(0) } else { 0 };
        let (value, reason, message) = match counts {
            Ok(_) if allowed > 0 => ("True", "SufficientPods", String::new()),
            Ok(_) => ("False", "InsufficientPods", String::new()),
            Err(error) => {
                ("False", "SyncFailed", format!("failed to determine the expected number of pods: {error}"))
            }
        };
        conditions::set(&mut conditions, DISRUPTION_ALLOWED, value, reason, &message).observed_generation =
            None;
        // The four counts are stored even where they are zero.
        PodDisruptionBudgetStatus {
            current_healthy: Some(healthy),
            desired_healthy: Some(desired_healthy),
            disruptions_allowed: Some(allowed),
            expected_pods: Some(expected),
            observed_generation: budget.metadata.generation,
            disrupted_pods: (!disrupted.is_empty()).then_some(disrupted),
            conditions,
        }
    }
}

#[async_trait]
impl Controller for DisruptionController {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.budgets.watch(WatchEvent::keys),
            self.watch_scale(&self.replica_sets),
            self.watch_scale(&self.deployments),
            self.watch_scale(&self.stateful_sets),
            self.watch_scale(&self.replication_controllers),
            self.pods.watch(|event| self.keys_for_pod_event(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.budgets.get(key) else { return Ok(None) };
        let budget = cached.decode()?;
        let (Some(spec), Some(selector)) = (&budget.spec, selector(&cached)) else { return Ok(None) };
        let mut pods = self.pods.list(&key.namespace);
        pods.retain(|pod| selector.matches(|key| pod.label(key)) && !self.pods.is_terminal(pod));
        let status = self.status(&budget, spec, &PodSummary::all(&pods)?);
        let recheck = status.disrupted_pods.is_some();
        context.update_status(&self.budgets, &budget, status).await?;
        Ok(recheck.then(|| Duration::from_secs(DELETION_TIMEOUT_SECONDS.unsigned_abs())))
    }
}
