//! Scales the target of each HorizontalPodAutoscaler (HPA) by its metrics.
//!
//! * `scale`: the target's scale subresource.
//! * `metrics_client`, `metrics_api`: the requests to the metrics APIs, and their responses.
//! * `pods`: which pods count, and their requests.
//! * `replica_calculator`: a replica count from metric values; `metric_source`: from each type of metric;
//!   `recommendation`: from all metrics of an HPA.
//! * `behavior`: stabilization windows and rate limits.
//!
//! Recent recommendations and scale events are in memory only: a new leader starts without them, as upstream's does.
//! Scaling to zero (`HPAScaleToZero`, off in 1.36) is not implemented.
//!
//! Upstream: `pkg/controller/podautoscaler`.

mod behavior;
mod config;
mod error;
mod metric_source;
mod metrics_api;
mod metrics_client;
mod pods;
mod recommendation;
mod replica_calculator;
mod scale;

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_apimachinery::selector::labels::Requirement;
use skiff_kube::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus,
};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::Pod;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent, conditions, now};
use tokio::time::Instant;

use self::behavior::{Behavior, History};
pub use self::config::HpaConfig;
use self::metrics_client::ClusterMetricsClient;
pub use self::metrics_client::MetricsClient;
use self::replica_calculator::Tolerance;
use self::scale::ScaleTarget;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::nonzero;

const ABLE_TO_SCALE: &str = "AbleToScale";
const SCALING_ACTIVE: &str = "ScalingActive";
const SCALING_LIMITED: &str = "ScalingLimited";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let Some(client) = context.client_of(ControllerName::HorizontalPodAutoscaler) else { return Ok(()) };
    let metrics_client = context.options.metrics_client.clone();
    let controller = HorizontalController {
        config: context.options.hpa,
        hpas: context.lister()?,
        pods: context.lister()?,
        metrics_client: metrics_client.unwrap_or_else(|| Arc::new(ClusterMetricsClient(client.clone()))),
        states: Mutex::default(),
    };
    context.spawn_with(client, controller);
    Ok(())
}

struct HorizontalController {
    config: HpaConfig,
    hpas: Lister<HorizontalPodAutoscaler>,
    pods: Lister<Pod>,
    metrics_client: Arc<dyn MetricsClient>,
    states: Mutex<HashMap<ObjectKey, HpaState>>,
}

/// What is kept of an HPA between reconciles.
#[derive(Default)]
struct HpaState {
    history: History,
    /// The pod selector of its target.
    selector: Option<Vec<Requirement>>,
}

/// One reconcile of one HPA, and the status that it builds.
struct HpaSync<'a> {
    controller: &'a HorizontalController,
    context: &'a ReconcileContext,
    hpa: &'a HorizontalPodAutoscaler,
    status: HorizontalPodAutoscalerStatus,
}

/// `minReplicas` and `maxReplicas`.
fn replica_bounds(spec: &HorizontalPodAutoscalerSpec) -> (i32, i32) {
    let min = spec.min_replicas.unwrap_or(1).max(1);
    (min, spec.max_replicas.max(min))
}

impl HpaSync<'_> {
    fn set_condition(&mut self, type_: &str, is_true: bool, reason: &str, message: &str) {
        conditions::set(
            &mut self.status.conditions,
            type_,
            if is_true { "True" } else { "False" },
            reason,
            message,
        );
    }

    fn warning(&self, reason: &str, message: impl ToString) {
        self.context.warning(self.hpa, reason, message.to_string());
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut HpaState) -> T) -> T {
        access(self.controller.states.lock().entry(self.hpa.key()).or_default())
    }

    /// Scales the target where needed. Failures become conditions and events.
    async fn run(&mut self) {
        let target = match ScaleTarget::get(&**self.context.client(), self.hpa).await {
            Ok(target) => target,
            Err(error) => {
                self.warning("FailedGetScale", &error);
                let message =
                    format!("the HPA controller was unable to get the target's current scale: {error}");
                return self.set_condition(ABLE_TO_SCALE, false, "FailedGetScale", &message);
            }
        };
        let message = "the HPA controller was able to get the target's current scale";
        self.set_condition(ABLE_TO_SCALE, true, "SucceededGetScale", message);
        self.status.observed_generation = self.hpa.metadata.generation;
        self.status.current_replicas = nonzero(target.spec_replicas());
        self.status.current_metrics = None;
        let Some((replicas, reason)) = self.desired_replicas(&target).await else { return };
        if replicas == target.spec_replicas() || self.rescale(&target, replicas, &reason).await {
            self.status.desired_replicas = replicas;
        }
    }

    /// The replica count and the reason for changing to it; `None` where it cannot be computed.
    async fn desired_replicas(&mut self, target: &ScaleTarget) -> Option<(i32, String)> {
        let (current, (min, max)) = (target.spec_replicas(), replica_bounds(&self.hpa.spec));
        self.with_state(|state| state.history.record_initial(current, Instant::now()));
        if current == 0 {
            let message = "scaling is disabled since the replica count of the target is zero";
            self.set_condition(SCALING_ACTIVE, false, "ScalingDisabled", message);
            return Some((0, String::new()));
        }
        if current > max {
            return Some((max, "Current number of replicas above Spec.MaxReplicas".to_owned()));
        }
        if current < min {
            return Some((min, "Current number of replicas below Spec.MinReplicas".to_owned()));
        }
        let behavior = self.hpa.spec.behavior.as_ref();
        let HpaConfig { tolerance, downscale_stabilization: window, .. } = self.controller.config;
        let proposal = self.recommend(target, Tolerance::of(behavior, tolerance)).await?;
        let behavior = behavior.map(|behavior| Behavior::new(behavior, window));
        let recommended = proposal.replicas.max(0);
        let decision = self.with_state(|state| {
            let now = Instant::now();
            behavior::normalize(
                &mut state.history,
                behavior.as_ref(),
                window,
                (min, max),
                current,
                recommended,
                now,
            )
        });
        self.set_condition(ABLE_TO_SCALE, true, decision.stabilization.0, decision.stabilization.1);
        self.set_condition(SCALING_LIMITED, decision.is_limited, decision.limit.0, decision.limit.1);
        let reason = match recommended.cmp(&current) {
            Ordering::Greater => format!("{} above target", proposal.metric_name),
            Ordering::Less => "All metrics below target".to_owned(),
            Ordering::Equal => String::new(),
        };
        Some((decision.replicas, reason))
    }

    /// Updates the target's scale; returns whether that succeeded.
    async fn rescale(&mut self, target: &ScaleTarget, replicas: i32, reason: &str) -> bool {
        if let Err(error) = target.update(&**self.context.client(), replicas).await {
            self.warning("FailedRescale", format!("New size: {replicas}; reason: {reason}; error: {error}"));
            let message = format!("the HPA controller was unable to update the target scale: {error}");
            self.set_condition(ABLE_TO_SCALE, false, "FailedUpdateScale", &message);
            return false;
        }
        let change = replicas - target.spec_replicas();
        self.with_state(|state| state.history.record_scale_event(change, Instant::now()));
        let message = format!("the HPA controller was able to update the target scale to {replicas}");
        self.set_condition(ABLE_TO_SCALE, true, "SucceededRescale", &message);
        self.context.normal(self.hpa, "SuccessfulRescale", format!("New size: {replicas}; reason: {reason}"));
        self.status.last_scale_time = Some(now());
        true
    }
}

/// An HPA is reconciled at once when its spec changes, but not for its own status updates.
fn keys_for_hpa(event: &WatchEvent<HorizontalPodAutoscaler>) -> Vec<ObjectKey> {
    #[derive(Deserialize)]
    struct Partial {
        spec: Option<HorizontalPodAutoscalerSpec>,
    }
    let spec =
        |hpa: &Option<Cached<HorizontalPodAutoscaler>>| Some(hpa.as_ref()?.project::<Partial>().ok()?.spec);
    if spec(&event.old) == spec(&event.new) { Vec::new() } else { event.keys() }
}

#[async_trait]
impl Controller for HorizontalController {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        // Pods are only read with their metrics, but their cache must have synced.
        vec![self.hpas.watch(keys_for_hpa), self.pods.watch(|_| Vec::new())]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(hpa) = self.hpas.get_decoded(key)? else {
            self.states.lock().remove(key);
            return Ok(None);
        };
        let mut sync =
            HpaSync { controller: self, context, hpa: &hpa, status: hpa.status.clone().unwrap_or_default() };
        sync.run().await;
        // With a back-off, it would first scale faster than its period allows, and then hardly at all.
        if let Err(error) = context.update_status(&self.hpas, &hpa, sync.status).await {
            context.warning(&hpa, "FailedUpdateStatus", error.to_string());
        }
        Ok(Some(self.config.sync_period))
    }
}
