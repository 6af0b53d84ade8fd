//! A node's limits on Services and their ports. The namespace that asks for most bears them.

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use skiff_kube::Object;
use skiff_kube::core::Service;

use crate::annotation::{MAX_PORTS, MAX_SERVICES};
use crate::port::load_balancer_ports;

/// Takes out and returns what is beyond the limits; of a namespace, its last Services.
pub(crate) fn shed(services: &mut Vec<Arc<Service>>) -> Vec<Arc<Service>> {
    let ports = |service: &Service| load_balancer_ports(service).count();
    let mut excess: Vec<_> = services.extract_if(.., |service| ports(service) > MAX_PORTS).collect();
    excess.extend(shed_by(services, MAX_SERVICES, |_| 1));
    excess.extend(shed_by(services, MAX_PORTS, ports));
    excess
}

fn shed_by(
    services: &mut Vec<Arc<Service>>,
    limit: usize,
    cost: impl Fn(&Service) -> usize,
) -> Vec<Arc<Service>> {
    let (mut total, mut used, mut heap) = (0, BTreeMap::<&str, usize>::new(), BinaryHeap::new());
    for (index, service) in services.iter().enumerate() {
        let (cost, used) = (cost(service), used.entry(service.namespace()).or_default());
        (total, *used) = (total + cost, *used + cost);
        heap.push((*used, index, cost));
    }
    let mut is_excess = vec![false; services.len()];
    while total > limit
        && let Some((_, index, cost)) = heap.pop()
    {
        (total, is_excess[index]) = (total - cost, true);
    }
    let mut is_excess = is_excess.into_iter();
    services.extract_if(.., |_| is_excess.next() == Some(true)).collect()
}
