//! The checks of ResourceClaims and their templates that need I/O: admin access to devices takes a label on the
//! namespace, and each part of a claim's status takes a permission of its own.
//!
//! Upstream: `pkg/registry/resource/utils.go`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_apimachinery::field::{ErrorList, ErrorType, Path};
use skiff_kube::api::resource::v1::{
    AllocatedDeviceStatus, AllocationResult, ResourceClaim, ResourceClaimSpec, ResourceClaimStatus,
    ResourceClaimTemplate,
};

use super::attributes::Getter;
use super::{AdmissionPlugin, Attributes, verb};
use crate::auth::{Authorizer, AuthorizerAttributes, service_account_node};
use crate::error::{Cause, Error, Result};
use crate::lister::Listers;
use crate::request::Target;
use crate::resource::SubresourceKind;

const ADMIN_ACCESS_LABEL: &str = "resource.kubernetes.io/admin-access";

/// Authorizes admin access to devices, and changes to the status of a ResourceClaim.
pub(super) struct ResourceClaims {
    pub(super) namespaces: Getter,
    pub(super) authorizer: Arc<Authorizer>,
}

#[async_trait]
impl AdmissionPlugin for ResourceClaims {
    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Attributes { target, object: Some(new), old, .. } = attributes else { return Ok(()) };
        let mut errors = ErrorList::default();
        // The specs are immutable, so only a new object can ask for admin access in one.
        match (target.resource.builtin(), old) {
            ("ResourceClaim", None) => {
                let path = admin_request(&decode::<ResourceClaim>(new)?.spec);
                self.check_admin_access(listers, target, path, &mut errors).await;
            }
            ("ResourceClaimTemplate", None) => {
                let path = admin_request(&decode::<ResourceClaimTemplate>(new)?.spec.spec);
                self.check_admin_access(listers, target, path, &mut errors).await;
            }
            ("ResourceClaim", Some(old)) if attributes.part() == Some(SubresourceKind::Status) => {
                let new = decode::<ResourceClaim>(new)?.status.unwrap_or_default();
                let old = decode::<ResourceClaim>(old)?.status.unwrap_or_default();
                if admin_result(&old).is_none() {
                    self.check_admin_access(listers, target, admin_result(&new), &mut errors).await;
                }
                self.check_binding(attributes, &new, &old, &mut errors).await;
                self.check_drivers(attributes, &new, &old, &mut errors).await;
            }
            _ => {}
        }
        let causes: Vec<Cause> = errors.into_iter().map(Cause::from).collect();
        if causes.is_empty() { Ok(()) } else { Err(Error::invalid(&target.resource, &target.name, &causes)) }
    }
}

impl ResourceClaims {
    /// `path` is the field that asks for admin access, if one does.
    async fn check_admin_access(
        &self,
        listers: &dyn Listers,
        target: &Target,
        path: Option<Path>,
        errors: &mut ErrorList,
    ) {
        let Some(path) = path else { return };
        // Not from the cache: removing the label takes effect at once.
        match listers.get(&Target::new(&self.namespaces.0, "", &target.namespace), false).await {
            Ok(namespace) if namespace.label(ADMIN_ACCESS_LABEL) == Some("true") => {}
            Ok(_) => {
                let label = format!("`{ADMIN_ACCESS_LABEL}: true` label on the containing namespace");
                errors.forbidden(path, format!("admin access to devices requires the {label}"));
            }
            Err(error) => {
                let why = format!("could not retrieve namespace to verify admin access: {error}");
                errors.add(ErrorType::Internal, path, why);
            }
        }
    }

    /// Allocating and reserving take the request's verb on `resourceclaims/binding`, cluster-wide.
    async fn check_binding(
        &self,
        attributes: Attributes<'_>,
        new: &ResourceClaimStatus,
        old: &ResourceClaimStatus,
        errors: &mut ErrorList,
    ) {
        if new.allocation == old.allocation
            && new.reserved_for.iter().flatten().eq(old.reserved_for.iter().flatten())
        {
            return;
        }
        let verb = verb::of_update();
        let authz = AuthorizerAttributes {
            subresource: "binding",
            namespace: "",
            name: "",
            ..attributes.authorizer_attributes(verb)
        };
        if let Err(error) = self.authorizer.check(&authz).await {
            let needed = format!("resource=\"resourceclaims/binding\", verb=\"{verb}\" permission");
            let why = format!("changing status.allocation or status.reservedFor requires {needed}: {error}");
            errors.forbidden("status.allocation", why);
        }
    }

    /// Reporting on a device takes a prefixed verb on `resourceclaims/driver`, with the driver as the name.
    async fn check_drivers(
        &self,
        attributes: Attributes<'_>,
        new: &ResourceClaimStatus,
        old: &ResourceClaimStatus,
        errors: &mut ErrorList,
    ) {
        // Deallocation drops the status of every device, whoever asks for it.
        let Some(allocation) = &new.allocation else { return };
        let mut verbs = Vec::new();
        let node = allocated_node(allocation);
        if node.is_some() && node == service_account_node(&attributes.writer.user) {
            verbs.push(format!("associated-node:{}", verb::of_update()));
        }
        verbs.push(format!("arbitrary-node:{}", verb::of_update()));
        for driver in changed_drivers(new, old) {
            if let Some(error) = self.driver_refusal(attributes, &verbs, driver).await {
                let needed = format!("resource=\"resourceclaims/driver\", verb=\"[{}]\"", verbs.join(" "));
                let why = format!("changing status.devices requires {needed} permission: {error}");
                errors.forbidden("status.devices", why);
            }
        }
    }

    /// The refusal of the first verb, unless one of them is allowed.
    async fn driver_refusal(
        &self,
        attributes: Attributes<'_>,
        verbs: &[String],
        name: &str,
    ) -> Option<Error> {
        let mut first = None;
        for verb in verbs {
            let authz = AuthorizerAttributes {
                subresource: "driver",
                name,
                ..attributes.authorizer_attributes(verb)
            };
            let refusal = self.authorizer.check(&authz).await.err()?;
            first = first.or(Some(refusal));
        }
        first
    }
}

fn decode<T: DeserializeOwned>(object: &Value) -> Result<T> {
    T::deserialize(object).map_err(Error::internal)
}

/// The first request for admin access. Upstream reports this path for a template too, and without `exactly`.
fn admin_request(spec: &ResourceClaimSpec) -> Option<Path> {
    let mut requests = spec.devices.as_ref()?.requests.iter().flatten();
    let index = requests
        .position(|request| request.exactly.as_ref().is_some_and(|exact| exact.admin_access == Some(true)))?;
    Some(Path::new("spec.devices.requests").index(index).child("adminAccess"))
}

/// The first device that is allocated with admin access.
fn admin_result(status: &ResourceClaimStatus) -> Option<Path> {
    let results = status.allocation.as_ref()?.devices.as_ref()?.results.as_ref()?;
    let index = results.iter().position(|result| result.admin_access == Some(true))?;
    Some(Path::new("status.allocation.devices.results").index(index).child("adminAccess"))
}

/// The node, if the allocation selects exactly one by name.
fn allocated_node(allocation: &AllocationResult) -> Option<&str> {
    let [term] = allocation.node_selector.as_ref()?.node_selector_terms.as_slice() else { return None };
    let [field] = term.match_fields.as_deref()? else { return None };
    let [node] = field.values.as_deref()? else { return None };
    let has_expressions = term.match_expressions.as_ref().is_some_and(|expressions| !expressions.is_empty());
    (!has_expressions && field.key == "metadata.name" && field.operator == "In").then_some(node.as_str())
}

/// The drivers whose entries in `status.devices` are added, changed or removed.
fn changed_drivers<'a>(new: &'a ResourceClaimStatus, old: &'a ResourceClaimStatus) -> BTreeSet<&'a str> {
    let key = |status: &'a AllocatedDeviceStatus| {
        (&status.driver, &status.pool, &status.device, status.share_id.as_deref().unwrap_or_default())
    };
    let mut removed: HashMap<_, _> =
        old.devices.iter().flatten().map(|status| (key(status), status)).collect();
    let mut drivers = BTreeSet::new();
    for status in new.devices.iter().flatten() {
        if removed.remove(&key(status)) != Some(status) {
            drivers.insert(status.driver.as_str());
        }
    }
    drivers.extend(removed.into_values().map(|status| status.driver.as_str()));
    drivers
}
