//! The Endpoints object of a Service. Upstream: `pkg/controller/endpoint`.

use skiff_kube::api::discovery::v1 as discovery;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service};
use skiff_kube::{Error, Lister, Object, ObjectKey};

use super::backends::{Backend, group_by_ports};
use super::{inherited_labels, items, non_empty, publishes_not_ready};

const LABEL_MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGED_BY: &str = "endpoint-controller";
/// The most addresses in an Endpoints object. EndpointSlices have no such limit.
const MAX_CAPACITY: usize = 1000;
const ANNOTATION_OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";

/// Creates or updates a Service's Endpoints.
pub(super) async fn reconcile(
    context: &ReconcileContext,
    lister: &Lister<Endpoints>,
    service: &Service,
    backends: &[Backend],
) -> Result<(), Error> {
    let mut published: Vec<&Backend> =
        backends.iter().filter(|backend| publishes_not_ready(service) || !backend.terminating).collect();
    // A pod that has none of the Service's named ports serves nothing.
    let has_ports = service.spec.as_ref().is_some_and(|spec| !items(&spec.ports).is_empty());
    published.retain(|backend| !has_ports || !backend.ports.is_empty());
    let truncated = published.len() > MAX_CAPACITY;
    published.sort_by_key(|backend| !backend.ready);
    published.truncate(MAX_CAPACITY);
    let subsets: Vec<_> =
        group_by_ports(published).map(|(ports, backends)| subset(ports, &backends)).collect();
    let mut labels = inherited_labels(service);
    labels.insert(LABEL_MANAGED_BY.to_owned(), MANAGED_BY.to_owned());
    let update = |endpoints: &mut Endpoints| {
        endpoints.subsets = non_empty(subsets.clone());
        endpoints.metadata.labels = Some(labels.clone());
        let annotations = &mut endpoints.metadata.annotations;
        if truncated {
            annotations
                .get_or_insert_default()
                .insert(ANNOTATION_OVER_CAPACITY.to_owned(), "truncated".to_owned());
        } else if let Some(annotations) = annotations {
            annotations.remove(ANNOTATION_OVER_CAPACITY);
        }
        Ok(())
    };
    let report = |endpoints: &Endpoints, reason: &str, error: &Error| {
        if super::needs_event(error) {
            context.warning(
                endpoints,
                reason,
                format!("Failed to write Endpoints {}: {error}", service.key()),
            );
        }
    };
    match lister.get_decoded(&service.key())? {
        Some(known)
            if items(&known.subsets) == subsets && known.metadata.labels.as_ref() == Some(&labels) =>
        {
            Ok(())
        }
        Some(known) => context
            .modify(lister, &known, update)
            .await
            .map(drop)
            .inspect_err(|error| report(&known, "FailedToUpdateEndpoint", error)),
        None => {
            let mut new = Endpoints::default();
            new.metadata.namespace = service.metadata.namespace.clone();
            new.metadata.name = service.metadata.name.clone();
            update(&mut new)?;
            match context.create(lister, &new).await {
                Err(error) if error.is_namespace_terminating() => Ok(()),
                created => {
                    created.map(drop).inspect_err(|error| report(&new, "FailedToCreateEndpoint", error))
                }
            }
        }
    }
}

/// Deletes the Endpoints of a deleted Service, unless a user wrote them.
pub(super) async fn delete_managed(
    context: &ReconcileContext,
    lister: &Lister<Endpoints>,
    key: &ObjectKey,
) -> Result<(), Error> {
    match lister.get(key).filter(|endpoints| endpoints.label(LABEL_MANAGED_BY).is_some()) {
        Some(endpoints) => context.delete(lister, key, &delete_options(&endpoints.uid()?)).await,
        None => Ok(()),
    }
}

/// In the form that the API server stores, without empty fields, so that an unchanged subset compares equal.
fn subset(ports: &[discovery::EndpointPort], backends: &[&Backend]) -> EndpointSubset {
    let address = |backend: &&Backend| EndpointAddress {
        ip: backend.address.clone(),
        hostname: backend.hostname.clone(),
        node_name: backend.node_name.clone(),
        target_ref: Some(backend.target_ref.clone()),
    };
    let port = |port: &discovery::EndpointPort| EndpointPort {
        name: port.name.clone().filter(|name| !name.is_empty()),
        port: port.port.unwrap_or_default(),
        protocol: port.protocol.clone(),
        app_protocol: port.app_protocol.clone(),
    };
    let addresses =
        |ready| non_empty(backends.iter().filter(|backend| backend.ready == ready).map(address).collect());
    EndpointSubset {
        addresses: addresses(true),
        not_ready_addresses: addresses(false),
        ports: non_empty(ports.iter().map(port).collect()),
    }
}
