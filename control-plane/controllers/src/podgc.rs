//! Deletes the pods of nodes that no longer exist, the terminating pods that no kubelet will finish, and the oldest
//! terminated pods above the threshold.
//!
//! Upstream: `pkg/controller/podgc`.

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::core::{Node, NodeSpec, Pod, PodStatus};
use skiff_kube::meta::DeleteOptions;
use skiff_kube::{Cached, Error, Lister, ObjectKey, WatchEvent, conditions};
use tokio::time::Instant;

use crate::manager::{ControllerContext, ControllerName};
use crate::util::pod::{PodSummary, with_disruption_target};

/// How long a node must be missing before its pods are deleted: it may be about to be created again.
const QUARANTINE_TIME: Duration = Duration::from_secs(40);
/// The taint with which an administrator declares that a node is shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = PodGcController {
        pods: context.lister()?,
        nodes: context.lister()?,
        missing_since: Mutex::default(),
        terminated_pod_threshold: context.options.terminated_pod_gc_threshold,
    };
    context.spawn(ControllerName::PodGc, controller);
    context.spawn(
        ControllerName::PodGc,
        TerminatingPodGcController { pods: context.lister()?, nodes: context.lister()? },
    );
    Ok(())
}

/// Its keys are the names of nodes; the empty name stands for the terminated pods.
struct PodGcController {
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    missing_since: Mutex<HashMap<String, Instant>>,
    /// Terminated pods that are kept; 0 keeps all.
    terminated_pod_threshold: usize,
}

#[async_trait]
impl Controller for PodGcController {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.pods.watch(|event| self.keys_for_pod(event)), self.nodes.watch(WatchEvent::keys)]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        match key.name.is_empty() {
            true => self.gc_terminated(context).await.map(|()| None),
            false => self.gc_orphaned(context, key).await,
        }
    }
}

impl PodGcController {
    fn keys_for_pod(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        let Some(pod) = &event.new else { return Vec::new() };
        let node = ObjectKey::new("", self.pods.node_name(pod));
        let is_orphaned = !node.name.is_empty() && self.nodes.get(&node).is_none();
        let was_terminal = event.old.as_ref().is_some_and(|old| self.pods.is_terminal(old));
        let terminated = (self.pods.is_terminal(pod) && !was_terminal).then(|| ObjectKey::new("", ""));
        is_orphaned.then_some(node).into_iter().chain(terminated).collect()
    }

    async fn gc_terminated(&self, context: &ReconcileContext) -> Result<(), Error> {
        let mut terminated = self.pods.terminal();
        terminated.retain(|pod| !pod.is_deleting());
        context.report_scan(terminated.len());
        if self.terminated_pod_threshold == 0 || terminated.len() <= self.terminated_pod_threshold {
            return Ok(());
        }
        let summary = |pod| {
            PodSummary::new(pod)
                .inspect_err(|error| tracing::warn!(%error, "pod GC skips an undecodable pod"))
                .ok()
        };
        let mut oldest: Vec<PodSummary> = terminated.iter().filter_map(summary).collect();
        oldest.sort_by_cached_key(|pod| (!pod.is_evicted(), pod.created(), pod.key()));
        oldest.truncate(oldest.len().saturating_sub(self.terminated_pod_threshold));
        let mut result = Ok(());
        for pod in &oldest {
            result = result.and(force_delete(context, &self.pods, pod).await);
        }
        result
    }

    async fn gc_orphaned(&self, context: &ReconcileContext, node: &ObjectKey) -> ReconcileResult {
        if self.nodes.get(node).is_some() {
            self.missing_since.lock().remove(&node.name);
            return Ok(None);
        }
        let missing =
            self.missing_since.lock().entry(node.name.clone()).or_insert_with(Instant::now).elapsed();
        if missing < QUARANTINE_TIME {
            return Ok(Some(QUARANTINE_TIME - missing));
        }
        match context.get_live(&self.nodes, node).await {
            Err(error) if error.is_not_found() => {}
            found => return found.map(|_| None),
        }
        // A failure for one pod does not hold up the others.
        let mut result = Ok(());
        for pod in self.pods.on_node(&node.name) {
            let status = |pod: &Pod| {
                with_disruption_target(pod, "True", "DeletionByPodGC", "PodGC: node no longer exists")
            };
            result = result.and(fail_and_delete(context, &self.pods, &pod, status).await);
        }
        result?;
        self.missing_since.lock().remove(&node.name);
        Ok(None)
    }
}

/// Deletes the terminating pods that have no node, or whose node is out of service. Its keys are those of pods.
struct TerminatingPodGcController {
    pods: Lister<Pod>,
    nodes: Lister<Node>,
}

fn is_out_of_service(node: &Cached<Node>) -> bool {
    #[derive(Deserialize)]
    struct Partial {
        spec: Option<NodeSpec>,
    }
    let taints = node.project::<Partial>().ok().and_then(|node| node.spec?.taints);
    let is_ready =
        |node: Node| node.status.is_some_and(|status| conditions::is_true(&status.conditions, "Ready"));
    taints.iter().flatten().any(|taint| taint.key == OUT_OF_SERVICE) && !node.decode().is_ok_and(is_ready)
}

impl TerminatingPodGcController {
    fn is_abandoned(&self, pod: &Cached<Pod>) -> bool {
        pod.is_deleting()
            && match self.pods.node_name(pod) {
                "" => true,
                node => {
                    self.nodes.get(&ObjectKey::new("", node)).is_some_and(|node| is_out_of_service(&node))
                }
            }
    }

    fn keys_for_node(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let Some(node) = event.new.as_ref().filter(|node| is_out_of_service(node)) else { return Vec::new() };
        self.pods.on_node(node.name()).iter().filter(|pod| pod.is_deleting()).map(Cached::key).collect()
    }
}

#[async_trait]
impl Controller for TerminatingPodGcController {
    fn name(&self) -> &'static str {
        "terminating-pod-garbage-collector"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.pods.watch(|event| {
                event.new.iter().filter(|pod| self.is_abandoned(pod)).map(Cached::key).collect()
            }),
            self.nodes.watch(|event| self.keys_for_node(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get(key).filter(|pod| self.is_abandoned(pod)) else { return Ok(None) };
        fail_and_delete(context, &self.pods, &pod, |pod| pod.status.clone().unwrap_or_default())
            .await
            .map(|()| None)
    }
}

/// Deletes a pod at once. One that is not terminal first gets this status with the phase Failed, for which its Job
/// may be waiting.
async fn fail_and_delete(
    context: &ReconcileContext,
    pods: &Lister<Pod>,
    cached: &Cached<Pod>,
    status: fn(&Pod) -> PodStatus,
) -> Result<(), Error> {
    let summary = PodSummary::new(cached)?;
    if !summary.is_terminal() {
        let pod = cached.decode()?;
        let (phase, observed_generation) = (Some("Failed".to_owned()), pod.metadata.generation);
        context.update_status(pods, &pod, PodStatus { phase, observed_generation, ..status(&pod) }).await?;
    }
    force_delete(context, pods, &summary).await
}

async fn force_delete(context: &ReconcileContext, pods: &Lister<Pod>, pod: &PodSummary) -> Result<(), Error> {
    let options = DeleteOptions { grace_period_seconds: Some(0), ..delete_options(pod.uid()) };
    context.delete(pods, &pod.key(), &options).await
}
