//! Ends the reservations of pods that have stopped, deallocates a claim after its last one, and deletes generated claims.
//!
//! Upstream: `syncClaim` in `pkg/controller/resourceclaim`.

use async_trait::async_trait;
use skiff_kube::api::resource::v1::ResourceClaim;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::core::Pod;
use skiff_kube::resourceclaim::{FINALIZER, allocation, consumers, has_finalizer};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, ownership};

use super::consumer_pod;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::index::Index;

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let (pods, claims) = (context.lister()?, context.lister()?);
    context.spawn(
        ControllerName::ResourceClaim,
        ClaimController { pods, claims, claims_by_pod: Index::default() },
    );
    Ok(())
}

struct ClaimController {
    pods: Lister<Pod>,
    claims: Lister<ResourceClaim>,
    claims_by_pod: Index<ObjectKey>,
}

/// The pod for which it was generated, with the UID.
fn owner(claim: &ResourceClaim) -> Option<(ObjectKey, &str)> {
    let owner = ownership::controller_of(claim.meta())
        .filter(|owner| owner.kind == "Pod" && owner.api_version == "v1")?;
    Some((ObjectKey::new(claim.namespace(), &owner.name), owner.uid.as_str()))
}

fn pods_of(claim: Option<&Cached<ResourceClaim>>) -> Vec<ObjectKey> {
    let Some(claim) = claim.and_then(|claim| claim.decode().ok()) else { return Vec::new() };
    let users = consumers(&claim).iter().filter_map(|consumer| consumer_pod(&claim, consumer));
    users.chain(owner(&claim).map(|(key, _)| key)).collect()
}

#[async_trait]
impl Controller for ClaimController {
    fn name(&self) -> &'static str {
        "resource_claim_release"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        self.claims_by_pod.clear();
        vec![
            self.claims.watch(|event| {
                let (old, new, keys) =
                    (pods_of(event.old.as_ref()), pods_of(event.new.as_ref()), event.keys());
                keys.iter().for_each(|key| self.claims_by_pod.update(key, &old, &new));
                keys
            }),
            self.pods
                .watch(|event| event.keys().iter().flat_map(|key| self.claims_by_pod.get(key)).collect()),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(mut claim) = self.claims.get_decoded(key)? else { return Ok(None) };
        let (mut stopped, mut result) = (Vec::new(), Ok(None));
        for consumer in consumers(&claim) {
            let Some(pod) = consumer_pod(&claim, consumer) else { continue };
            match self.has_stopped(context, &pod, &consumer.uid).await {
                Ok(has_stopped) => stopped.extend(has_stopped.then(|| consumer.uid.clone())),
                Err(error) => result = Err(error),
            }
        }
        // Otherwise a finalizer without an allocation is that of a scheduler which is about to allocate.
        if !stopped.is_empty() || claim.is_deleting() {
            claim = self.release(context, &claim, &stopped).await?;
        }
        // The garbage collector deletes those whose pod is gone.
        let is_obsolete = owner(&claim).is_some_and(|(pod, uid)| self.is_done(&pod, uid) == Some(true));
        if is_obsolete && consumers(&claim).is_empty() && !claim.is_deleting() {
            context.delete(&self.claims, key, &delete_options(claim.uid())).await?;
        }
        result
    }
}

impl ClaimController {
    /// Whether no container of a pod runs or ever will; `None` if the cache does not have it.
    fn is_done(&self, key: &ObjectKey, uid: &str) -> Option<bool> {
        let pod = self.pods.get(key).filter(|pod| pod.uid().is_ok_and(|found| found == uid))?;
        Some(self.pods.is_terminal(&pod) || (pod.is_deleting() && self.pods.node_name(&pod).is_empty()))
    }

    async fn has_stopped(
        &self,
        context: &ReconcileContext,
        key: &ObjectKey,
        uid: &str,
    ) -> Result<bool, Error> {
        if let Some(is_done) = self.is_done(key, uid) {
            return Ok(is_done);
        }
        // The cache of pods may be behind that of claims.
        match context.get_live(&self.pods, key).await {
            Err(error) if error.is_not_found() => Ok(true),
            live => Ok(live?.uid() != uid),
        }
    }

    async fn release(
        &self,
        context: &ReconcileContext,
        claim: &ResourceClaim,
        stopped: &[String],
    ) -> Result<ResourceClaim, Error> {
        let unreserve = |claim: &mut ResourceClaim| {
            let is_allocated_by_scheduler = has_finalizer(claim);
            if let Some(status) = &mut claim.status {
                status
                    .reserved_for
                    .iter_mut()
                    .for_each(|all| all.retain(|consumer| !stopped.contains(&consumer.uid)));
                if is_allocated_by_scheduler && status.reserved_for.as_ref().is_none_or(Vec::is_empty) {
                    *status = Default::default();
                }
            }
            Ok(())
        };
        let claim = context.modify_subresource(&self.claims, claim, "status", &unreserve).await?;
        let unprotect = |claim: &mut ResourceClaim| {
            if allocation(claim).is_none() {
                claim
                    .metadata
                    .finalizers
                    .iter_mut()
                    .for_each(|all| all.retain(|finalizer| finalizer != FINALIZER));
            }
            Ok(())
        };
        context.modify(&self.claims, &claim, unprotect).await
    }
}
