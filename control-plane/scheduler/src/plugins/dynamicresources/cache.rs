//! The claims, slices and classes, and the allocations that are assumed until their writes are visible.
//!
//! Upstream: `dra_manager.go`.

use std::cmp::Reverse;
use std::sync::Arc;

use futures::stream::SelectAll;
use skiff_kube::api::resource::v1::{AllocationResult, DeviceClass, ResourceClaim, ResourceSlice};
use skiff_kube::{Error, Loopback, Object, resourceclaim};

use super::ClaimPlan;
use crate::storage::{EventStream, Info, Store, watch};

/// Followed by a class's name, it is an extended resource of that class.
const CLASS_PREFIX: &str = "deviceclass.resource.kubernetes.io/";

impl<K: PartialEq> Info<K> for Arc<K> {
    fn new(object: K) -> Self {
        Arc::from(object)
    }
}

type Objects<K> = Store<K, Arc<K>>;

#[derive(Debug, PartialEq)]
enum Stage {
    /// The pod waits for its volumes.
    Reserved,
    Writing,
    /// With the newest resourceVersion of the writes.
    Written(i64),
}

#[derive(Debug)]
struct Assumed {
    pod_uid: String,
    plans: Vec<ClaimPlan>,
    stage: Stage,
}

#[derive(Debug, Default)]
pub(crate) struct DeviceCache {
    pub(crate) claims: Objects<ResourceClaim>,
    pub(crate) slices: Objects<ResourceSlice>,
    pub(crate) classes: Objects<DeviceClass>,
    assumed: Vec<Assumed>,
}

impl DeviceCache {
    /// Lists all kinds; returns their later events.
    pub(crate) async fn list_and_watch(
        &mut self,
        client: &Arc<dyn Loopback>,
    ) -> Result<SelectAll<EventStream<Self>>, Error> {
        Ok(SelectAll::from_iter([
            watch(self, client, |cache| &mut cache.claims).await?,
            watch(self, client, |cache| &mut cache.slices).await?,
            watch(self, client, |cache| &mut cache.classes).await?,
        ]))
    }

    /// The name of the class that provides an extended resource: of several, the newest.
    pub(crate) fn class_of(&self, resource: &str) -> Option<&str> {
        let classes = self.classes.values().filter(|class| {
            class.spec.extended_resource_name.as_deref() == Some(resource)
                || resource.strip_prefix(CLASS_PREFIX) == Some(class.name())
        });
        classes
            .min_by_key(|class| Reverse(class.metadata.creation_timestamp.clone()))
            .map(|class| class.name())
    }

    fn assumed_plans(&self) -> impl Iterator<Item = &ClaimPlan> {
        self.assumed.iter().flat_map(|assumed| &assumed.plans).filter(|plan| plan.allocation.is_some())
    }

    pub(super) fn is_being_allocated(&self, claim: &ResourceClaim) -> bool {
        self.assumed_plans().any(|plan| plan.claim.uid() == claim.uid())
    }

    /// One that has just been written may come twice.
    pub(super) fn allocations(&self) -> impl Iterator<Item = &AllocationResult> {
        let written = self.claims.values().filter_map(|claim| resourceclaim::allocation(claim));
        written.chain(self.assumed_plans().filter_map(|plan| plan.allocation.as_ref()))
    }

    /// Upstream: `Reserve`.
    pub(crate) fn reserve(&mut self, pod_uid: &str, plans: Vec<ClaimPlan>) {
        if !plans.is_empty() {
            self.assumed.push(Assumed { pod_uid: pod_uid.to_owned(), plans, stage: Stage::Reserved });
        }
    }

    /// What is being written stays assumed.
    pub(crate) fn unreserve(&mut self, pod_uid: &str) {
        self.assumed.retain(|assumed| assumed.pod_uid != pod_uid || assumed.stage != Stage::Reserved);
    }

    fn advance(&mut self, pod_uid: &str, from: Stage, to: Stage) -> Option<&Assumed> {
        let assumed =
            self.assumed.iter_mut().find(|assumed| assumed.pod_uid == pod_uid && assumed.stage == from)?;
        assumed.stage = to;
        Some(assumed)
    }

    /// What PreBind has to write for a pod.
    pub(crate) fn start_writing(&mut self, pod_uid: &str) -> Option<Vec<ClaimPlan>> {
        self.advance(pod_uid, Stage::Reserved, Stage::Writing).map(|assumed| assumed.plans.clone())
    }

    pub(crate) fn finish_writing(&mut self, pod_uid: &str, revision: i64) {
        self.advance(pod_uid, Stage::Writing, Stage::Written(revision));
    }

    /// Stops assuming what the claims show by now.
    pub(crate) fn prune(&mut self) {
        let seen = self.claims.revision();
        self.assumed.retain(|assumed| !matches!(assumed.stage, Stage::Written(revision) if revision <= seen));
    }
}
