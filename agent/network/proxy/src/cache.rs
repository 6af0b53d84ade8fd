//! The objects that the proxy has seen, and which Services they have changed.
//!
//! Upstream: `pkg/proxy/config`, `EndpointSliceCache` and `NodeManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{Node, Service, ServiceSpec};
use skiff_kube::shared_informer::Changes;
use skiff_kube::{Object, ObjectKey};
use skiff_nftables::Family;
use skiff_nftables::sockets::Listener;

use crate::config::Config;
use crate::endpoints::Topology;
use crate::offline;
use crate::service::{self, Environment, Plan};
use crate::sockets::Sockets;

const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Marks a slice that is for DNS alone.
const HEADLESS: &str = "service.kubernetes.io/headless";
const ZONE: &str = "topology.kubernetes.io/zone";
/// Where the overlay's packets to a Node go.
const OVERLAY_ADDRESSES: [&str; 2] =
    ["flannel.alpha.coreos.com/public-ip", "flannel.alpha.coreos.com/public-ipv6"];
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
    /// By Node.
    addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    node_addresses: BTreeSet<IpAddr>,
    local_addresses: BTreeSet<IpAddr>,
    /// The Services with more than a cluster IP.
    exposed: BTreeSet<ObjectKey>,
    sockets: Sockets,
    /// Whether an exposed Service has changed since the host's sockets were read.
    pub(crate) needs_sockets: bool,
}

fn has_external_ips(spec: &ServiceSpec) -> bool {
    spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty())
}

fn is_exposed(spec: &ServiceSpec) -> bool {
    has_external_ips(spec) || matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"))
}

fn has_port(spec: &ServiceSpec, ports: &BTreeSet<u16>) -> bool {
    let mut numbers = spec.ports.iter().flatten().flat_map(|port| [port.port, port.node_port.unwrap_or(0)]);
    numbers.any(|number| u16::try_from(number).is_ok_and(|number| ports.contains(&number)))
}

/// The Service whose traffic goes to a slice's endpoints.
fn owner(slice: &EndpointSlice) -> Option<ObjectKey> {
    let name = slice.label(SERVICE_NAME).filter(|_| slice.label(HEADLESS).is_none())?;
    Some(ObjectKey::new(slice.namespace(), name))
}

impl Cache {
    pub(crate) fn new(config: Arc<Config>) -> Cache {
        let topology = Topology { node_name: config.node_name.clone(), ..Topology::default() };
        Cache {
            node_addresses: config.node_ips.iter().copied().collect(),
            config,
            topology,
            ..Cache::default()
        }
    }

    pub(crate) fn service(&self, key: &ObjectKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    pub(crate) fn has_load_balancers(&self) -> bool {
        let mut specs = self.services.values().filter_map(|service| service.spec.as_ref());
        specs.any(|spec| spec.type_.as_deref() == Some("LoadBalancer"))
    }

    pub(crate) fn has_exposed(&self) -> bool {
        !self.exposed.is_empty()
    }

    /// Whether an address is a Node's, or this host's.
    pub(crate) fn is_node_address(&self, address: IpAddr) -> bool {
        self.node_addresses.contains(&address) || self.local_addresses.contains(&address)
    }

    fn environment(&self, key: &ObjectKey) -> Environment<'_> {
        Environment {
            config: &self.config,
            topology: &self.topology,
            node_addresses: &self.node_addresses,
            local_addresses: &self.local_addresses,
            sockets: &self.sockets,
            load_balancer: self.load_balancers.contains(key),
        }
    }

    fn slices_of(&self, key: &ObjectKey) -> &[Arc<EndpointSlice>] {
        self.service_slices.get(key).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn plan(&self, service: &Service, key: &ObjectKey, family: Family) -> Plan {
        let slices = self.slices_of(key);
        let substitutes = (*key == offline::api_service()).then(|| {
            offline::api_slices(&self.config, slices, &self.local_addresses, &self.topology.pod_cidrs)
        });
        service::plan(
            service,
            substitutes.flatten().as_deref().unwrap_or(slices),
            family,
            &self.environment(key),
        )
    }

    /// The entries that a Service counts for, in all families. The API's is every namespace's, and counts for none.
    pub(crate) fn demand(&self, key: &ObjectKey) -> usize {
        let Some(service) = self.service(key).filter(|_| *key != offline::api_service()) else { return 0 };
        let demand = |family| service::demand(service, self.slices_of(key), family, &self.environment(key));
        Family::ALL.into_iter().map(demand).sum()
    }

    /// A Service's creationTimestamp.
    pub(crate) fn created(&self, key: &ObjectKey) -> i64 {
        let created = self.service(key).and_then(|service| service.metadata.creation_timestamp.as_ref());
        created.map_or(0, |time| time.0.as_second())
    }

    pub(crate) fn update_services(&mut self, changes: Changes<Service>) {
        for (key, service) in changes {
            self.dirty.insert(key.clone());
            if service.as_ref().and_then(|service| service.spec.as_ref()).is_some_and(is_exposed) {
                self.exposed.insert(key.clone());
                self.needs_sockets = true;
            } else if self.exposed.remove(&key) && self.exposed.is_empty() {
                self.sockets = Sockets::default();
            }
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
                if let Ok(index) = slices.binary_search_by(|slice| slice.name().cmp(&key.name)) {
                    slices.remove(index);
                }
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
            let addresses = addresses.into_iter().flatten().map(|entry| entry.address.as_str());
            let overlay = OVERLAY_ADDRESSES.iter().filter_map(|name| node.as_ref()?.annotation(name));
            let addresses: BTreeSet<IpAddr> =
                addresses.chain(overlay).filter_map(|text| text.parse().ok()).collect();
            moved |= self.addresses.remove(&key.name).unwrap_or_default() != addresses;
            if !addresses.is_empty() {
                self.addresses.insert(key.name, addresses);
            }
        }
        if moved {
            self.node_addresses =
                self.addresses.values().flatten().chain(&self.config.node_ips).copied().collect();
            self.touch_exposed(|_| true);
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
        self.needs_sockets = true;
    }

    pub(crate) fn set_local_addresses(&mut self, mut addresses: BTreeSet<IpAddr>) {
        // Each pod's veth brings a link-local one.
        addresses.retain(|address| !service::is_special(*address));
        if self.local_addresses != addresses {
            self.local_addresses = addresses;
            self.touch_exposed(|_| true);
            self.dirty.insert(offline::api_service());
        }
    }

    pub(crate) fn set_sockets(&mut self, scan: BTreeSet<Listener>) {
        let ports = self.sockets.update(scan);
        if !ports.is_empty() {
            self.touch_exposed(|spec| has_port(spec, &ports));
        }
    }

    /// Marks the Services that have one of these ports at an external IP.
    pub(crate) fn touch_external_ips(&mut self, ports: &BTreeSet<u16>) {
        if !ports.is_empty() {
            self.touch_exposed(|spec| has_external_ips(spec) && has_port(spec, ports));
        }
    }

    fn touch_exposed(&mut self, is_affected: impl Fn(&ServiceSpec) -> bool) {
        let spec = |key: &ObjectKey| self.services.get(key)?.spec.as_ref();
        self.dirty.extend(self.exposed.iter().filter(|key| spec(key).is_some_and(&is_affected)).cloned());
    }
}
