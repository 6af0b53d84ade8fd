//! Deletes the pods of nodes that no longer exist, and the oldest terminated pods above the threshold.
//!
//! Upstream: `pkg/controller/podgc`.

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::core::{Node, Pod};
use skiff_kube::meta::DeleteOptions;
use skiff_kube::{Cached, Error, Lister, ObjectKey, WatchEvent, conditions};
use tokio::time::Instant;

use crate::manager::ControllerContext;
use crate::util::pod::PodSummary;

/// How long a node must be missing before its pods are deleted: it may be about to be created again.
const QUARANTINE_TIME: Duration = Duration::from_secs(40);

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(PodGcController {
        pods: context.lister()?,
        nodes: context.lister()?,
        missing_since: Mutex::default(),
        terminated_pod_threshold: context.options.terminated_pod_gc_threshold,
    });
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
        let mut terminated = self.pods.all();
        terminated.retain(|pod| self.pods.is_terminal(pod) && !pod.is_deleting());
        if self.terminated_pod_threshold == 0 || terminated.len() <= self.terminated_pod_threshold {
            return Ok(());
        }
        let summary = |pod| {
            PodSummary::new(pod)
                .inspect_err(|error| tracing::warn!(%error, "pod GC skips an undecodable pod"))
                .ok()
        };
        let mut oldest: Vec<PodSummary> = terminated.iter().filter_map(summary).collect();
        oldest.sort_by_key(PodSummary::created);
        oldest.truncate(oldest.len().saturating_sub(self.terminated_pod_threshold));
        for pod in &oldest {
            self.force_delete(context, pod).await?;
        }
        Ok(())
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
        for pod in self.pods.all() {
            if self.pods.node_name(&pod) == node.name {
                result = result.and(self.fail_and_delete(context, &pod).await);
            }
        }
        result?;
        self.missing_since.lock().remove(&node.name);
        Ok(None)
    }

    async fn fail_and_delete(&self, context: &ReconcileContext, cached: &Cached<Pod>) -> Result<(), Error> {
        let summary = PodSummary::new(cached)?;
        if !summary.is_terminal() {
            let pod = cached.decode()?;
            let mut status = pod.status.clone().unwrap_or_default();
            status.phase = Some("Failed".to_owned());
            let message = "PodGC: node no longer exists";
            conditions::set(&mut status.conditions, "DisruptionTarget", "True", "DeletionByPodGC", message);
            context.update_status(&self.pods, &pod, status).await?;
        }
        self.force_delete(context, &summary).await
    }

    async fn force_delete(&self, context: &ReconcileContext, pod: &PodSummary) -> Result<(), Error> {
        let options = DeleteOptions { grace_period_seconds: Some(0), ..delete_options(pod.uid()) };
        context.delete(&self.pods, &pod.key(), &options).await
    }
}
