//! Marks the pods of a node that is Unknown as not ready. A kubelet that reports NotReady still speaks for its pods.
//!
//! A pod that is ready when it is bound to such a node is marked too, once. No other change of a pod triggers it: a
//! kubelet that can write would restore the condition, without end.
//!
//! Upstream: `MarkPodsNotReady` in `pkg/controller/util/node`, and `processPod`.

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Node, Pod};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent, conditions};

use super::ready_condition;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::mentions;

/// A kubelet may come back for long enough to report its pods, and not its node.
const RECHECK: Duration = Duration::from_secs(60);

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(
        ControllerName::NodeLifecycle,
        PodReadinessController {
            nodes: context.lister()?,
            pods: context.lister()?,
            just_bound: Mutex::default(),
        },
    );
    Ok(())
}

/// Its keys are those of pods.
struct PodReadinessController {
    nodes: Lister<Node>,
    pods: Lister<Pod>,
    /// Those whose Ready condition is not their kubelet's, until they are reconciled.
    just_bound: Mutex<HashSet<ObjectKey>>,
}

fn is_unknown(node: &Cached<Node>) -> bool {
    mentions(node, "Unknown") && ready_condition(node).is_some_and(|ready| ready.status == "Unknown")
}

fn is_not_ready(node: &Cached<Node>) -> bool {
    ready_condition(node).is_some_and(|ready| ready.status != "True")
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

    fn on_pod_event(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        let had_node = event.old.as_ref().is_some_and(|old| !self.pods.node_name(old).is_empty());
        let Some(pod) = event.new.as_ref().filter(|_| !had_node) else { return Vec::new() };
        let Some(node) = self.node_of(pod) else { return Vec::new() };
        let is_just_bound = event.old.is_some() && mentions(pod, "\"Ready\"") && is_not_ready(&node);
        if is_just_bound {
            self.just_bound.lock().insert(pod.key());
        }
        if is_just_bound || is_unknown(&node) { vec![pod.key()] } else { Vec::new() }
    }

    /// The node of a pod that has not ended.
    fn node_of(&self, pod: &Cached<Pod>) -> Option<Cached<Node>> {
        self.nodes.get(&ObjectKey::new("", self.pods.node_name(pod))).filter(|_| !self.pods.is_terminal(pod))
    }
}

#[async_trait]
impl Controller for PodReadinessController {
    fn name(&self) -> &'static str {
        "node-lifecycle-pods-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.nodes.watch(|event| self.on_node_event(event)),
            self.pods.watch(|event| self.on_pod_event(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let is_just_bound = self.just_bound.lock().remove(key);
        let Some(pod) = self.pods.get(key) else { return Ok(None) };
        if !self.node_of(&pod).is_some_and(|node| is_unknown(&node) || is_just_bound && is_not_ready(&node)) {
            return Ok(None);
        }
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
