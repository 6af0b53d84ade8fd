//! The status of pending pods: `PodScheduled`, and `nominatedNodeName` in both directions. A pod has one write at a
//! time, so that an older report never replaces a newer one.
//!
//! Upstream: `updatePod` in `schedule_one.go`, and `UpdateNominatedPod`.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use futures::FutureExt;
use skiff_kube::Error;
use skiff_kube::recovery::{recover, recover_sync};

use super::{Outcome, Scheduler};
use crate::bind::Report;
use crate::framework::PodInfo;
use crate::nominator::Nomination;

impl Scheduler {
    /// Reports a failed attempt in an event and in the pod's status.
    pub(super) fn report_failure(&mut self, pod: Arc<PodInfo>, reason: &'static str, message: String) {
        let Some(cached) = self.writer.pending(&pod) else { return };
        let recorder = self.writer.recorder.for_component(pod.scheduler_name());
        recorder.warning(&pod.reference(&cached), "FailedScheduling", &message);
        let nominated_node = self.nominator.get(&pod.uid).map(|nomination| nomination.node.clone());
        self.report(Report { pod, failure: Some((reason, message)), nominated_node });
    }

    pub(super) fn report_nomination(&mut self, pod: Arc<PodInfo>, nominated_node: Option<String>) {
        self.report(Report { pod, failure: None, nominated_node });
    }

    fn report(&mut self, mut report: Report) {
        match self.reports.entry(report.pod.uid.clone()) {
            Entry::Occupied(mut next) => {
                report.failure = report.failure.or_else(|| next.get_mut().take()?.failure);
                next.insert(Some(report));
            }
            Entry::Vacant(next) => {
                next.insert(None);
                let writer = self.writer.clone();
                let write = async move {
                    let result = recover(writer.report(&report)).await;
                    if let Err(error) = &result {
                        tracing::debug!(pod = %report.pod.key, %error, "failed to update pod status");
                    }
                    Outcome::Reported(report.pod, result.is_ok())
                };
                self.writes.push(write.boxed());
            }
        }
    }

    pub(super) fn on_reported(&mut self, pod: &PodInfo, is_written: bool) {
        if let Some(next) = self.reports.remove(&pod.uid).flatten() {
            self.report(next);
        } else if is_written
            && self.queue.contains(&pod.uid)
            && let Err(error) = recover_sync(|| self.adopt_nomination(pod))
        {
            tracing::error!(pod = %pod.key, %error, "failed to read a pod's nomination");
        }
    }

    /// Takes over the nomination that an earlier leader or an autoscaler has set or cleared.
    pub(super) fn adopt_nomination(&mut self, pod: &PodInfo) -> Result<(), Error> {
        // While a report is on its way, the status is older than what the nominator has.
        let current = self.writer.pending(pod).filter(|_| !self.reports.contains_key(&pod.uid));
        let Some(current) = current else { return Ok(()) };
        let pod = Arc::new(self.pod_info(&current)?);
        if self.nominator.get(&pod.uid).map(|nomination| &nomination.node) != pod.nominated_node.as_ref() {
            self.end_nomination(&pod.uid, None);
            if let Some(node) = pod.nominated_node.clone() {
                self.nominator.add(Nomination { pod, node, victims: Vec::new() });
            }
        }
        Ok(())
    }
}
