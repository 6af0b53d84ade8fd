//! The scheduler's writes, which run beside the scheduling cycle: bindings, evictions and pod conditions.
//!
//! Upstream: `plugins/defaultbinder` (DefaultBinder), `preemption.Executor` and `handleSchedulingFailure`.

use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{Binding, ObjectReference, Pod, PodStatus};
use skiff_kube::events::Recorder;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::metadata::Metadata;
use skiff_kube::{Cached, Error, Lister, Loopback, Object, conditions};

use crate::SCHEDULER_NAME;
use crate::framework::PodInfo;
use crate::preemption::PreemptionCandidate;

/// Writes to pods.
#[derive(Clone)]
pub(crate) struct PodWriter {
    pub(crate) client: Arc<dyn Loopback>,
    pub(crate) recorder: Recorder,
    pub(crate) pods: Lister<Pod>,
}

impl PodWriter {
    fn context(&self) -> ReconcileContext {
        ReconcileContext::new(self.client.clone(), self.recorder.clone())
    }

    /// Binds a pod to a node. It is a conflict if the pod was replaced, is being deleted or is bound already.
    pub(crate) async fn bind(&self, pod: &PodInfo, node: &str) -> Result<(), Error> {
        let body = Binding {
            metadata: ObjectMeta {
                namespace: Some(pod.key.namespace.clone()),
                name: Some(pod.key.name.clone()),
                uid: Some(pod.uid.clone()),
                ..ObjectMeta::default()
            },
            target: ObjectReference {
                kind: Some("Node".to_owned()),
                name: Some(node.to_owned()),
                ..ObjectReference::default()
            },
        }
        .encode();
        self.client.send(self.pods.resource().create_subresource(&pod.key, "binding", body)).await.map(drop)
    }

    /// Records the event of a binding.
    pub(crate) fn report_scheduled(&self, pod: &PodInfo, node: &str) {
        if let Some(cached) = self.pods.get(&pod.key) {
            let message = format!("Successfully assigned {} to {node}", pod.key);
            let recorder = self.recorder.for_component(pod.scheduler_name());
            recorder.normal(&pod.reference(&cached), "Scheduled", message);
        }
    }

    /// Deletes the victims of a preemptor.
    pub(crate) async fn preempt(
        &self,
        preemptor: &PodInfo,
        candidate: &PreemptionCandidate,
    ) -> Result<(), Error> {
        for victim in &candidate.victims {
            let Some(cached) = self.pods.get(&victim.key).filter(|cached| !cached.is_deleting()) else {
                continue;
            };
            let disrupt = |status: &mut PodStatus| {
                let message = format!("{SCHEDULER_NAME}: preempting to accommodate a higher priority pod");
                conditions::set(
                    &mut status.conditions,
                    "DisruptionTarget",
                    "True",
                    "PreemptionByScheduler",
                    &message,
                );
            };
            self.update_status(&self.context(), &cached, disrupt).await;
            if let Err(error) =
                self.context().delete(&self.pods, &victim.key, &delete_options(&victim.uid)).await
            {
                tracing::warn!(pod = %victim.key, %error, "failed to delete a preemption victim");
                return Err(error);
            }
            let message = format!("Preempted by pod {} on node {}", preemptor.uid, candidate.node);
            self.recorder.normal(&victim.reference(&cached), "Preempted", message);
        }
        Ok(())
    }

    /// Reports a failed scheduling attempt in an event and in the pod's status.
    pub(crate) async fn report_failure(
        &self,
        pod: &PodInfo,
        cached: &Cached<Pod>,
        reason: &str,
        message: &str,
        nominated_node: Option<String>,
    ) {
        let recorder = self.recorder.for_component(pod.scheduler_name());
        recorder.warning(&pod.reference(cached), "FailedScheduling", message);
        let fail = |status: &mut PodStatus| {
            let condition = conditions::set(&mut status.conditions, "PodScheduled", "False", reason, message);
            condition.observed_generation = generation(cached);
            status.nominated_node_name = nominated_node;
        };
        let context = self.context();
        self.update_status(&context, cached, fail).await;
        // The next report would conflict if it started from the earlier status.
        _ = context.wait_for_cache().await;
    }

    /// A failure is only logged: scheduling does not depend on these statuses.
    async fn update_status(
        &self,
        context: &ReconcileContext,
        cached: &Cached<Pod>,
        change: impl FnOnce(&mut PodStatus),
    ) {
        let update = async {
            let pod = status_only(cached)?;
            let mut status = pod.status.clone().unwrap_or_default();
            change(&mut status);
            context.update_status(&self.pods, &pod, status).await
        };
        // Boxed, since it holds several whole pods.
        if let Err(error) = Box::pin(update).await {
            tracing::debug!(pod = %cached.key(), %error, "failed to update pod status");
        }
    }
}

fn generation(pod: &Cached<Pod>) -> Option<i64> {
    #[derive(Deserialize)]
    struct Fields {
        metadata: Generation,
    }
    #[derive(Deserialize)]
    struct Generation {
        generation: Option<i64>,
    }
    pod.project::<Fields>().ok()?.metadata.generation
}

/// A pod with all that a patch of its status needs.
fn status_only(pod: &Cached<Pod>) -> Result<Pod, Error> {
    #[derive(Deserialize)]
    struct Fields {
        metadata: Metadata,
        status: Option<PodStatus>,
    }
    let Fields { metadata: Metadata { name, namespace, uid, resource_version, .. }, status } =
        pod.project()?;
    let metadata =
        ObjectMeta { name: Some(name), namespace, uid: Some(uid), resource_version, ..ObjectMeta::default() };
    Ok(Pod { metadata, spec: None, status })
}
