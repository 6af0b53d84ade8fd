//! The controllers of dynamic resource allocation. The scheduler allocates.
//!
//! Upstream: `pkg/controller/resourceclaim` and `pkg/controller/devicetainteviction`.

mod claims;
mod pods;
mod tainteviction;

use skiff_kube::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use skiff_kube::{Error, Object, ObjectKey};

use crate::manager::ControllerContext;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    pods::start(context)?;
    claims::start(context)?;
    tainteviction::start(context)
}

/// `None` for a consumer of another kind.
fn consumer_pod(claim: &ResourceClaim, consumer: &ResourceClaimConsumerReference) -> Option<ObjectKey> {
    let is_pod = consumer.resource == "pods" && consumer.api_group.as_deref().is_none_or(str::is_empty);
    is_pod.then(|| ObjectKey::new(claim.namespace(), &consumer.name))
}
