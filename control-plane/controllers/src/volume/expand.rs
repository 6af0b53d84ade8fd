//! Reports that a claim which requests more than it has waits for its driver's resizer. No volume type is expanded
//! by the control plane itself.
//!
//! Upstream: `pkg/controller/volume/expand`.

use async_trait::async_trait;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, storage};

use super::{claim_phase, claim_uid, volume_key};
use crate::manager::{ControllerContext, ControllerName};

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let (claims, volumes) = (context.lister()?, context.lister()?);
    context.spawn(ControllerName::PvExpander, ExpandController { claims, volumes });
    Ok(())
}

struct ExpandController {
    claims: Lister<PersistentVolumeClaim>,
    volumes: Lister<PersistentVolume>,
}

/// The bytes that a bound claim requests, if that is more than it has.
fn pending_size(claim: &PersistentVolumeClaim) -> Option<i64> {
    let capacity = storage::storage_bytes(claim.status.as_ref()?.capacity.as_ref());
    Some(storage::requested_bytes(claim)).filter(|size| claim_phase(claim) == "Bound" && *size > capacity)
}

#[async_trait]
impl Controller for ExpandController {
    fn name(&self) -> &'static str {
        "volume_expand"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        let size =
            |claim: &Option<Cached<PersistentVolumeClaim>>| pending_size(&claim.as_ref()?.decode().ok()?);
        vec![
            self.claims.watch(
                move |event| if size(&event.new) > size(&event.old) { event.keys() } else { Vec::new() },
            ),
            // Only so that it has synced.
            self.volumes.watch(|_| Vec::new()),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let claim = self.claims.get_decoded(key)?.filter(|claim| pending_size(claim).is_some());
        let Some((volume, claim)) = claim.as_ref().and_then(volume_key).zip(claim) else { return Ok(None) };
        if self.volumes.get_decoded(&volume)?.as_ref().and_then(claim_uid) != Some(claim.uid()) {
            return Err(Error::conflict(format!("PersistentVolume {volume} is not bound to PVC {key}")));
        }
        context.normal(&claim, "ExternalExpanding", "waiting for an external controller to expand this PVC");
        Ok(None)
    }
}
