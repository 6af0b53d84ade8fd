//! The PreBind and PostFilter of pods with ResourceClaims. Upstream: `bindingCycle`, and the plugin's `EventsToRegister`.

use std::sync::Arc;

use futures::FutureExt;
use skiff_kube::api::resource::v1::ResourceClaim;
use skiff_kube::recovery::recover;
use skiff_kube::{Error, ObjectKey};

use super::{Outcome, Scheduler};
use crate::framework::PodInfo;
use crate::plugins::dynamicresources::{ClaimPlan, DeviceCache, DeviceError};
use crate::queue::QueuedPod;
use crate::storage::Events;

pub(super) struct ClaimsWritten {
    queued: QueuedPod,
    node: String,
    revision: i64,
    result: Result<Vec<ObjectKey>, Error>,
}

impl Scheduler {
    pub(super) fn on_device_events(&mut self, events: Events<DeviceCache>) {
        if events(&mut self.cache.devices) {
            self.queue.requeue(PodInfo::may_need_devices);
        }
        self.cache.devices.prune();
    }

    pub(super) fn write_claims(&mut self, queued: QueuedPod, node: String, plans: Vec<ClaimPlan>) {
        let writer = self.claim_writer.clone();
        let write = async move {
            let mut revision = 0;
            let result = recover(writer.write(&queued.pod, plans, &mut revision)).await;
            Outcome::ClaimsWritten(ClaimsWritten { queued, node, revision, result })
        };
        self.writes.push(write.boxed());
    }

    pub(super) fn on_claims_written(
        &mut self,
        ClaimsWritten { queued, node, revision, result }: ClaimsWritten,
    ) {
        self.cache.devices.finish_writing(&queued.pod.uid, revision);
        self.cache.devices.prune();
        self.queue.requeue(PodInfo::may_need_devices);
        let writer = self.claim_writer.clone();
        let wait = async move {
            let result = match result {
                Ok(claims) => writer.wait_until_attached(&queued.pod, claims).await,
                Err(error) => Err(error.into()),
            };
            Outcome::DevicesAttached(queued, node, result)
        };
        self.waits.push(wait.boxed());
    }

    pub(super) fn on_devices_attached(
        &mut self,
        queued: QueuedPod,
        node: String,
        result: Result<(), DeviceError>,
    ) {
        match result {
            Ok(()) => self.bind(queued, node),
            Err(error) => self.fail(queued, format!("running PreBind plugin \"DynamicResources\": {error}")),
        }
    }

    pub(super) fn deallocate(&mut self, pod: Arc<PodInfo>, claim: Arc<ResourceClaim>) {
        let writer = self.claim_writer.clone();
        let deallocate = async move {
            if let Err(error) = recover(writer.deallocate(&pod, &claim)).await {
                tracing::debug!(pod = %pod.key, %error, "failed to deallocate a ResourceClaim");
            }
            Outcome::Done
        };
        self.writes.push(deallocate.boxed());
    }
}
