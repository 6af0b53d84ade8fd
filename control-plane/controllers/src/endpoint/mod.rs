//! Publishes the pods that each Service selects: in EndpointSlices, and in Endpoints for older clients. One
//! controller writes both, so that the pods are read once.
//!
//! Upstream: `pkg/controller/endpoint`, `endpointslice` and `endpointslicemirroring`.

mod backends;
mod endpoints;
mod endpointslice;
mod endpointslicemirroring;
mod limits;
mod node_dns;
mod repack;
mod topology;

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Endpoints, Node, Pod, Service};
use skiff_kube::labels::Selector;
use skiff_kube::{Cached, Error, Lister, Loopback, Object, ObjectKey, WatchEvent};

use self::backends::Backend;
use self::endpointslice::ManagedSlices;
use self::endpointslicemirroring::MirroringController;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::allowance::check_selector;

const LABEL_HEADLESS: &str = "service.kubernetes.io/headless";
const LABEL_ZONE: &str = "topology.kubernetes.io/zone";

type Labels = BTreeMap<String, String>;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let slices: Lister<EndpointSlice> = context.lister()?;
    let slices_client = context.client_of(ControllerName::EndpointSlice);
    let endpoints_client = context.client_of(ControllerName::Endpoints);
    let controller = EndpointSliceController {
        writes_slices: slices_client.is_some(),
        endpoints_client: endpoints_client.clone(),
        services: context.lister()?,
        pods: context.lister()?,
        slices: ManagedSlices { lister: slices.clone(), managed_by: endpointslice::MANAGED_BY },
        endpoints: context.lister()?,
        nodes: context.lister()?,
        selectors: Mutex::default(),
        topology_aware: Mutex::default(),
    };
    if let Some(client) = slices_client.or(endpoints_client) {
        context.spawn_with(client, controller);
    }
    let mirroring = MirroringController {
        services: context.lister()?,
        endpoints: context.lister()?,
        slices: ManagedSlices { lister: slices, managed_by: endpointslicemirroring::MANAGED_BY },
    };
    context.spawn(ControllerName::EndpointSliceMirroring, mirroring);
    Ok(())
}

struct EndpointSliceController {
    writes_slices: bool,
    /// Of upstream's endpoints controller; `None` if that is disabled.
    endpoints_client: Option<Arc<dyn Loopback>>,
    services: Lister<Service>,
    pods: Lister<Pod>,
    slices: ManagedSlices,
    endpoints: Lister<Endpoints>,
    nodes: Lister<Node>,
    /// The selector of each Service, so that a pod event decodes nothing.
    selectors: Mutex<BTreeMap<ObjectKey, Selector>>,
    /// The Services with Topology Aware Routing, and whether their last event said that they have hints.
    topology_aware: Mutex<HashMap<ObjectKey, Option<bool>>>,
}

/// The labels of a Service's pods; `None` if its endpoints are managed elsewhere.
fn selected_labels(service: &Service) -> Option<&Labels> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"))?;
    spec.selector.as_ref().filter(|labels| !labels.is_empty())
}

/// Those as a selector; `None` also beyond the limit.
fn pod_selector(service: &Service) -> Option<Selector> {
    selected_labels(service).filter(|labels| check_selector(labels.len()).is_ok()).map(Selector::from_set)
}

fn publishes_not_ready(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.publish_not_ready_addresses) == Some(true)
}

/// The labels that a Service's Endpoints and EndpointSlices inherit.
fn inherited_labels(service: &Service) -> Labels {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    if service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None") {
        labels.insert(LABEL_HEADLESS.to_owned(), String::new());
    } else {
        // It would keep the proxies from the endpoints.
        labels.remove(LABEL_HEADLESS);
    }
    labels
}

/// An address of an IP family in its canonical form, which an EndpointSlice requires. `None` for any other text,
/// and for an address that the API server would refuse, and the whole object with it.
fn address_of_family(text: &str, family: &str) -> Option<String> {
    let address = text.parse::<IpAddr>().ok()?.to_canonical();
    let (own_family, is_link_local) = match address {
        IpAddr::V4(address) => ("IPv4", address.is_link_local()),
        IpAddr::V6(address) => ("IPv6", address.is_unicast_link_local()),
    };
    let is_special =
        is_link_local || address.is_loopback() || address.is_unspecified() || address.is_multicast();
    (own_family == family && !is_special).then(|| address.to_string())
}

/// The items of a list; the API server may store an empty one as null, or omit it.
fn items<T>(list: &Option<Vec<T>>) -> &[T] {
    list.as_deref().unwrap_or_default()
}

/// A list that is omitted if empty.
fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

impl EndpointSliceController {
    fn on_service_event(&self, event: &WatchEvent<Service>) -> Vec<ObjectKey> {
        let Some(key) = event.keys().pop() else { return Vec::new() };
        let service = event.new.as_ref().and_then(|service| service.decode().ok());
        if service.as_ref().is_some_and(topology::is_enabled) {
            self.topology_aware.lock().entry(key.clone()).or_default();
        } else {
            self.topology_aware.lock().remove(&key);
        }
        match service.as_ref().and_then(pod_selector) {
            Some(selector) => self.selectors.lock().insert(key.clone(), selector),
            None => self.selectors.lock().remove(&key),
        };
        vec![key]
    }

    /// The Services that select a pod before or after an event.
    fn on_pod_event(&self, event: &WatchEvent<Pod>) -> Vec<ObjectKey> {
        let Some(pod) = event.objects().next() else { return Vec::new() };
        let selectors = self.selectors.lock();
        selectors
            .range(ObjectKey::new(pod.namespace(), "")..)
            .take_while(|(key, _)| key.namespace == pod.namespace())
            .filter(|(_, selector)| event.objects().any(|pod| selector.matches(|label| pod.label(label))))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// The Services of the pods of a node that comes or goes.
    fn on_node_added_or_deleted(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let Some(node) = event.old.as_ref().xor(event.new.as_ref()) else { return Vec::new() };
        let pods = self.pods.on_node(node.name()).into_iter();
        pods.flat_map(|pod| self.on_pod_event(&WatchEvent::added(pod, event.revision))).collect()
    }

    fn on_node_event(&self, event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let services: Vec<ObjectKey> = self.topology_aware.lock().keys().cloned().collect();
        let matters = !services.is_empty()
            && event.old.as_ref().and_then(topology::capacity)
                != event.new.as_ref().and_then(topology::capacity);
        if matters { services } else { Vec::new() }
    }

    /// Records an event when a Service gains or loses its hints.
    fn report_hints(
        &self,
        context: &ReconcileContext,
        service: &Service,
        hinted: Result<(), topology::Disabled>,
    ) {
        let before =
            self.topology_aware.lock().get_mut(&service.key()).and_then(|last| last.replace(hinted.is_ok()));
        match hinted {
            _ if before == Some(hinted.is_ok()) => {}
            Ok(()) => context.normal(service, "TopologyAwareHintsEnabled", "The endpoints have zone hints"),
            Err(why) => context.warning(service, "TopologyAwareHintsDisabled", why.to_string()),
        }
    }

    fn has_node(&self, backend: &Backend) -> bool {
        backend.node_name.as_ref().is_none_or(|node| self.nodes.get(&ObjectKey::new("", node)).is_some())
    }

    /// Writes the slices of one IP family, and for the primary one the Endpoints too.
    async fn reconcile_family(
        &self,
        context: &ReconcileContext,
        service: &Service,
        pods: &[Cached<Pod>],
        family: &str,
        is_primary: bool,
    ) -> Result<(), Error> {
        let report = |error: &Error| {
            if needs_event(error) {
                let message =
                    format!("Error updating Endpoint Slices for Service {}: {error}", service.key());
                context.warning(service, "FailedToUpdateEndpointSlices", message);
            }
        };
        let (mut backends, mut without_node): (Vec<_>, Vec<_>) = backends::of(service, pods, family)
            .inspect_err(report)?
            .into_iter()
            .partition(|backend| publishes_not_ready(service) || self.has_node(backend));
        if self.writes_slices && topology::is_enabled(service) {
            let nodes: Vec<_> = self.nodes.all().iter().filter_map(topology::capacity).collect();
            context.report_scan(nodes.len());
            let hinted = topology::assign(&mut backends, &nodes, |node| self.zone(node));
            if is_primary {
                self.report_hints(context, service, hinted);
            }
        }
        let mut backends = self.with_dns_nodes(service, family, backends);
        context.report_scan(pods.len().max(backends.len()));
        let zones = |node: &str| self.zone(node);
        let mut result = Ok(());
        if self.writes_slices {
            result = endpointslice::reconcile(context, &self.slices, service, family, &backends, &zones)
                .await
                .inspect_err(report);
        }
        let Some(client) = self.endpoints_client.as_ref().filter(|_| is_primary) else { return result };
        // Endpoints do not depend on nodes.
        backends.append(&mut without_node);
        backends.sort_by(|one, other| one.address.cmp(&other.address));
        result
            .and(endpoints::reconcile(&context.acting_as(client), &self.endpoints, service, &backends).await)
    }

    fn zone(&self, node: &str) -> Option<String> {
        self.nodes.get(&ObjectKey::new("", node))?.label(LABEL_ZONE).map(str::to_owned)
    }
}

#[async_trait]
impl Controller for EndpointSliceController {
    fn name(&self) -> &'static str {
        "endpoint-slice-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            // First, so that the initial nodes are matched against no selector.
            self.nodes.watch(|event| self.on_node_added_or_deleted(event)),
            self.services.watch(|event| self.on_service_event(event)),
            self.pods.watch(|event| self.on_pod_event(event)),
            self.nodes.watch(|event| self.on_node_event(event)),
            self.slices.watch(),
            self.watch_dns_nodes(),
            self.watch_dns_provider(),
            self.endpoints.watch(WatchEvent::keys),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(service) = self.services.get_decoded(key)? else {
            // The garbage collector deletes its EndpointSlices.
            let Some(client) = &self.endpoints_client else { return Ok(None) };
            return endpoints::delete_managed(&context.acting_as(client), &self.endpoints, key)
                .await
                .map(|()| None);
        };
        self.nodes.wait_for_sync().await?;
        let Some(labels) = selected_labels(&service) else { return Ok(None) };
        if let Err(error) = check_selector(labels.len()) {
            let message = format!("Error updating Endpoint Slices for Service {key}: {error}");
            context.warning(&service, "FailedToUpdateEndpointSlices", message);
            return Ok(None);
        }
        let selector = Selector::from_set(labels);
        let pods = self.pods.select(service.namespace(), &selector);
        let families = service.spec.as_ref().and_then(|spec| non_empty(spec.ip_families.clone()?));
        let families = families.unwrap_or_else(|| vec!["IPv4".to_owned()]);
        let mut result = Ok(());
        for slice in self.slices.of_service(key)? {
            if self.writes_slices && !families.contains(&slice.address_type) {
                result = result.and(self.slices.delete(context, &slice).await);
            }
        }
        for (index, family) in families.iter().enumerate() {
            result = result.and(self.reconcile_family(context, &service, &pods, family, index == 0).await);
        }
        result.map(|()| None)
    }
}

/// Whether a failed write is more than a race, which the next reconcile settles.
fn needs_event(error: &Error) -> bool {
    !(error.is_conflict()
        || error.is_already_exists()
        || error.is_not_found()
        || error.is_namespace_terminating())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_headless_label_follows_the_cluster_ip_and_not_the_services_label() {
        for (cluster_ip, expected) in [("None", true), ("10.43.0.1", false)] {
            let metadata = json!({"labels": {LABEL_HEADLESS: ""}});
            let service = json!({"metadata": metadata, "spec": {"clusterIP": cluster_ip}});
            let service = Service::decode(service.to_string().as_bytes()).unwrap();
            assert_eq!(inherited_labels(&service).contains_key(LABEL_HEADLESS), expected);
        }
    }
}
