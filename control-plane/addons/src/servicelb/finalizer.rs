//! The finalizer that holds a deleted Service until the nodes have closed its ports.
//!
//! Upstream: `k8s.io/cloud-provider/controllers/service`. A cloud controller manager uses the same name for load
//! balancers of its own, which must not be orphaned.

use serde::Deserialize;
use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::Service;
use skiff_kube::{Cached, Error, Lister, Object};

pub(super) const NAME: &str = "service.kubernetes.io/load-balancer-cleanup";

/// Whether a Service has it, without decoding the rest.
pub(super) fn is_on(service: &Cached<Service>) -> bool {
    #[derive(Deserialize)]
    struct Partial {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        finalizers: Option<Vec<String>>,
    }
    service
        .project()
        .is_ok_and(|service: Partial| service.metadata.finalizers.iter().flatten().any(|name| name == NAME))
}

/// Adds it, unless it is there or the Service is being deleted.
pub(super) async fn add(
    context: &ReconcileContext,
    services: &Lister<Service>,
    service: &Service,
) -> Result<(), Error> {
    let change = |service: &mut Service| -> Result<(), Error> {
        if !service.has_finalizer(NAME) && !service.is_deleting() {
            service.metadata.finalizers.get_or_insert_default().push(NAME.to_owned());
        }
        Ok(())
    };
    context.modify(services, service, change).await.map(drop)
}

pub(super) async fn remove(
    context: &ReconcileContext,
    services: &Lister<Service>,
    service: &Service,
) -> Result<(), Error> {
    let change = |service: &mut Service| -> Result<(), Error> {
        if let Some(finalizers) = &mut service.metadata.finalizers {
            finalizers.retain(|name| name != NAME);
        }
        Ok(())
    };
    match context.modify(services, service, change).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}
