//! A scheduling cycle with extenders. As upstream, no other pod is scheduled during their calls. Events are handled, so
//! the plugins then run again, on the nodes that the extenders have accepted.

use std::sync::Arc;

use futures::FutureExt;
use skiff_kube::Cached;
use skiff_kube::core::Node;

use super::{Outcome, Scheduler};
use crate::extender::{self, ExtenderError, Verdicts};
use crate::queue::QueuedPod;

impl Scheduler {
    pub(super) fn call_extenders(&mut self, queued: QueuedPod, nodes: Vec<Cached<Node>>) {
        let Some(pod) = self.pods.get(&queued.pod.key) else { return };
        let config = self.config.clone();
        let call = async move {
            let result = extender::consult(&config.extenders, &queued.pod, &pod, nodes).await;
            Outcome::Extended(queued, result)
        };
        self.awaits_extenders = true;
        self.waits.push(call.boxed());
    }

    pub(super) fn on_extended(&mut self, mut queued: QueuedPod, result: Result<Verdicts, ExtenderError>) {
        self.awaits_extenders = false;
        let current = self.pods.get(&queued.pod.key).and_then(|pod| self.pod_info(&pod).ok());
        let current = current
            .filter(|pod| pod.uid == queued.pod.uid && pod.node_name.is_empty() && !pod.is_terminating);
        let Some(pod) = current else { return };
        // An extender that annotates the pod has queued it again.
        self.queue.remove(&pod.uid);
        queued.pod = Arc::new(pod);
        match result {
            Ok(verdicts) => self.schedule_one(queued, Some(&verdicts)),
            Err(error) => self.fail(queued, error.to_string()),
        }
    }
}
