//! Marks the pods of a node that is Unknown as not ready. A kubelet that reports NotReady still speaks for its pods.
//!
//! No event of a pod triggers it: a kubelet that can write would restore the condition, without end.
//!
//! Upstream: `MarkPodsNotReady` in `pkg/controller/util/node`.

use std::time::Duration;

use async_trait::async_trait;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Node, Pod};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent, conditions};

use super::ready_condition;
use crate::manager::ControllerContext;
use crate::util::mentions;

/// A kubelet may come back for long enough to report its pods, and not its node.
const RECHECK: Duration = Duration::from_secs(60);

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(PodReadinessController { nodes: context.lister()?, pods: context.lister()? });
    Ok(())
}

/// Its keys are those of pods.
struct PodReadinessController {
    nodes: Lister<Node>,
    pods: Lister<Pod>,
}

fn is_unknown(node: &Cached<Node>) -> bool {
    mentions(node, "Unknown") && ready_condition(node).is_some_and(|ready| ready.status == "Unknown")
}

impl PodReadinessController {
    fn on_node_event(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        match &event.new {
            Some(node) if is_unknown(node) && !event.old.as_ref().is_some_and(is_unknown) => {
                self.pods.on_node(node.name()).iter().map(Cached::key).collect()
            }
            _ => Vec::new(),
        }
    }

    fn is_lost(&self, pod: &Cached<Pod>) -> bool {
        let node = self.nodes.get(&ObjectKey::new("", self.pods.node_name(pod)));
        !self.pods.is_terminal(pod) && node.as_ref().is_some_and(is_unknown)
    }
}

#[async_trait]
impl Controller for PodReadinessController {
    fn name(&self) -> &'static str {
        "node-lifecycle-pods-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        // The pods are watched so that they have synced before a node's event.
        vec![self.nodes.watch(|event| self.on_node_event(event)), self.pods.watch(|_| Vec::new())]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get(key).filter(|pod| self.is_lost(pod)) else { return Ok(None) };
        let pod = pod.decode()?;
        let ready = pod.status.as_ref().filter(|status| conditions::is_true(&status.conditions, "Ready"));
        if let Some(mut status) = ready.cloned() {
            conditions::set(&mut status.conditions, "Ready", "False", "NodeNotReady", "");
            context.update_status(&self.pods, &pod, status).await?;
            let recorder = context.recorder().for_component("node-controller");
            recorder.warning(&pod.versioned_reference(), "NodeNotReady", "Node is not ready");
        }
        Ok(Some(RECHECK))
    }
}
