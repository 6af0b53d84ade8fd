//! Whose a Service's ingress and finalizer are, by its `managedFields`. K3s overwrites those of other controllers.

use serde::Deserialize;
use skiff_kube::core::Service;
use skiff_kube::meta::ManagedFieldsEntry;
use skiff_kube::{Cached, Error};

use super::{FIELD_MANAGER, finalizer};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Nobody,
    ServiceLb,
    Other,
}

#[derive(Deserialize)]
struct Partial {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    managed_fields: Option<Vec<ManagedFieldsEntry>>,
}

impl Owner {
    /// That of `status.loadBalancer.ingress`.
    pub(super) fn of(service: &Cached<Service>) -> Result<Owner, Error> {
        Owner::of_field(service, "/f:status/f:loadBalancer/f:ingress")
    }

    pub(super) fn of_finalizer(service: &Cached<Service>) -> Result<Owner, Error> {
        let name = finalizer::NAME.replace('/', "~1");
        Owner::of_field(service, &format!("/f:metadata/f:finalizers/v:\"{name}\""))
    }

    fn of_field(service: &Cached<Service>, pointer: &str) -> Result<Owner, Error> {
        let has_field = |entry: &ManagedFieldsEntry| {
            entry.fields_v1.as_ref().is_some_and(|fields| fields.0.pointer(pointer).is_some())
        };
        let mut owner = Owner::Nobody;
        for entry in
            service.project::<Partial>()?.metadata.managed_fields.into_iter().flatten().filter(has_field)
        {
            if entry.manager.as_deref() != Some(FIELD_MANAGER) {
                return Ok(Owner::Other);
            }
            owner = Owner::ServiceLb;
        }
        Ok(owner)
    }
}
