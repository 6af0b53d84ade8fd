//! Deletes the pods that do not, or no longer, tolerate the NoExecute taints of their node.
//!
//! A toleration counts from when this controller saw the pod under a taint, not from `timeAdded`: while no server ran,
//! the node could not have reported that it is ready again. A scheduled eviction keeps its time, unless a taint is
//! not tolerated at all, or none is left that is tolerated for a limited time.
//!
//! Upstream: `pkg/controller/tainteviction`.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::core::{Node, NodeSpec, Pod, Taint, Toleration};
use skiff_kube::scheduling::taints::{NO_EXECUTE, tolerates};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent};
use tokio::time::Instant;

use crate::manager::{ControllerContext, ControllerName};
use crate::util::mentions;
use crate::util::pod::with_disruption_target;

/// A century; `tolerationSeconds` may exceed what a clock can hold.
const MAX_TOLERATION_SECONDS: i64 = 100 * 365 * 24 * 3600;
const EVENT_REASON: &str = "TaintManagerEviction";

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let controller = TaintEvictionController {
        nodes: context.lister()?,
        pods: context.lister()?,
        tainted: Mutex::default(),
        scheduled: Mutex::default(),
    };
    context.spawn(ControllerName::TaintEviction, controller);
    Ok(())
}

/// Its keys are those of pods.
struct TaintEvictionController {
    nodes: Lister<Node>,
    pods: Lister<Pod>,
    /// The names of the nodes with a NoExecute taint.
    tainted: Mutex<HashSet<String>>,
    scheduled: Mutex<HashMap<ObjectKey, Eviction>>,
}

struct Eviction {
    uid: String,
    due: Instant,
}

fn no_execute_taints(node: Option<&Cached<Node>>) -> Vec<Taint> {
    #[derive(Deserialize)]
    struct Fields {
        spec: Option<NodeSpec>,
    }
    let node = node.filter(|node| mentions(node, NO_EXECUTE));
    let taints = node.and_then(|node| node.project::<Fields>().ok()?.spec?.taints);
    taints.into_iter().flatten().filter(|taint| taint.effect == NO_EXECUTE).collect()
}

/// How long all taints are tolerated; `None` for ever. For each, the first toleration that matches counts.
fn toleration_time(tolerations: &[Toleration], taints: &[Taint]) -> Option<Duration> {
    let seconds = taints.iter().filter_map(|taint| {
        let matching = tolerations.iter().find(|toleration| tolerates(toleration, taint));
        matching.map_or(Some(0), |toleration| toleration.toleration_seconds)
    });
    Some(Duration::from_secs(seconds.min()?.clamp(0, MAX_TOLERATION_SECONDS).unsigned_abs()))
}

impl TaintEvictionController {
    fn on_node_event(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let taints = no_execute_taints(event.new.as_ref());
        let changed = event.objects().next().filter(|_| taints != no_execute_taints(event.old.as_ref()));
        let Some(node) = changed else { return Vec::new() };
        match taints.is_empty() {
            true => self.tainted.lock().remove(node.name()),
            false => self.tainted.lock().insert(node.name().to_owned()),
        };
        self.pods.on_node(node.name()).iter().map(Cached::key).collect()
    }

    fn on_pod_event(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        let (tainted, scheduled) = (self.tainted.lock(), self.scheduled.lock());
        let is_concerned = |pod: &Cached<Pod>| {
            tainted.contains(self.pods.node_name(pod))
                || !scheduled.is_empty() && scheduled.contains_key(&pod.key())
        };
        if event.objects().any(is_concerned) { event.keys() } else { Vec::new() }
    }

    /// Schedules or cancels a pod's eviction; returns the time until it is due.
    fn schedule(&self, context: &ReconcileContext, pod: &Pod) -> Option<Duration> {
        let (key, spec, now) = (pod.key(), skiff_kube::pod::spec(pod), Instant::now());
        let node = self.nodes.get(&ObjectKey::new("", spec.node_name.as_deref().unwrap_or_default()));
        let (tolerations, taints) =
            (spec.tolerations.as_deref().unwrap_or_default(), no_execute_taints(node.as_ref()));
        let tolerated = toleration_time(tolerations, &taints);
        let before = self.scheduled.lock().remove(&key).filter(|eviction| eviction.uid == pod.uid());
        if tolerated.is_none() && before.is_some() {
            context.normal(pod, EVENT_REASON, format!("Cancelling deletion of Pod {key}"));
        }
        let tolerates_all =
            taints.iter().all(|taint| tolerations.iter().any(|toleration| tolerates(toleration, taint)));
        let from_now = now + tolerated?;
        let due = before.filter(|_| tolerates_all).map_or(from_now, |eviction| eviction.due);
        self.scheduled.lock().insert(key, Eviction { uid: pod.uid().to_owned(), due });
        Some(due.saturating_duration_since(now))
    }
}

#[async_trait]
impl Controller for TaintEvictionController {
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        // A relist reports no deletions.
        self.tainted.lock().clear();
        self.scheduled.lock().retain(|key, _| self.pods.get(key).is_some());
        vec![
            self.nodes.watch(|event| self.on_node_event(event)),
            self.pods.watch(|event| self.on_pod_event(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get(key).filter(|pod| !pod.is_deleting()) else {
            self.scheduled.lock().remove(key);
            return Ok(None);
        };
        let pod = pod.decode()?;
        let delay = self.schedule(context, &pod);
        if delay != Some(Duration::ZERO) {
            return Ok(delay);
        }
        context.normal(&pod, EVENT_REASON, format!("Marking for deletion Pod {key}"));
        let message = "Taint manager: deleting due to NoExecute taint";
        let status = with_disruption_target(&pod, "True", "DeletionByTaintManager", message);
        context.update_status(&self.pods, &pod, status).await?;
        context.delete(&self.pods, key, &delete_options(pod.uid())).await.map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use skiff_kube::scheduling::taints::taint;

    use super::*;

    #[test]
    fn the_first_matching_toleration_counts() {
        let seconds = |tolerations: Value| {
            let tolerations: Vec<Toleration> = serde_json::from_value(tolerations).unwrap();
            toleration_time(&tolerations, &[taint("a", NO_EXECUTE)]).map(|time| time.as_secs())
        };
        let forever = json!({ "operator": "Exists" });
        let limited =
            |seconds: i64| json!({ "key": "a", "operator": "Exists", "tolerationSeconds": seconds });
        assert_eq!(seconds(json!([])), Some(0));
        assert_eq!(seconds(json!([forever, limited(300)])), None);
        assert_eq!(seconds(json!([limited(300), forever])), Some(300));
        assert_eq!(seconds(json!([limited(-5)])), Some(0));
    }
}
