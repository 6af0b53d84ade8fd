//! Horizontal autoscalers: as many pods as figures say there should be.
//!
//! * `scale`: the size of what an autoscaler is for.
//! * `figures`: asks the APIs of metrics; `samples`: reads what they answer.
//! * `pods`: which pods count, and what they have asked for.
//! * `proposal`: from figures to a number of pods; `metrics`: the same for each sort of metric;
//!   `consult`: for all of an autoscaler together.
//! * `limits`: how fast that number may change, and how far.
//!
//! What was proposed and done lately is in memory: another server that takes over begins anew, as
//! upstream does. Not here: scaling to no pods at all, which is off in 1.36.

mod behavior;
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
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;
use skiff_apiserver::selector::LabelSelector;
use skiff_apiserver::storage::Stored;
use tokio::time::Instant;

use self::behavior::{Behavior, Memory};
pub use self::metrics_client::Figures;
use self::replica_calculator::Tolerance;
use self::scale::Scale;
use crate::conditions;
use crate::controller::{Controller, itself};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::Work;

/// How often figures are looked at.
const PERIOD: Duration = Duration::from_secs(15);
/// How far they may be off where nobody says anything else, as a share.
const TOLERANCE: f64 = 0.1;
/// More pods than anybody has.
const MOST: i64 = i32::MAX as i64;

/// Looks after all autoscalers.
pub(crate) struct Autoscalers {
    scalers: Lister,
    pods: Lister,
    figures: Arc<dyn Figures>,
    known: Mutex<HashMap<Key, Known>>,
}

/// What is remembered of an autoscaler.
#[derive(Default)]
struct Known {
    memory: Memory,
    /// How its pods are found.
    selector: Option<LabelSelector>,
}

/// What is to become of a target.
struct Plan {
    /// Nothing where that is not known.
    replicas: Option<i32>,
    reason: String,
    /// What is known of the metrics, as the status has it.
    metrics: Value,
}

fn say(scaler: &mut Value, kind: &str, holds: bool, reason: &str, message: &str) {
    conditions::set(&mut scaler["status"], kind, if holds { "True" } else { "False" }, reason, message);
}

fn behavior(scaler: &Value) -> Result<Option<Behavior>> {
    let behavior = serde_json::from_value(scaler["spec"]["behavior"].clone());
    behavior.map_err(|error| Error::internal(format!("cannot read what is said about changes: {error}")))
}

/// How far figures may be off.
fn tolerance(behavior: Option<&Behavior>) -> Tolerance {
    let share = |amount: Option<&String>| {
        let thousandths = metrics_api::thousandths(&amount?.as_str().into())?;
        Some(thousandths as f64 / 1000.0)
    };
    let down = behavior.and_then(|behavior| share(behavior.scale_down.tolerance.as_ref()));
    let up = behavior.and_then(|behavior| share(behavior.scale_up.tolerance.as_ref()));
    Tolerance { down: down.unwrap_or(TOLERANCE), up: up.unwrap_or(TOLERANCE) }
}

/// The least and the most pods that are wanted.
fn bounds(scaler: &Value) -> (i32, i32) {
    let count = |field: &str| scaler["spec"][field].as_i64().unwrap_or(1).clamp(1, MOST) as i32;
    let least = count("minReplicas");
    (least, count("maxReplicas").max(least))
}

impl Autoscalers {
    pub(crate) fn new(client: &Client, figures: Arc<dyn Figures>) -> Result<Autoscalers> {
        Ok(Autoscalers {
            scalers: Lister::new(client, "autoscaling", "horizontalpodautoscalers")?,
            pods: Lister::new(client, "", "pods")?,
            figures,
            known: Mutex::default(),
        })
    }

    fn remember<T>(&self, key: &Key, note: impl FnOnce(&mut Known) -> T) -> T {
        note(self.known.lock().entry(key.clone()).or_default())
    }

    /// Does for one what is to be done, and says so in its status.
    async fn look(&self, work: &Work, key: &Key, scaler: &mut Value) -> Result<()> {
        let scale = match Scale::read(&work.client, key, scaler).await {
            Ok(scale) => scale,
            Err(why) => {
                let message =
                    format!("the HPA controller was unable to get the target's current scale: {why}");
                work.warn(scaler, "FailedGetScale", why);
                say(scaler, "AbleToScale", false, "FailedGetScale", &message);
                return Ok(());
            }
        };
        let message = "the HPA controller was able to get the target's current scale";
        say(scaler, "AbleToScale", true, "SucceededGetScale", message);
        let plan = self.plan(work, key, scaler, &scale).await?;
        scaler["status"]["observedGeneration"] = scaler["metadata"]["generation"].clone();
        scaler["status"]["currentReplicas"] = scale.wanted.into();
        scaler["status"]["currentMetrics"] = plan.metrics;
        let Some(replicas) = plan.replicas else { return Ok(()) };
        if replicas == scale.wanted || self.resize(work, key, scaler, &scale, replicas, &plan.reason).await {
            scaler["status"]["desiredReplicas"] = replicas.into();
        }
        Ok(())
    }

    /// Decides how many pods there should be.
    async fn plan(&self, work: &Work, key: &Key, scaler: &mut Value, scale: &Scale) -> Result<Plan> {
        let (current, bounds) = (scale.wanted, bounds(scaler));
        self.remember(key, |known| known.memory.begin(current, Instant::now()));
        let at_once = |replicas, reason: &str| {
            Ok(Plan { replicas: Some(replicas), reason: reason.to_owned(), metrics: Value::Null })
        };
        if current == 0 {
            let message = "scaling is disabled since the replica count of the target is zero";
            say(scaler, "ScalingActive", false, "ScalingDisabled", message);
            return at_once(0, "");
        }
        if current > bounds.1 {
            return at_once(bounds.1, "Current number of replicas above Spec.MaxReplicas");
        }
        if current < bounds.0 {
            return at_once(bounds.0, "Current number of replicas below Spec.MinReplicas");
        }
        let behavior = behavior(scaler)?;
        let (metrics, advice) = self.consult(work, key, scaler, scale, tolerance(behavior.as_ref())).await;
        let Some(advice) = advice else {
            return Ok(Plan { replicas: None, reason: String::new(), metrics });
        };
        let proposed = advice.replicas.max(0);
        let decision = self.remember(key, |known| {
            let now = Instant::now();
            behavior::decide(&mut known.memory, behavior.as_ref(), bounds, current, proposed, now)
        });
        let ((steady, told), (limit, why)) = (decision.steady, decision.limit);
        say(scaler, "AbleToScale", true, steady, told);
        say(scaler, "ScalingLimited", decision.is_limited, limit, why);
        let reason = match proposed.cmp(&current) {
            Ordering::Greater => format!("{} above target", advice.name),
            Ordering::Less => "All metrics below target".to_owned(),
            Ordering::Equal => String::new(),
        };
        Ok(Plan { replicas: Some(decision.replicas), reason, metrics })
    }

    /// Changes the size of a target; answers whether that was possible.
    async fn resize(
        &self,
        work: &Work,
        key: &Key,
        scaler: &mut Value,
        scale: &Scale,
        replicas: i32,
        reason: &str,
    ) -> bool {
        let (resource, known) = (scale.target.resource.clone(), i64::from(scale.wanted));
        let set = move |scale: &mut Value| {
            // Whoever has changed it since the figures were asked for has decided.
            if scale["spec"]["replicas"].as_i64().unwrap_or(0) != known {
                return Err(Error::modified(&resource, object::text(scale, "metadata.name")));
            }
            scale["spec"]["replicas"] = replicas.into();
            Ok(())
        };
        if let Err(error) = work.client.edit(&scale.target, set).await {
            let message = format!("New size: {replicas}; reason: {reason}; error: {error}");
            work.warn(scaler, "FailedRescale", message);
            let message = format!("the HPA controller was unable to update the target scale: {error}");
            say(scaler, "AbleToScale", false, "FailedUpdateScale", &message);
            return false;
        }
        self.remember(key, |known| known.memory.changed(replicas - scale.wanted, Instant::now()));
        let message = format!("the HPA controller was able to update the target scale to {replicas}");
        say(scaler, "AbleToScale", true, "SucceededRescale", &message);
        work.tell(scaler, "SuccessfulRescale", format!("New size: {replicas}; reason: {reason}"));
        scaler["status"]["lastScaleTime"] = object::timestamp(object::now()).into();
        true
    }
}

#[async_trait]
impl Controller for Autoscalers {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.scalers, &self.pods]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        let generation = |object: &Option<Arc<Stored>>| {
            let object = object.as_ref()?.value().ok()?;
            Some(object["metadata"]["generation"].clone())
        };
        // Pods are looked at with the figures of them, and reports of one's own are no news.
        if kind != self.scalers.kind() || generation(&change.before) == generation(&change.after) {
            return Vec::new();
        }
        itself(change)
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.scalers.get(key) else {
            self.known.lock().remove(key);
            return Ok(None);
        };
        let known = stored.value()?;
        let mut scaler = known.clone();
        // One that was written before there were defaults has none.
        (self.scalers.resource.strategy.created)(&mut scaler);
        self.look(work, key, &mut scaler).await?;
        let reported = work.report(&self.scalers, key, &known, scaler["status"].take()).await;
        reported.inspect_err(|error| work.warn(&known, "FailedUpdateStatus", error.to_string()))?;
        Ok(Some(PERIOD))
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Autoscalers::new(
        &context.legacy.client,
        context
            .options
            .metrics_client
            .clone()
            .unwrap_or_else(|| std::sync::Arc::new(context.legacy.client.clone())),
    )?);
    Ok(())
}
