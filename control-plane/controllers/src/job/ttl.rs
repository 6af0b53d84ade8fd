//! Deletes a finished Job after its `ttlSecondsAfterFinished`.
//!
//! Upstream: `pkg/controller/ttlafterfinished`.

use async_trait::async_trait;
use serde::Deserialize;
use skiff_kube::api::batch::v1::Job;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::meta::{DeleteOptions, Preconditions};
use skiff_kube::{Lister, ObjectKey, WatchEvent, conditions, now_seconds};

use super::{COMPLETE, FAILED};
use crate::util::requeue::requeue_within;

pub(super) struct TtlAfterFinishedController {
    pub(super) jobs: Lister<Job>,
}

/// All that is decoded of a Job without a TTL.
#[derive(Deserialize)]
struct PartialJob {
    spec: PartialSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialSpec {
    ttl_seconds_after_finished: Option<i32>,
}

#[async_trait]
impl Controller for TtlAfterFinishedController {
    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.jobs.watch(WatchEvent::keys)]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.jobs.get(key).filter(|job| !job.is_deleting()) else { return Ok(None) };
        let Some(ttl) = cached.project::<PartialJob>()?.spec.ttl_seconds_after_finished else {
            return Ok(None);
        };
        let job = cached.decode()?;
        let Some(status) = &job.status else { return Ok(None) };
        let finished = [COMPLETE, FAILED].into_iter().filter_map(|type_| {
            let condition =
                conditions::find(&status.conditions, type_).filter(|found| found.status == "True")?;
            Some(condition.last_transition_time.as_ref()?.0.as_second())
        });
        // Another controller may have left the time out.
        let Some(finished) = finished.max() else { return Ok(None) };
        let remaining = finished + i64::from(ttl) - now_seconds();
        if remaining > 0 {
            return requeue_within(key, Ok(()), Some(remaining));
        }
        // Its TTL may have been raised meanwhile.
        let preconditions = Preconditions {
            uid: job.metadata.uid.clone(),
            resource_version: job.metadata.resource_version.clone(),
        };
        let options = DeleteOptions {
            preconditions: Some(preconditions),
            propagation_policy: Some("Foreground".to_owned()),
            ..DeleteOptions::default()
        };
        context.delete(&self.jobs, key, &options).await.map(|()| None)
    }
}
