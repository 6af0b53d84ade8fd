//! The EndpointSlices of a Service. An endpoint stays in its slice, so that a change of one pod changes one slice.
//!
//! Upstream: `pkg/controller/endpointslice` and the reconciler in `k8s.io/endpointslice`.

use std::cmp::Reverse;
use std::collections::HashSet;

use skiff_kube::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode, ForZone,
};
use skiff_kube::controller::{ReconcileContext, Watch, delete_options};
use skiff_kube::core::Service;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::controller_ref;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey};

use super::backends::{Backend, Preference, group_by_ports};
use super::{Labels, inherited_labels, items, limits};
use crate::util::allowance::Allowance;

const LABEL_SERVICE_NAME: &str = "kubernetes.io/service-name";
const LABEL_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
pub(super) const MANAGED_BY: &str = "endpointslice-controller.k8s.io";
/// Upstream's default for `--max-endpoints-per-slice`.
const MAX_ENDPOINTS_PER_SLICE: usize = 100;

/// Looks up the zone of a node.
type Zones<'a> = &'a (dyn Fn(&str) -> Option<String> + Sync);

/// The EndpointSlices that one controller manages.
pub(super) struct ManagedSlices {
    pub(super) lister: Lister<EndpointSlice>,
    /// The value of their `managed-by` label.
    pub(super) managed_by: &'static str,
}

impl ManagedSlices {
    /// The name of a slice's Service, if the slice is one of these.
    fn service_name<'a>(&self, slice: &'a Cached<EndpointSlice>) -> Option<&'a str> {
        slice.label(LABEL_SERVICE_NAME).filter(|_| slice.label(LABEL_MANAGED_BY) == Some(self.managed_by))
    }

    /// Requeues the Service of a slice that changes.
    pub(super) fn watch(&self) -> Watch<'_> {
        self.lister.watch(|event| {
            event
                .objects()
                .filter_map(|slice| Some(ObjectKey::new(slice.namespace(), self.service_name(slice)?)))
                .collect()
        })
    }

    /// Those of a Service that are not being deleted.
    pub(super) fn of_service(&self, service: &ObjectKey) -> Result<Vec<EndpointSlice>, Error> {
        let mut slices = self.lister.list(&service.namespace);
        slices.retain(|slice| self.service_name(slice) == Some(&service.name) && !slice.is_deleting());
        slices.iter().map(Cached::decode).collect()
    }

    /// The metadata of a new slice, whose owner has the name of the Service.
    pub(super) fn metadata(&self, owner: &impl Object, mut labels: Labels) -> ObjectMeta {
        labels.insert(LABEL_SERVICE_NAME.to_owned(), owner.name().to_owned());
        labels.insert(LABEL_MANAGED_BY.to_owned(), self.managed_by.to_owned());
        ObjectMeta {
            namespace: Some(owner.namespace().to_owned()),
            generate_name: Some(format!("{}-", owner.name())),
            labels: Some(labels),
            owner_references: Some(vec![controller_ref(owner)]),
            ..ObjectMeta::default()
        }
    }

    pub(super) async fn delete(
        &self,
        context: &ReconcileContext,
        slice: &EndpointSlice,
    ) -> Result<(), Error> {
        context.delete(&self.lister, &slice.key(), &delete_options(slice.uid())).await
    }
}

/// Creates, updates and deletes a Service's slices of one IP family.
pub(super) async fn reconcile(
    context: &ReconcileContext,
    slices: &ManagedSlices,
    service: &Service,
    family: &str,
    backends: &[Backend],
    zones: Zones<'_>,
) -> Result<(), Error> {
    let mut existing = slices.of_service(&service.key())?;
    existing.retain(|slice| slice.address_type == family);
    // Those of an earlier Service of this name may be garbage collected at any time.
    let (existing, foreign): (Vec<_>, Vec<_>) = existing.into_iter().partition(|slice| {
        items(&slice.metadata.owner_references).iter().any(|owner| owner.uid == service.uid())
    });
    let metadata = slices.metadata(service, inherited_labels(service));
    let desired = distribute(&existing, backends, zones);
    limits::check_slices(desired.len(), &metadata)?;
    limits::check_ports(desired.iter().map(|slice| slice.ports.len()).sum())?;
    let allowance = Allowance::new(&slices.lister, service.namespace());
    let kept: HashSet<usize> = desired.iter().filter_map(|slice| slice.index).collect();
    let mut surplus: Vec<usize> = (0..existing.len()).filter(|index| !kept.contains(index)).collect();
    // Once a new slice is refused no other is tried, and those that exist are still kept up to date.
    let (mut created, mut changed) = (Ok(()), Ok(()));
    for DesiredSlice { index, ports, endpoints } in desired {
        // The garbage collector would delete a new one again.
        if index.is_none() && (service.is_deleting() || created.is_err()) {
            continue;
        }
        let update = |slice: &mut EndpointSlice| {
            (slice.endpoints, slice.ports) = (Some(endpoints.clone()), Some(ports.to_vec()));
            slice.metadata.labels.clone_from(&metadata.labels);
            Ok(())
        };
        let known = match index {
            Some(index) => &existing[index],
            None => {
                let mut new = EndpointSlice {
                    metadata: metadata.clone(),
                    address_type: family.to_owned(),
                    ..EndpointSlice::default()
                };
                created = update(&mut new).and_then(|()| allowance.take(new.encode().len()));
                if created.is_err() {
                    continue;
                }
                // One update in place of a creation and a deletion, of which only the second might succeed.
                let Some(index) = surplus.pop() else {
                    created = context.create(&slices.lister, &new).await.map(drop);
                    continue;
                };
                &existing[index]
            }
        };
        if index.is_none() || items(&known.endpoints) != endpoints || known.metadata.labels != metadata.labels
        {
            changed = changed.and(context.modify(&slices.lister, known, update).await.map(drop));
        }
    }
    let replaced = if created.is_ok() && !service.is_deleting() { foreign.as_slice() } else { &[] };
    let obsolete: Vec<_> = surplus.iter().map(|index| &existing[*index]).chain(replaced).collect();
    for slice in obsolete {
        changed = changed.and(slices.delete(context, slice).await);
    }
    created.and(changed)
}

#[derive(Debug)]
struct DesiredSlice<'a> {
    /// The existing slice to update, if any.
    index: Option<usize>,
    ports: &'a [EndpointPort],
    endpoints: Vec<Endpoint>,
}

/// Upstream: `k8s.io/endpointslice/trafficdist`.
fn hints(backend: &Backend, zone: Option<&str>) -> Option<EndpointHints> {
    if let Some(name) = backend.hinted_zone.clone() {
        return Some(EndpointHints { for_zones: Some(vec![ForZone { name }]), for_nodes: None });
    }
    let preference = backend.preference.filter(|_| backend.ready)?;
    let node = backend.node_name.clone().filter(|_| preference == Preference::SameNode);
    let hints = EndpointHints {
        for_zones: zone.map(|zone| vec![ForZone { name: zone.to_owned() }]),
        for_nodes: node.map(|name| vec![ForNode { name }]),
    };
    (hints != EndpointHints::default()).then_some(hints)
}

fn endpoint(backend: &Backend, zones: Zones<'_>) -> Endpoint {
    let zone = backend.node_name.as_deref().and_then(zones);
    Endpoint {
        addresses: vec![backend.address.clone()],
        conditions: Some(EndpointConditions {
            ready: Some(backend.ready),
            serving: Some(backend.serving),
            terminating: Some(backend.terminating),
        }),
        target_ref: Some(backend.target_ref.clone()),
        hostname: backend.hostname.clone(),
        node_name: backend.node_name.clone(),
        hints: hints(backend, zone.as_deref()),
        zone,
        ..Endpoint::default()
    }
}

/// Distributes backends over the existing slices and as many new ones as needed. Existing slices that the result
/// does not name are surplus.
fn distribute<'a>(
    existing: &'a [EndpointSlice],
    backends: &'a [Backend],
    zones: Zones<'_>,
) -> Vec<DesiredSlice<'a>> {
    let mut slices = Vec::new();
    for (ports, backends) in group_by_ports(backends) {
        slices.extend(fill(
            existing,
            ports,
            backends.iter().map(|backend| endpoint(backend, zones)).collect(),
        ));
    }
    if slices.is_empty() {
        // A placeholder shows clients that there are no endpoints.
        let ports = existing.first().map(|slice| items(&slice.ports)).unwrap_or_default();
        slices.push(DesiredSlice { index: existing.first().map(|_| 0), ports, endpoints: Vec::new() });
    }
    slices
}

/// The slices for endpoints that have the same ports. Upstream: `reconcileByPortMapping`.
fn fill<'a>(
    existing: &[EndpointSlice],
    ports: &'a [EndpointPort],
    mut endpoints: Vec<Endpoint>,
) -> Vec<DesiredSlice<'a>> {
    fn pod_uid(endpoint: &Endpoint) -> Option<&str> {
        endpoint.target_ref.as_ref()?.uid.as_deref()
    }
    let desired = |index, endpoints| DesiredSlice { index, ports, endpoints };
    let (mut slices, mut emptied) = (Vec::new(), Vec::new());
    for (index, slice) in existing.iter().enumerate().filter(|(_, slice)| items(&slice.ports) == ports) {
        let members: HashSet<&str> = items(&slice.endpoints).iter().filter_map(pod_uid).collect();
        let stays = |endpoint: &mut Endpoint| pod_uid(endpoint).is_some_and(|uid| members.contains(uid));
        let staying: Vec<Endpoint> = endpoints.extract_if(.., stays).collect();
        match staying.is_empty() {
            true => emptied.push(index),
            false => slices.push(desired(Some(index), staying)),
        }
    }
    // Filling the fullest first changes and creates the fewest slices.
    slices.sort_by_key(|slice| Reverse(slice.endpoints.len()));
    for slice in &mut slices {
        let room = MAX_ENDPOINTS_PER_SLICE.saturating_sub(slice.endpoints.len()).min(endpoints.len());
        slice.endpoints.extend(endpoints.drain(..room));
    }
    let mut emptied = emptied.into_iter();
    slices.extend(
        endpoints.chunks(MAX_ENDPOINTS_PER_SLICE).map(|chunk| desired(emptied.next(), chunk.to_vec())),
    );
    slices
}

#[cfg(test)]
mod tests {
    use skiff_kube::core::ObjectReference;

    use super::*;

    fn backends(numbers: impl Iterator<Item = usize>) -> Vec<Backend> {
        let ports: std::sync::Arc<[_]> = [EndpointPort { port: Some(80), ..EndpointPort::default() }].into();
        let backend = |number: usize| Backend {
            address: format!("10.0.0.{number}"),
            ready: true,
            serving: true,
            target_ref: ObjectReference { uid: Some(number.to_string()), ..ObjectReference::default() },
            ports: ports.clone(),
            ..Backend::default()
        };
        numbers.map(backend).collect()
    }

    #[test]
    fn a_change_of_one_pod_changes_one_slice() {
        let (before, after) = (backends(0..250), backends((1..250).chain([300])));
        let first = distribute(&[], &before, &|_| None);
        assert_eq!(first.iter().map(|slice| slice.endpoints.len()).collect::<Vec<_>>(), [100, 100, 50]);
        let stored = |slice: DesiredSlice| EndpointSlice {
            ports: Some(slice.ports.to_vec()),
            endpoints: Some(slice.endpoints),
            ..EndpointSlice::default()
        };
        let existing: Vec<_> = first.into_iter().map(stored).collect();
        let later = distribute(&existing, &after, &|_| None);
        let changed = |slice: &&DesiredSlice| {
            slice.index.is_none_or(|index| items(&existing[index].endpoints) != slice.endpoints)
        };
        assert_eq!(
            later.iter().filter(changed).count(),
            1,
            "the slice that lost an endpoint gets the new one"
        );
        assert_eq!(later.iter().map(|slice| slice.endpoints.len()).sum::<usize>(), 250);
        let empty = distribute(&existing, &[], &|_| None);
        assert_eq!((empty.len(), empty[0].index, empty[0].endpoints.len()), (1, Some(0), 0));
    }
}
