//! The plugin's writes. Upstream: its `PreBind` and `PostFilter`.

use std::sync::Arc;
use std::time::Duration;

use skiff_kube::api::resource::v1::ResourceClaim;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{Pod, PodExtendedResourceClaimStatus};
use skiff_kube::resourceclaim::{self, FINALIZER, allocation, consumers, has_finalizer};
use skiff_kube::{Error, Lister, Object, ObjectKey};

use super::extended::is_extended_claim_of;
use super::{ClaimPlan, DeviceError, is_attached};
use crate::bind::PodWriter;
use crate::framework::PodInfo;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct ClaimWriter {
    pub(crate) pods: PodWriter,
    pub(crate) claims: Lister<ResourceClaim>,
}

fn modified(claim: &ResourceClaim) -> Error {
    Error::conflict(format!(
        "ResourceClaim {} was allocated, deallocated or deleted in the meantime",
        claim.key()
    ))
}

impl ClaimWriter {
    fn context(&self) -> ReconcileContext {
        ReconcileContext::new(self.pods.client.clone(), self.pods.recorder.clone())
    }

    /// Allocates and reserves a pod's claims, and returns their keys. It raises `revision` to that of each write.
    pub(crate) async fn write(
        &self,
        pod: &PodInfo,
        plans: Vec<ClaimPlan>,
        revision: &mut i64,
    ) -> Result<Vec<ObjectKey>, Error> {
        let (context, mut keys) = (self.context(), Vec::new());
        for plan in plans {
            let claim = self.bind_claim(&context, pod, &plan).await?;
            let written =
                claim.metadata.resource_version.as_ref().and_then(|version| version.parse::<i64>().ok());
            *revision = written.unwrap_or(0).max(*revision);
            keys.push(claim.key());
            if let Some(request_mappings) = plan.mappings {
                let status = PodExtendedResourceClaimStatus {
                    request_mappings,
                    resource_claim_name: claim.name().to_owned(),
                };
                self.set_extended_status(&context, pod, Some(status)).await?;
            }
        }
        context.wait_for_cache().await.map(|()| keys)
    }

    async fn bind_claim(
        &self,
        context: &ReconcileContext,
        pod: &PodInfo,
        plan: &ClaimPlan,
    ) -> Result<ResourceClaim, Error> {
        let claim = match plan.mappings {
            Some(_) => Arc::new(context.create(&self.claims, &*plan.claim).await?),
            None => plan.claim.clone(),
        };
        let protect = |claim: &mut ResourceClaim| {
            if plan.allocation.is_some() && !has_finalizer(claim) {
                claim.metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned());
            }
            Ok(())
        };
        let claim = context.modify(&self.claims, &*claim, protect).await?;
        let reserve = |claim: &mut ResourceClaim| {
            let is_unprotected = plan.allocation.is_some() && !has_finalizer(claim);
            if claim.is_deleting() || is_unprotected || allocation(claim) != allocation(&plan.claim) {
                return Err(modified(claim));
            }
            if let Some(planned) = plan.allocation.clone() {
                claim.status.get_or_insert_default().allocation.insert(planned).allocation_timestamp =
                    Some(skiff_kube::now());
            }
            resourceclaim::reserve(claim, &pod.key.name, &pod.uid);
            Ok(())
        };
        context.modify_subresource(&self.claims, &claim, "status", &reserve).await
    }

    async fn set_extended_status(
        &self,
        context: &ReconcileContext,
        pod: &PodInfo,
        status: Option<PodExtendedResourceClaimStatus>,
    ) -> Result<(), Error> {
        let live = context.get_live(&self.pods.pods, &pod.key).await?;
        let set = |live: &mut Pod| {
            if live.uid() != pod.uid || skiff_kube::pod::spec(live).node_name.is_some() {
                return Err(Error::conflict(format!(
                    "pod {} was replaced or bound in the meantime",
                    pod.key
                )));
            }
            live.status.get_or_insert_default().extended_resource_claim_status = status.clone();
            Ok(())
        };
        Box::pin(context.modify_subresource(&self.pods.pods, &live, "status", &set)).await.map(drop)
    }

    /// Waits for the binding conditions of a pod's devices. A deleted pod loses its reservations, which ends the wait.
    pub(crate) async fn wait_until_attached(
        &self,
        pod: &PodInfo,
        claims: Vec<ObjectKey>,
    ) -> Result<(), DeviceError> {
        for key in claims {
            loop {
                let claim = self
                    .claims
                    .get_decoded(&key)?
                    .filter(|claim| resourceclaim::is_reserved_for(claim, &pod.uid));
                if is_attached(&claim.ok_or_else(|| DeviceError::BindingFailed(key.name.clone()))?)? {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Undoes what an earlier attempt has written, so that the pod can go to another node.
    pub(crate) async fn deallocate(&self, pod: &PodInfo, known: &ResourceClaim) -> Result<(), Error> {
        let (context, is_extended) = (self.context(), is_extended_claim_of(known, pod));
        // It fails if a binding has only seemed to fail.
        let live = context.get_live(&self.pods.pods, &pod.key).await?;
        let kept = resourceclaim::extended(&live).filter(|_| !is_extended).cloned();
        self.set_extended_status(&context, pod, kept).await?;
        let clear = |claim: &mut ResourceClaim| {
            if allocation(claim) != allocation(known)
                || consumers(claim).iter().any(|other| other.uid != pod.uid)
            {
                return Err(modified(claim));
            }
            claim.status = Some(Default::default());
            Ok(())
        };
        context.modify_subresource(&self.claims, known, "status", &clear).await?;
        if is_extended {
            context.delete(&self.claims, &known.key(), &delete_options(known.uid())).await?;
        }
        Ok(())
    }
}
