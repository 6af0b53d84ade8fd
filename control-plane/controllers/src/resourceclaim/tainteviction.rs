//! Evicts the pods whose devices have a NoExecute taint that their claim does not tolerate.
//!
//! Not implemented: DeviceTaintRules, whose API is off by default. Upstream: `pkg/controller/devicetainteviction`.

use std::time::Duration;

use async_trait::async_trait;
use skiff_kube::api::resource::v1::{
    DeviceRequestAllocationResult, DeviceTaint, ResourceClaim, ResourceSlice,
};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::core::Pod;
use skiff_kube::resourceclaim::{allocation, consumers, results, tolerates};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, now_seconds, pod};

use super::consumer_pod;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::index::Index;
use crate::util::mentions;
use crate::util::pod::with_disruption_target;

const NO_EXECUTE: &str = "NoExecute";
/// A later eviction is looked at again after so many seconds.
const MAX_DELAY: u64 = 24 * 3600;
/// How often a pod that has reserved a tainted device is checked until it is bound.
const UNBOUND_RETRY: Duration = Duration::from_secs(2);

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let (pods, claims, slices) = (context.lister()?, context.lister()?, context.lister()?);
    context.spawn(
        ControllerName::DeviceTaintEviction,
        TaintEviction { pods, claims, slices, slices_by_pool: Index::default() },
    );
    Ok(())
}

struct TaintEviction {
    pods: Lister<Pod>,
    claims: Lister<ResourceClaim>,
    slices: Lister<ResourceSlice>,
    /// By driver and pool.
    slices_by_pool: Index<(String, String)>,
}

fn pool_of(slice: Option<&Cached<ResourceSlice>>) -> Option<(String, String)> {
    slice?.decode().ok().map(|slice| (slice.spec.driver, slice.spec.pool.name))
}

/// The Unix time until which a taint is tolerated; `None` for ever.
fn tolerated_until(result: &DeviceRequestAllocationResult, taint: &DeviceTaint) -> Option<i64> {
    let matching = result.tolerations.iter().flatten().filter(|toleration| tolerates(toleration, taint));
    // `None` is the least.
    let seconds = matching.map(|toleration| toleration.toleration_seconds).min().unwrap_or(Some(0))?;
    Some(taint.time_added.as_ref().map_or(0, |time| time.0.as_second()).saturating_add(seconds.max(0)))
}

#[async_trait]
impl Controller for TaintEviction {
    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        self.slices_by_pool.clear();
        vec![
            self.slices.watch(|event| {
                let (old, new) = (pool_of(event.old.as_ref()), pool_of(event.new.as_ref()));
                event
                    .keys()
                    .iter()
                    .for_each(|key| self.slices_by_pool.update(key, old.as_slice(), new.as_slice()));
                match event.new.as_ref().is_some_and(|slice| mentions(slice, NO_EXECUTE)) {
                    true => self.claims.all().iter().map(Cached::key).collect(),
                    false => Vec::new(),
                }
            }),
            self.claims.watch(|event| event.keys()),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(claim) = self.claims.get_decoded(key)? else { return Ok(None) };
        let Some(due) = self.eviction_time(&claim)? else { return Ok(None) };
        if let Ok(left @ 1..) = u64::try_from(due.saturating_sub(now_seconds())) {
            return Ok(Some(Duration::from_secs(left.min(MAX_DELAY))));
        }
        let mut result: ReconcileResult = Ok(None);
        for consumer in consumers(&claim) {
            let Some(key) = consumer_pod(&claim, consumer) else { continue };
            let evicted = self.evict(context, &key, &consumer.uid).await;
            result = result.and_then(|retry| Ok(evicted?.or(retry)));
        }
        result
    }
}

impl TaintEviction {
    async fn evict(&self, context: &ReconcileContext, key: &ObjectKey, uid: &str) -> ReconcileResult {
        let pod = match context.get_live(&self.pods, key).await {
            Err(error) if error.is_not_found() => return Ok(None),
            pod => pod?,
        };
        if pod.uid() != uid || pod.is_deleting() || pod::is_terminal(&pod) {
            return Ok(None);
        }
        if pod::spec(&pod).node_name.is_none() {
            return Ok(Some(UNBOUND_RETRY));
        }
        context.normal(&pod, "DeviceTaintManagerEviction", "Marking for deletion");
        let message = "Device Taint manager: deleting due to NoExecute taint";
        let status = with_disruption_target(&pod, "True", "DeletionByDeviceTaintManager", message);
        context.update_status(&self.pods, &pod, status).await?;
        context.delete(&self.pods, key, &delete_options(pod.uid())).await?;
        Ok(None)
    }

    fn eviction_time(&self, claim: &ResourceClaim) -> Result<Option<i64>, Error> {
        let mut times = Vec::new();
        for result in allocation(claim).map(results).unwrap_or_default() {
            let keys = self.slices_by_pool.get(&(result.driver.clone(), result.pool.clone()));
            let slices: Vec<_> = keys.iter().filter_map(|key| self.slices.get(key)).collect();
            if !slices.iter().any(|slice| mentions(slice, NO_EXECUTE)) {
                continue;
            }
            let slices = slices.iter().map(Cached::decode).collect::<Result<Vec<_>, _>>()?;
            let newest = slices.iter().map(|slice| slice.spec.pool.generation).max();
            let current = slices.iter().filter(|slice| Some(slice.spec.pool.generation) == newest);
            let devices = current.flat_map(|slice| slice.spec.devices.iter().flatten());
            let taints = devices
                .filter(|device| device.name == result.device)
                .flat_map(|device| device.taints.iter().flatten());
            times.extend(
                taints
                    .filter(|taint| taint.effect == NO_EXECUTE)
                    .filter_map(|taint| tolerated_until(result, taint)),
            );
        }
        Ok(times.into_iter().min())
    }
}
