//! Reconciles the status and the finalizer of one Service.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{LoadBalancerIngress, LoadBalancerStatus, Node, Service};
use skiff_kube::{Cached, Error, Lister, Loopback, Object, ObjectKey, WatchEvent};
use skiff_servicelb::{annotation, wants_load_balancer};

use super::ingress::{Offer, ingress};
use super::ownership::Owner;
use super::{FIELD_MANAGER, finalizer};

const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// How long the nodes have to take up a new Service before it counts as unavailable, and to drop a deleted one.
const GRACE_SECONDS: i64 = 10;

/// Each Node's offer, with the resourceVersion that it was read from.
type Offers = BTreeMap<String, (i64, Arc<Offer>)>;

pub(super) struct StatusController {
    services: Lister<Service>,
    nodes: Lister<Node>,
    slices: Lister<EndpointSlice>,
    offers: Mutex<Offers>,
    /// The UIDs of the Services whose last event is UnAvailableLoadBalancer.
    unavailable: Mutex<HashMap<ObjectKey, String>>,
}

/// Whether a Service is of that type, without decoding the rest.
fn is_load_balancer(service: &Cached<Service>) -> bool {
    #[derive(Deserialize)]
    struct Partial {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        r#type: String,
    }
    service.project().is_ok_and(|service: Partial| service.spec.r#type == "LoadBalancer")
}

/// Whether a Service is a load balancer, or may have to be released from having been one.
pub(super) fn is_concerned(service: &Cached<Service>) -> bool {
    is_load_balancer(service) || finalizer::is_on(service)
}

fn ingress_of(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.and_then(|status| status.ingress.as_deref()).unwrap_or_default()
}

pub(super) async fn set_ingress(
    context: &ReconcileContext,
    services: &Lister<Service>,
    service: &Service,
    ingress: Vec<LoadBalancerIngress>,
) -> Result<(), Error> {
    let mut status = service.status.clone().unwrap_or_default();
    status.load_balancer = Some(LoadBalancerStatus { ingress: Some(ingress).filter(|all| !all.is_empty()) });
    context.update_status(services, service, status).await
}

fn show(ingress: &[LoadBalancerIngress]) -> String {
    let addresses: Vec<_> =
        ingress.iter().filter_map(|entry| entry.ip.as_deref().or(entry.hostname.as_deref())).collect();
    format!("[{}]", addresses.join(" "))
}

impl StatusController {
    pub(super) fn new(client: &Arc<dyn Loopback>) -> Result<StatusController, Error> {
        Ok(StatusController {
            services: Lister::new(client)?,
            nodes: Lister::new(client)?,
            slices: Lister::new(client)?,
            offers: Mutex::default(),
            unavailable: Mutex::default(),
        })
    }

    fn node_changed(event: &WatchEvent<Node>) -> Vec<ObjectKey> {
        let [mut old, mut new] =
            [&event.old, &event.new].map(|node| node.as_ref().map(Offer::of).unwrap_or_default());
        let (before, after) = (std::mem::take(&mut old.services), std::mem::take(&mut new.services));
        // Unless the addresses have changed, only the Services that came or went are affected.
        let changed = if old == new { &before ^ &after } else { &before | &after };
        changed.iter().filter_map(|entry| annotation::key_of(entry)).collect()
    }

    fn slice_changed(&self, event: &WatchEvent<EndpointSlice>) -> Vec<ObjectKey> {
        let keys = event
            .objects()
            .filter_map(|slice| Some(ObjectKey::new(slice.namespace(), slice.label(SERVICE_NAME)?)));
        let keys = keys.collect::<BTreeSet<_>>().into_iter();
        keys.filter(|key| self.services.get(key).is_some_and(|service| is_load_balancer(&service))).collect()
    }

    /// The nodes that have a ready endpoint of a Service.
    fn endpoint_nodes(&self, service: &Service) -> Result<BTreeSet<String>, Error> {
        let mut nodes = BTreeSet::new();
        for slice in self.slices.list(service.namespace()) {
            if slice.label(SERVICE_NAME) == Some(service.name()) {
                let endpoints = slice.decode()?.endpoints.into_iter().flatten();
                let ready = endpoints
                    .filter(|endpoint| endpoint.conditions.as_ref().and_then(|all| all.ready) != Some(false));
                nodes.extend(ready.filter_map(|endpoint| endpoint.node_name));
            }
        }
        Ok(nodes)
    }

    fn desired(&self, service: &Service) -> Result<Vec<LoadBalancerIngress>, Error> {
        let Some(spec) = &service.spec else { return Ok(Vec::new()) };
        let is_local = spec.external_traffic_policy.as_deref() == Some("Local");
        let local = is_local.then(|| self.endpoint_nodes(service)).transpose()?;
        let mut offers = self.offers.lock();
        let refresh = |node: Cached<Node>| {
            let known = offers.remove(node.name()).filter(|(revision, _)| *revision == node.revision());
            (node.name().to_owned(), known.unwrap_or_else(|| (node.revision(), Arc::new(Offer::of(&node)))))
        };
        *offers = self.nodes.all().into_iter().map(refresh).collect();
        let entry = annotation::entry(service);
        let serving = offers.iter().filter(|(name, (_, offer))| {
            offer.services.contains(&entry) && local.as_ref().is_none_or(|nodes| nodes.contains(*name))
        });
        let serving: Vec<&Offer> = serving.map(|(_, (_, offer))| &**offer).collect();
        Ok(ingress(&serving, spec.ip_families.as_deref().unwrap_or_default()))
    }

    /// How much longer a deleted Service waits for the Ready nodes that still serve it.
    fn still_served(&self, service: &Service) -> Option<Duration> {
        let deleted = service.metadata.deletion_timestamp.as_ref()?.0.as_second();
        let left = deleted.saturating_add(GRACE_SECONDS).saturating_sub(skiff_kube::now_seconds());
        let entry = annotation::entry(service);
        let waits = left > 0 && self.nodes.all().iter().any(|node| Offer::of(node).services.contains(&entry));
        waits.then(|| Duration::from_secs(left.min(GRACE_SECONDS).unsigned_abs()))
    }

    /// Takes back the status and the finalizer of a Service that is not, or no longer, this load balancer's.
    async fn release(
        &self,
        context: &ReconcileContext,
        cached: &Cached<Service>,
        service: &Service,
        owner: Owner,
    ) -> ReconcileResult {
        if owner == Owner::ServiceLb && !ingress_of(service).is_empty() {
            set_ingress(context, &self.services, service, Vec::new()).await?;
        }
        // One that came with a copy of the Service has another manager, and nobody else would remove it.
        let has_class = service.spec.as_ref().is_some_and(|spec| spec.load_balancer_class.is_some());
        let is_foreign = has_class
            || (owner == Owner::Other && !ingress_of(service).is_empty())
            || (is_load_balancer(cached) && !service.is_deleting());
        if !service.has_finalizer(finalizer::NAME)
            || (is_foreign && Owner::of_finalizer(cached)? != Owner::ServiceLb)
        {
            return Ok(None);
        }
        let wait = self.still_served(service);
        if wait.is_none() {
            finalizer::remove(context, &self.services, service).await?;
        }
        Ok(wait)
    }

    /// Records once that no node serves a Service. One that never had an address is given some time first.
    fn unavailable(&self, context: &ReconcileContext, service: &Service) -> Option<Duration> {
        let created = service.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        let left = created.saturating_add(GRACE_SECONDS).saturating_sub(skiff_kube::now_seconds());
        if ingress_of(service).is_empty() && left > 0 {
            return Some(Duration::from_secs(left.min(GRACE_SECONDS).unsigned_abs()));
        }
        if self.unavailable.lock().insert(service.key(), service.uid().to_owned()).as_deref()
            != Some(service.uid())
        {
            let message = "No node is available: it must be Ready, match the labels enablelb and lbpool, have the ports \
                           free and an address of the Service's family, and under policy Local a ready endpoint";
            context.warning(service, "UnAvailableLoadBalancer", message);
        }
        None
    }
}

#[async_trait]
impl Controller for StatusController {
    fn name(&self) -> &'static str {
        FIELD_MANAGER
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.services
                .watch(|event| if event.objects().any(is_concerned) { event.keys() } else { Vec::new() }),
            self.nodes.watch(StatusController::node_changed),
            self.slices.watch(|event| self.slice_changed(event)),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(cached) = self.services.get(key).filter(is_concerned) else {
            self.unavailable.lock().remove(key);
            return Ok(None);
        };
        let (service, owner) = (cached.decode()?, Owner::of(&cached)?);
        let current = ingress_of(&service);
        if !wants_load_balancer(&service) || (owner == Owner::Other && !current.is_empty()) {
            return self.release(context, &cached, &service, owner).await;
        }
        let desired = self.desired(&service)?;
        if !desired.is_empty() && !service.has_finalizer(finalizer::NAME) {
            // Its write brings the Service here again, for the status.
            finalizer::add(context, &self.services, &service).await?;
            return Ok(None);
        }
        if desired != current {
            set_ingress(context, &self.services, &service, desired.clone()).await?;
        }
        if desired.is_empty() {
            return Ok(self.unavailable(context, &service));
        }
        self.unavailable.lock().remove(key);
        if desired != current {
            let message = format!(
                "The load balancer's addresses are now {}, and were {}",
                show(&desired),
                show(current)
            );
            context.normal(&service, "UpdatedLoadBalancer", message);
        }
        Ok(None)
    }
}
