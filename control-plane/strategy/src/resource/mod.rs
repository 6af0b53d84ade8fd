//! The API group `resource.k8s.io`: Dynamic Resource Allocation.
//!
//! Upstream: `pkg/apis/resource` and `pkg/registry/resource`.

mod capacity;
mod claim;
mod claim_status;
mod device;
mod device_class;
mod lists;
mod names;
mod slice;
#[cfg(test)]
mod tests;

use skiff_kube::api::resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[
    kind::<DeviceClass>(),
    kind::<ResourceClaim>(),
    kind::<ResourceClaimTemplate>(),
    kind::<ResourceSlice>(),
];
