//! Removes the tracking finalizer from pods that no Job will count: those that their Job has released or orphaned,
//! and those of a Job that is gone. They could never be deleted otherwise.
//!
//! Upstream: `syncOrphanPod` of `pkg/controller/job`.

use async_trait::async_trait;
use skiff_kube::api::batch::v1::Job;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::Pod;
use skiff_kube::ownership::controller_of;
use skiff_kube::{Cached, Error, Lister, ObjectKey, WatchEvent};

use super::pod::JobPod;
use super::tracking::{TRACKING_FINALIZER, remove_finalizer};
use crate::util::mentions;

/// Its keys are those of pods.
pub(super) struct OrphanPodController {
    pub(super) jobs: Lister<Job>,
    pub(super) pods: Lister<Pod>,
}

impl OrphanPodController {
    fn is_tracked_orphan(&self, pod: &Cached<Pod>) -> bool {
        let is_orphan = pod.controller().is_none_or(|owner| {
            let job = || self.jobs.get(&ObjectKey::new(pod.namespace(), owner.name));
            owner.kind == "Job" && job().is_none_or(|job| job.uid().is_ok_and(|uid| uid != owner.uid))
        });
        is_orphan && mentions(pod, TRACKING_FINALIZER) && JobPod::new(pod).is_ok_and(|pod| pod.is_tracked())
    }

    fn keys_for_job(&self, event: &WatchEvent<Job>) -> Vec<ObjectKey> {
        let deleted = event.old.as_ref().filter(|_| event.new.is_none());
        let Some(uid) = deleted.and_then(|job| job.uid().ok()) else { return Vec::new() };
        self.pods.controlled_by(&uid).iter().map(Cached::key).collect()
    }

    fn keys_for_pod(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        event.new.iter().filter(|pod| self.is_tracked_orphan(pod)).map(Cached::key).collect()
    }
}

#[async_trait]
impl Controller for OrphanPodController {
    fn name(&self) -> &'static str {
        "job-orphan-pod-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.jobs.watch(|event| self.keys_for_job(event)),
            self.pods.watch(|event| self.keys_for_pod(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(orphan) = self.pods.get(key).filter(|pod| self.is_tracked_orphan(pod)) else {
            return Ok(None);
        };
        let orphan = orphan.decode()?;
        // A custom resource may be called Job too.
        if controller_of(&orphan.metadata).is_some_and(|owner| owner.api_version != "batch/v1") {
            return Ok(None);
        }
        let removed = context.modify(&self.pods, &orphan, |pod| {
            if controller_of(&pod.metadata) != controller_of(&orphan.metadata) {
                return Err(Error::conflict(format!("the controller of pod {key} has changed")));
            }
            remove_finalizer(pod);
            Ok(())
        });
        match removed.await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(None),
        }
    }
}
