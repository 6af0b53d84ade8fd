//! Resets the DisruptionTarget condition of a pod whose deletion never followed.
//!
//! Upstream: `syncStalePodDisruption` in `pkg/controller/disruption`.

use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Pod, PodCondition};
use skiff_kube::{Cached, Lister, ObjectKey, conditions, now_seconds};

use super::DELETION_TIMEOUT_SECONDS;
use crate::util::mentions;
use crate::util::pod::{DISRUPTION_TARGET, with_disruption_target};

/// Its keys are those of pods.
pub(super) struct StaleConditionController {
    pub(super) pods: Lister<Pod>,
}

impl StaleConditionController {
    /// The Unix time since which a pod that still runs is a disruption target.
    fn targeted_since(&self, pod: &Cached<Pod>) -> Option<i64> {
        #[derive(Deserialize)]
        struct Partial {
            status: Option<Status>,
        }
        #[derive(Deserialize)]
        struct Status {
            conditions: Option<Vec<PodCondition>>,
        }
        if pod.is_deleting() || self.pods.is_terminal(pod) || !mentions(pod, DISRUPTION_TARGET) {
            return None;
        }
        let status = pod.project::<Partial>().ok()?.status?;
        let condition = conditions::find(&status.conditions, DISRUPTION_TARGET)?;
        // The kubelet stops a pod without deleting it.
        (condition.status == "True" && condition.reason.as_deref() != Some("TerminationByKubelet"))
            .then(|| condition.last_transition_time.as_ref().map_or(0, |time| time.0.as_second()))
    }
}

#[async_trait]
impl Controller for StaleConditionController {
    fn name(&self) -> &'static str {
        "stale-pod-disruption-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.pods.watch(|event| {
            event.new.iter().filter(|pod| self.targeted_since(pod).is_some()).map(Cached::key).collect()
        })]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.pods.get(key) else { return Ok(None) };
        let Some(since) = self.targeted_since(&cached) else { return Ok(None) };
        let left = since + DELETION_TIMEOUT_SECONDS - now_seconds();
        if left > 0 {
            return Ok(Some(Duration::from_secs(left.unsigned_abs())));
        }
        let pod = cached.decode()?;
        context
            .update_status(&self.pods, &pod, with_disruption_target(&pod, "False", "", ""))
            .await
            .map(|()| None)
    }
}
