//! Keeps the status of each PodDisruptionBudget, from which the eviction API reads how many pods may be evicted.
//!
//! Upstream: `pkg/controller/disruption`.

mod scale;
mod stale_condition;

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use skiff_kube::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use skiff_kube::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Pod, ReplicationController};
use skiff_kube::labels::Selector;
use skiff_kube::meta::LabelSelector;
use skiff_kube::{
    Cached, Error, IntOrString, Lister, Loopback, Object, ObjectKey, WatchEvent, conditions, now_seconds,
};

use self::scale::ExpectedScaleError;
use self::stale_condition::StaleConditionController;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::allowance::check_selector;
use crate::util::count;
use crate::util::int_or_percent::{Round, scaled};
use crate::util::pod::PodSummary;

/// The seconds after which a pod that was not deleted leaves `disruptedPods`, and is no disruption target.
const DELETION_TIMEOUT_SECONDS: i64 = 120;
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = DisruptionController {
        budgets: context.lister()?,
        pods: context.lister()?,
        replica_sets: context.lister()?,
        deployments: context.lister()?,
        stateful_sets: context.lister()?,
        replication_controllers: context.lister()?,
    };
    context.spawn(ControllerName::Disruption, controller);
    context.spawn(ControllerName::Disruption, StaleConditionController { pods: context.lister()? });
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
    let selector = budget.project::<Partial<Spec>>().ok()?.spec?.selector?;
    check_size(&selector).and_then(|()| Selector::new(&selector)).ok()
}

fn check_size(selector: &LabelSelector) -> Result<(), Error> {
    check_selector(
        selector.match_labels.iter().flatten().count() + selector.match_expressions.iter().flatten().count(),
    )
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

    /// `expectedPods` and `desiredHealthy`.
    async fn expected_pod_count(
        &self,
        client: &dyn Loopback,
        spec: &PodDisruptionBudgetSpec,
        pods: &[PodSummary],
    ) -> Result<(i32, i32), ExpectedScaleError> {
        let limit = match (&spec.max_unavailable, &spec.min_available) {
            (None, None) => return Ok((0, 0)),
            (None, Some(IntOrString::Int(min_available))) => return Ok((count(pods.len()), *min_available)),
            (Some(limit), _) | (None, Some(limit)) => limit,
        };
        let expected = self.expected_scale(client, pods).await?;
        let limit = scaled(limit, expected.into(), Round::Up).and_then(|limit| i32::try_from(limit).ok());
        let desired_healthy = match spec.max_unavailable {
            Some(_) => expected.saturating_sub(limit.unwrap_or(0)),
            None => limit.unwrap_or(expected),
        };
        Ok((expected, desired_healthy.max(0)))
    }
}

fn set_condition(status: &mut PodDisruptionBudgetStatus, value: &str, reason: &str, message: &str) {
    conditions::set(&mut status.conditions, DISRUPTION_ALLOWED, value, reason, message).observed_generation =
        status.observed_generation;
}

/// The status of a budget with these pods.
fn status(
    budget: &PodDisruptionBudget,
    pods: &[PodSummary],
    (expected, desired_healthy): (i32, i32),
) -> PodDisruptionBudgetStatus {
    let PodDisruptionBudgetStatus { conditions, disrupted_pods, .. } =
        budget.status.clone().unwrap_or_default();
    let undeleted: HashSet<&str> =
        pods.iter().filter(|pod| !pod.is_deleting()).map(PodSummary::name).collect();
    // Evictions that were admitted, and whose pods are not being deleted yet.
    let (mut disrupted, now) = (disrupted_pods.unwrap_or_default(), now_seconds());
    disrupted.retain(|name, since| {
        since.0.as_second() + DELETION_TIMEOUT_SECONDS > now && undeleted.contains(name.as_str())
    });
    let is_healthy =
        |pod: &&PodSummary| pod.is_ready() && !pod.is_deleting() && !disrupted.contains_key(pod.name());
    let healthy = count(pods.iter().filter(is_healthy).count());
    let allowed = if expected > 0 { healthy.saturating_sub(desired_healthy).max(0) } else { 0 };
    // The four counts are stored even where they are zero.
    let mut status = PodDisruptionBudgetStatus {
        current_healthy: Some(healthy),
        desired_healthy: Some(desired_healthy),
        disruptions_allowed: Some(allowed),
        expected_pods: Some(expected),
        observed_generation: budget.metadata.generation,
        disrupted_pods: (!disrupted.is_empty()).then_some(disrupted),
        conditions,
    };
    match allowed {
        0 => set_condition(&mut status, "False", "InsufficientPods", ""),
        _ => set_condition(&mut status, "True", "SufficientPods", ""),
    }
    status
}

/// The status of a budget whose pods cannot be counted: it allows no disruption.
fn fail_safe(budget: &PodDisruptionBudget, error: &ExpectedScaleError) -> PodDisruptionBudgetStatus {
    let mut status = PodDisruptionBudgetStatus {
        disruptions_allowed: Some(0),
        ..budget.status.clone().unwrap_or_default()
    };
    set_condition(&mut status, "False", "SyncFailed", &error.to_string());
    status
}

/// Tells why a budget may not protect what its author expects.
fn record_events(
    context: &ReconcileContext,
    budget: &PodDisruptionBudget,
    spec: &PodDisruptionBudgetSpec,
    pods: &[PodSummary],
) {
    let uses_scale =
        spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)));
    if let Some(Err(error)) = spec.selector.as_ref().map(check_size) {
        context.warning(budget, "NoPods", format!("It allows no disruption: {error}"));
    } else if pods.is_empty() {
        context.normal(budget, "NoPods", "No matching pods found");
    } else if uses_scale && pods.iter().any(|pod| pod.cached.controller().is_none()) {
        let message = "Pods selected by this PodDisruptionBudget were found to be unmanaged. As a result, the status of \
            the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods \
            please set \".spec.minAvailable\" field of the PDB to an integer value.";
        context.warning(budget, "UnmanagedPods", message);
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
        let Some(spec) = &budget.spec else { return Ok(None) };
        let pods =
            selector(&cached).map(|selector| self.pods.select(&key.namespace, &selector)).unwrap_or_default();
        context.report_scan(pods.len());
        let pods = PodSummary::all(&pods)?;
        let counts = self.expected_pod_count(&**context.client(), spec, &pods).await;
        let status = match &counts {
            Ok(counts) => status(&budget, &pods, *counts),
            Err(error) => fail_safe(&budget, error),
        };
        if budget.status.as_ref() != Some(&status) {
            record_events(context, &budget, spec, &pods);
            if let Err(error) = &counts {
                let message = format!("Failed to calculate the number of expected pods: {error}");
                context.warning(&budget, "CalculateExpectedPodCountFailed", message);
            }
        }
        let first_eviction =
            status.disrupted_pods.iter().flatten().map(|(_, since)| since.0.as_second()).min();
        context.update_status(&self.budgets, &budget, status).await?;
        match counts {
            Ok(_) => Ok(first_eviction.map(|since| {
                Duration::from_secs((since + DELETION_TIMEOUT_SECONDS - now_seconds()).max(1).unsigned_abs())
            })),
            Err(ExpectedScaleError::Api(error)) => Err(error),
            Err(_) => Ok(None),
        }
    }
}
