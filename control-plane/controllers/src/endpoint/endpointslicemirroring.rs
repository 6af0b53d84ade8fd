//! Mirrors into EndpointSlices the Endpoints that users write for Services without a selector.
//!
//! Upstream: `pkg/controller/endpointslicemirroring`.

use async_trait::async_trait;
use skiff_kube::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{self, EndpointAddress, EndpointSubset, Endpoints, Service};
use skiff_kube::{Error, Lister, Object, ObjectKey, WatchEvent};

use super::endpointslice::ManagedSlices;
use super::repack::{Subset, repack};
use super::{address_of_family, items, limits, selected_labels};
use crate::util::allowance::Allowance;

pub(super) const MANAGED_BY: &str = "endpointslicemirroring-controller.k8s.io";
const LABEL_SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Marks Endpoints that are only a leader election lock.
const ANNOTATION_LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
/// The most that an EndpointSlice may hold.
const MAX_ENDPOINTS_PER_SUBSET: usize = 1000;
/// Annotations about the Endpoints object itself.
const UNMIRRORED_ANNOTATIONS: [&str; 2] =
    ["kubectl.kubernetes.io/last-applied-configuration", "endpoints.kubernetes.io/last-change-trigger-time"];

pub(super) struct MirroringController {
    pub(super) services: Lister<Service>,
    pub(super) endpoints: Lister<Endpoints>,
    pub(super) slices: ManagedSlices,
}

impl MirroringController {
    /// The Endpoints with a key, if they are to be mirrored.
    fn source(&self, key: &ObjectKey) -> Result<Option<Endpoints>, Error> {
        let (Some(service), Some(endpoints)) = (self.services.get(key), self.endpoints.get(key)) else {
            return Ok(None);
        };
        let skipped = endpoints.is_deleting() || endpoints.label(LABEL_SKIP_MIRROR) == Some("true");
        if skipped || selected_labels(&service.decode()?).is_some() {
            return Ok(None);
        }
        Ok(Some(endpoints.decode()?).filter(|endpoints| endpoints.annotation(ANNOTATION_LEADER).is_none()))
    }

    /// The slices of each IP family and repacked subset.
    fn desired_slices(&self, source: &Endpoints) -> Result<Vec<EndpointSlice>, Error> {
        let mut metadata = self.slices.metadata(source, source.metadata.labels.clone().unwrap_or_default());
        let mut annotations = source.metadata.annotations.clone().unwrap_or_default();
        annotations.retain(|name, _| !UNMIRRORED_ANNOTATIONS.contains(&name.as_str()));
        metadata.annotations = (!annotations.is_empty()).then_some(annotations);
        let mut slices = Vec::new();
        for family in ["IPv4", "IPv6"] {
            let subsets = items(&source.subsets).iter().map(|subset| Subset {
                ports: items(&subset.ports).iter().map(mirror_port).collect(),
                endpoints: mirror_addresses(subset, family),
            });
            let subsets: Vec<_> = subsets.filter(|subset| !subset.endpoints.is_empty()).collect();
            for Subset { ports, endpoints } in repack(&subsets)? {
                for endpoints in endpoints.chunks(MAX_ENDPOINTS_PER_SUBSET) {
                    limits::check_slices(slices.len() + 1, &metadata)?;
                    slices.push(EndpointSlice {
                        metadata: metadata.clone(),
                        address_type: family.to_owned(),
                        endpoints: Some(endpoints.to_vec()),
                        ports: Some(ports.clone()),
                    });
                }
            }
        }
        Ok(slices)
    }
}

fn mirror_addresses(subset: &EndpointSubset, family: &str) -> Vec<Endpoint> {
    let ready = items(&subset.addresses).iter().map(|address| (address, true));
    let not_ready = items(&subset.not_ready_addresses).iter().map(|address| (address, false));
    let endpoint = |(address, ready): (&EndpointAddress, bool)| {
        Some(Endpoint {
            addresses: vec![address_of_family(&address.ip, family)?],
            conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
            hostname: address.hostname.clone(),
            node_name: address.node_name.clone(),
            target_ref: address.target_ref.clone(),
            ..Endpoint::default()
        })
    };
    ready.chain(not_ready).filter_map(endpoint).take(MAX_ENDPOINTS_PER_SUBSET).collect()
}

/// With the API server's defaults, so that an unchanged port compares equal.
fn mirror_port(port: &core::EndpointPort) -> EndpointPort {
    EndpointPort {
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(port.port),
        protocol: Some(port.protocol.as_deref().unwrap_or("TCP").to_owned()),
        app_protocol: port.app_protocol.clone(),
    }
}

#[async_trait]
impl Controller for MirroringController {
    fn name(&self) -> &'static str {
        "endpoint-slice-mirroring-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.services.watch(WatchEvent::keys),
            self.endpoints.watch(WatchEvent::keys),
            self.slices.watch(),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let mut existing = self.slices.of_service(key)?;
        let (source, allowance) = (self.source(key)?, Allowance::new(&self.slices.lister, &key.namespace));
        let report = |error: &Error| {
            if let Some(source) = source.as_ref().filter(|_| super::needs_event(error)) {
                let message = format!("Error updating Endpoint Slices for Endpoints {key}: {error}");
                context.warning(source, "FailedToUpdateEndpointSlices", message);
            }
        };
        let slices =
            source.as_ref().map(|source| self.desired_slices(source)).transpose().inspect_err(report)?;
        let (mut created, mut changed) = (Ok(()), Ok(()));
        for desired in slices.unwrap_or_default() {
            let matches = |slice: &EndpointSlice| {
                slice.address_type == desired.address_type && items(&slice.ports) == items(&desired.ports)
            };
            let Some(index) = existing.iter().position(matches) else {
                created = created.and_then(|()| allowance.take(desired.encode().len()));
                if created.is_ok() {
                    created = context.create(&self.slices.lister, &desired).await.map(drop);
                }
                continue;
            };
            let update = |slice: &mut EndpointSlice| {
                slice.endpoints.clone_from(&desired.endpoints);
                slice.metadata.owner_references.clone_from(&desired.metadata.owner_references);
                slice.metadata.labels.clone_from(&desired.metadata.labels);
                slice.metadata.annotations.clone_from(&desired.metadata.annotations);
                Ok(())
            };
            changed = changed.and(
                context.modify(&self.slices.lister, &existing.swap_remove(index), update).await.map(drop),
            );
        }
        // The old slices serve until their replacements exist.
        created.inspect_err(report)?;
        for slice in &existing {
            changed = changed.and(self.slices.delete(context, slice).await);
        }
        changed.inspect_err(report).map(|()| None)
    }
}
