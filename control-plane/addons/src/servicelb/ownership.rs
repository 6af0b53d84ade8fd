//! Whose `status.loadBalancer.ingress` is, by its `managedFields`. K3s overwrites that of other controllers.

use serde::Deserialize;
use skiff_kube::core::Service;
use skiff_kube::meta::ManagedFieldsEntry;
use skiff_kube::{Cached, Error};

use super::FIELD_MANAGER;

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
    pub(super) fn of(service: &Cached<Service>) -> Result<Owner, Error> {
        let has_ingress = |entry: &ManagedFieldsEntry| {
            entry
                .fields_v1
                .as_ref()
                .is_some_and(|fields| fields.0.pointer("/f:status/f:loadBalancer/f:ingress").is_some())
        };
        let mut owner = Owner::Nobody;
        for entry in
            service.project::<Partial>()?.metadata.managed_fields.into_iter().flatten().filter(has_ingress)
        {
            if entry.manager.as_deref() != Some(FIELD_MANAGER) {
                return Ok(Owner::Other);
            }
            owner = Owner::ServiceLb;
        }
        Ok(owner)
    }
}
