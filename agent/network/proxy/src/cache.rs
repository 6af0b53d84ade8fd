//! The objects that the proxy has seen, and which Services they have changed.
//!
//! Upstream: `pkg/proxy/config`, `EndpointSliceCache` and `NodeManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{Node, Service};
use skiff_kube::shared_informer::Changes;
use skiff_kube::{Object, ObjectKey};
use skiff_nftables::Family;

use crate::config::Config;
use crate::endpoints::Topology;
use crate::service::{self, Environment, Plan};

const SERVICE_NAME: &str = "kubernetes.io/service-name";
const ZONE: &str = "topology.kubernetes.io/zone";
/// The cluster autoscaler's taint of a node that it is about to remove.
const TO_BE_DELETED: &str = "ToBeDeletedByClusterAutoscaler";

/// The inputs of every Service's plan.
#[derive(Default)]
pub(crate) struct Cache {
    /// The Services to plan again.
    pub(crate) dirty: BTreeSet<ObjectKey>,
    /// Whether this node's Node exists and is not on its way out.
    pub(crate) node_eligible: bool,
    config: Arc<Config>,
    services: BTreeMap<ObjectKey, Arc<Service>>,
    slices: BTreeMap<ObjectKey, Arc<EndpointSlice>>,
    /// By Service, sorted by name.
    service_slices: BTreeMap<ObjectKey, Vec<Arc<EndpointSlice>>>,
    load_balancers: BTreeSet<ObjectKey>,
    topology: Topology,
    /// By Node; those of the host's interfaces under `None`.
    addresses: BTreeMap<Option<String>, BTreeSet<IpAddr>>,
    all_addresses: BTreeSet<IpAddr>,
}

fn owner(slice: &EndpointSlice) -> Option<ObjectKey> {
    Some(ObjectKey::new(slice.namespace(), slice.label(SERVICE_NAME)?))
}

impl Cache {
    pub(crate) fn new(config: Arc<Config>) -> Cache {
        let topology = Topology { node_name: config.node_name.clone(), ..Topology::default() };
        Cache { config, topology, ..Cache::default() }
    }

    pub(crate) fn service(&self, key: &ObjectKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    pub(crate) fn has_load_balancers(&self) -> bool {
        let mut specs = self.services.values().filter_map(|service| service.spec.as_ref());
        specs.any(|spec| spec.type_.as_deref() == Some("LoadBalancer"))
    }

    pub(crate) fn plan(&self, service: &Service, key: &ObjectKey, family: Family) -> Plan {
        let environment = Environment {
            config: &self.config,
            topology: &self.topology,
            node_addresses: &self.all_addresses,
            load_balancer: self.load_balancers.contains(key),
        };
        service::plan(service, self.service_slices.get(key).map_or(&[], Vec::as_slice), family, &environment)
    }

    pub(crate) fn update_services(&mut self, changes: Changes<Service>) {
        for (key, service) in changes {
            self.dirty.insert(key.clone());
            match service {
                Some(service) => self.services.insert(key, service),
                None => self.services.remove(&key),
            };
        }
    }

    pub(crate) fn update_slices(&mut self, changes: Changes<EndpointSlice>) {
        for (key, slice) in changes {
            // The label may have changed.
            if let Some(service) = self.slices.remove(&key).and_then(|old| owner(&old)) {
                let mut slices = self.service_slices.remove(&service).unwrap_or_default();
                slices.retain(|slice| slice.name() != key.name);
                if !slices.is_empty() {
                    self.service_slices.insert(service.clone(), slices);
                }
                self.dirty.insert(service);
            }
            if let Some(slice) = slice
                && let Some(service) = owner(&slice)
            {
                let slices = self.service_slices.entry(service.clone()).or_default();
                slices.insert(slices.partition_point(|other| other.name() < slice.name()), slice.clone());
                self.slices.insert(key, slice);
                self.dirty.insert(service);
            }
        }
    }

    pub(crate) fn update_nodes(&mut self, changes: Changes<Node>) {
        let mut moved = false;
        for (key, node) in changes {
            if key.name == self.config.node_name {
                self.update_own_node(node.as_deref());
            }
            let addresses = node.as_ref().and_then(|node| node.status.as_ref()?.addresses.as_ref());
            let addresses = addresses.into_iter().flatten().filter_map(|entry| entry.address.parse().ok());
            moved |= self.set_addresses(Some(key.name), addresses.collect());
        }
        if moved {
            self.collect_addresses();
        }
    }

    fn update_own_node(&mut self, node: Option<&Node>) {
        let spec = node.and_then(|node| node.spec.as_ref());
        let mut taints = spec.into_iter().flat_map(|spec| spec.taints.iter().flatten());
        self.node_eligible =
            node.is_some_and(|node| !node.is_deleting()) && !taints.any(|taint| taint.key == TO_BE_DELETED);
        let Some(node) = node else { return };
        let cidrs = spec.into_iter().flat_map(|spec| spec.pod_cidrs.iter().flatten());
        let topology = Topology {
            node_name: self.config.node_name.clone(),
            zone: node.label(ZONE).map(str::to_owned),
            pod_cidrs: cidrs.filter_map(|cidr| cidr.parse().ok()).collect(),
        };
        if topology != self.topology {
            self.topology = topology;
            self.dirty.extend(self.services.keys().cloned());
        }
    }

    pub(crate) fn set_load_balancers(&mut self, services: BTreeSet<ObjectKey>) {
        self.dirty.extend(self.load_balancers.symmetric_difference(&services).cloned());
        self.load_balancers = services;
    }

    pub(crate) fn set_local_addresses(&mut self, mut addresses: BTreeSet<IpAddr>) {
        // Each pod's veth brings a link-local one.
        addresses.retain(|address| !service::is_special(*address));
        if self.set_addresses(None, addresses) {
            self.collect_addresses();
        }
    }

    /// Whether they have changed.
    fn set_addresses(&mut self, node: Option<String>, addresses: BTreeSet<IpAddr>) -> bool {
        let changed = self.addresses.remove(&node).unwrap_or_default() != addresses;
        if !addresses.is_empty() {
            self.addresses.insert(node, addresses);
        }
        changed
    }

    fn collect_addresses(&mut self) {
        self.all_addresses = self.addresses.values().flatten().copied().collect();
        let reserved =
            |port: i32| u16::try_from(port).is_ok_and(|port| self.config.reserved_ports.contains(&port));
        for (key, service) in &self.services {
            if service
                .spec
                .iter()
                .flat_map(|spec| spec.ports.iter().flatten())
                .any(|port| reserved(port.port))
            {
                self.dirty.insert(key.clone());
            }
        }
    }
}
