//! The API group `networking.k8s.io`.
//!
//! Upstream: `pkg/apis/networking`, and `pkg/registry/networking`.

mod ingress;
mod ingress_class;
mod ip_address;
mod network_policy;
mod service_cidr;

use skiff_kube::api::networking::v1::{IPAddress, Ingress, IngressClass, NetworkPolicy, ServiceCIDR};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[
    kind::<Ingress>(),
    kind::<IngressClass>(),
    kind::<IPAddress>(),
    kind::<NetworkPolicy>(),
    kind::<ServiceCIDR>(),
];

/// Validates the reference at `path` to an object of any kind.
fn validate_typed_reference(
    group: Option<&str>,
    kind: &str,
    name: &str,
    path: &Path,
    errors: &mut ErrorList,
) {
    if let Some(group) = group {
        errors.invalid_each(path.child("apiGroup"), group, validation::dns1123_subdomain(group));
    }
    errors.required_valid(path.child("kind"), kind, validation::path_segment_name);
    errors.required_valid(path.child("name"), name, validation::path_segment_name);
}
