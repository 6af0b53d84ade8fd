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

use crate::framework::PodInfo;
use crate::preemption::PreemptionCandidate;

/// What a pending pod's status is to say.
pub(crate) struct Report {
    pub(crate) pod: Arc<PodInfo>,
    /// The reason and the message of `PodScheduled`; `None` leaves it alone.
    pub(crate) failure: Option<(&'static str, String)>,
    pub(crate) nominated_node: Option<String>,
}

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

    /// The newest version of a pod, unless it is terminating or another has taken its name.
    pub(crate) fn current(&self, pod: &PodInfo) -> Option<Cached<Pod>> {
        self.pods
            .get(&pod.key)
            .filter(|cached| !cached.is_deleting() && cached.uid().is_ok_and(|uid| uid == pod.uid))
    }

    /// The same, unless it is bound or has ended.
    pub(crate) fn pending(&self, pod: &PodInfo) -> Option<Cached<Pod>> {
        self.current(pod)
            .filter(|cached| self.pods.node_name(cached).is_empty() && !self.pods.is_terminal(cached))
    }

    /// Deletes the victims of a preemptor. After a failure the rest are spared: they alone would not make room.
    pub(crate) async fn preempt(
        &self,
        preemptor: &PodInfo,
        candidate: &PreemptionCandidate,
    ) -> Result<(), Error> {
        let context = self.context();
        let message =
            format!("{}: preempting to accommodate a higher priority pod", preemptor.scheduler_name());
        for victim in &candidate.victims {
            let Some(cached) = self.current(victim) else { continue };
            // Without it, a Job would count the pod's end as its own failure.
            let disrupt = |pod: &mut Pod| {
                let all = &mut pod.status.get_or_insert_default().conditions;
                conditions::set(all, "DisruptionTarget", "True", "PreemptionByScheduler", &message)
                    .observed_generation = generation(&cached);
                Ok(())
            };
            match self.update_status(&context, &cached, &disrupt).await {
                Err(error) if error.is_not_found() => continue,
                result => result?,
            }
            context.delete(&self.pods, &victim.key, &delete_options(&victim.uid)).await?;
            let message = format!("Preempted by pod {} on node {}", preemptor.uid, candidate.node);
            let recorder = self.recorder.for_component(preemptor.scheduler_name());
            recorder.normal(&victim.reference(&cached), "Preempted", message);
        }
        Ok(())
    }

    /// Writes a report, unless its pod is bound by now, and waits until the cache shows it.
    pub(crate) async fn report(&self, report: &Report) -> Result<(), Error> {
        let Some(cached) = self.pending(&report.pod) else { return Ok(()) };
        let change = |pod: &mut Pod| {
            if pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some()) {
                return Ok(());
            }
            let status = pod.status.get_or_insert_default();
            if let Some((reason, message)) = &report.failure {
                let condition =
                    conditions::set(&mut status.conditions, "PodScheduled", "False", reason, message);
                condition.observed_generation = generation(&cached);
            }
            status.nominated_node_name.clone_from(&report.nominated_node);
            Ok(())
        };
        let context = self.context();
        self.update_status(&context, &cached, &change).await?;
        context.wait_for_cache().await
    }

    async fn update_status(
        &self,
        context: &ReconcileContext,
        cached: &Cached<Pod>,
        change: &(dyn Fn(&mut Pod) -> Result<(), Error> + Sync),
    ) -> Result<(), Error> {
        let update = async {
            context.modify_subresource(&self.pods, &status_only(cached)?, "status", change).await.map(drop)
        };
        // Boxed, since it holds several whole pods.
        Box::pin(update).await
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
