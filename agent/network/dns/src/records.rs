//! What DNS needs of Services, EndpointSlices and Nodes, kept by the change. CoreDNS: `plugin/kubernetes/object`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::{Object, ObjectKey, core};

use crate::name;

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// The cluster's objects. The key of a Service is `NAME.NAMESPACE`, as in a query.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Records {
    services: BTreeMap<Box<str>, Service>,
    /// By the key of their Service, which may come later; sorted by name.
    slices: BTreeMap<Box<str>, Vec<Slice>>,
    nodes: BTreeMap<Box<str>, Box<[IpAddr]>>,
    /// The key of each slice's Service.
    #[serde(skip)]
    owners: BTreeMap<ObjectKey, Box<str>>,
    #[serde(skip)]
    index: Index,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Service {
    /// Empty for a headless one.
    pub(crate) cluster_ips: Box<[IpAddr]>,
    pub(crate) ports: Box<[Port]>,
    pub(crate) external_name: Option<Box<str>>,
    publish_not_ready: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Port {
    pub(crate) name: Box<str>,
    /// In lower case.
    pub(crate) protocol: Box<str>,
    pub(crate) number: u16,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Slice {
    name: Box<str>,
    ports: Box<[Port]>,
    endpoints: Box<[Endpoint]>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    pub(crate) address: IpAddr,
    pub(crate) hostname: Option<Box<str>>,
    ready: bool,
}

/// Names what one object adds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKey {
    Service(Box<str>),
    /// The key of its Service, and its name.
    Slice(Box<str>, Box<str>),
    Node(Box<str>),
}

/// An [`EntryKey`] with its value; `None` deletes.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) enum Entry {
    Service(Box<str>, Option<Service>),
    Slice(Box<str>, Box<str>, Option<Slice>),
    Node(Box<str>, Option<Box<[IpAddr]>>),
}

/// Counts, since several objects may give the same entry.
#[derive(Default)]
struct Index {
    namespaces: BTreeMap<Box<str>, i32>,
    /// Cluster IPs and endpoints, with the key of their Service.
    addresses: BTreeMap<(IpAddr, Arc<str>), i32>,
}

impl Index {
    fn count<K: Ord + Clone>(counts: &mut BTreeMap<K, i32>, key: K, by: i32) {
        let count = counts.entry(key.clone()).or_default();
        *count += by;
        if *count == 0 {
            counts.remove(&key);
        }
    }

    fn count_service(&mut self, key: &str, service: &Service, by: i32) {
        Index::count(&mut self.namespaces, key.rsplit('.').next().unwrap_or_default().into(), by);
        for address in &service.cluster_ips {
            Index::count(&mut self.addresses, (*address, key.into()), by);
        }
    }

    fn count_slice(&mut self, key: &str, slice: &Slice, by: i32) {
        let key = Arc::<str>::from(key);
        for endpoint in &slice.endpoints {
            Index::count(&mut self.addresses, (endpoint.address, key.clone()), by);
        }
    }
}

/// Each `set_` method takes `None` for an object that is gone, and returns the entries that changed.
impl Records {
    pub(crate) fn get(&self, key: EntryKey) -> Entry {
        match key {
            EntryKey::Service(key) => Entry::Service(key.clone(), self.services.get(&key).cloned()),
            EntryKey::Node(key) => Entry::Node(key.clone(), self.nodes.get(&key).cloned()),
            EntryKey::Slice(owner, name) => {
                let slices = self.slices.get(&owner).map_or(&[][..], Vec::as_slice);
                let position = slices.binary_search_by(|slice| slice.name.cmp(&name));
                Entry::Slice(owner, name, position.ok().map(|position| slices[position].clone()))
            }
        }
    }

    pub(crate) fn put(&mut self, entry: Entry) {
        match entry {
            Entry::Service(key, new) => {
                if let Some(old) = self.services.remove(&key) {
                    self.index.count_service(&key, &old, -1);
                }
                if let Some(new) = new {
                    self.index.count_service(&key, &new, 1);
                    self.services.insert(key, new);
                }
            }
            Entry::Slice(owner, name, new) => {
                let mut slices = self.slices.remove(&owner).unwrap_or_else(|| Vec::with_capacity(1));
                let found = slices.binary_search_by(|slice| slice.name.cmp(&name));
                let (Ok(position) | Err(position)) = found;
                new.iter().for_each(|new| self.index.count_slice(&owner, new, 1));
                for old in slices.splice(position..position + usize::from(found.is_ok()), new) {
                    self.index.count_slice(&owner, &old, -1);
                }
                if !slices.is_empty() {
                    self.slices.insert(owner, slices);
                }
            }
            Entry::Node(key, Some(addresses)) => _ = self.nodes.insert(key, addresses),
            Entry::Node(key, None) => _ = self.nodes.remove(&key),
        }
    }

    fn set(&mut self, entries: impl IntoIterator<Item = Entry>) -> Vec<EntryKey> {
        let mut changed = Vec::new();
        for entry in entries {
            let key = match &entry {
                Entry::Service(key, _) => EntryKey::Service(key.clone()),
                Entry::Slice(owner, name, _) => EntryKey::Slice(owner.clone(), name.clone()),
                Entry::Node(key, _) => EntryKey::Node(key.clone()),
            };
            if self.get(key.clone()) != entry {
                self.put(entry);
                changed.push(key);
            }
        }
        changed
    }

    pub(crate) fn set_service(&mut self, key: &ObjectKey, service: Option<&core::Service>) -> Vec<EntryKey> {
        self.set([Entry::Service(
            format!("{}.{}", key.name, key.namespace).into(),
            service.and_then(Service::of),
        )])
    }

    pub(crate) fn set_slice(&mut self, key: &ObjectKey, slice: Option<&EndpointSlice>) -> Vec<EntryKey> {
        let service = slice.and_then(|slice| slice.label(SERVICE_NAME_LABEL));
        let owner = service.map(|service| Box::<str>::from(format!("{service}.{}", key.namespace)));
        let former = self.owners.remove(key).filter(|former| Some(former) != owner.as_ref());
        self.owners.extend(owner.clone().map(|owner| (key.clone(), owner)));
        let entry = |owner, slice| Entry::Slice(owner, key.name.as_str().into(), slice);
        let new = owner.map(|owner| entry(owner, slice.map(Slice::of)));
        self.set(former.map(|former| entry(former, None)).into_iter().chain(new))
    }

    /// As in K3s's `NodeHosts`, a node's name has its internal addresses.
    pub(crate) fn set_node(&mut self, key: &ObjectKey, node: Option<&core::Node>) -> Vec<EntryKey> {
        let addresses = node.and_then(|node| node.status.as_ref()?.addresses.as_ref()).into_iter().flatten();
        let internal = addresses.filter(|address| address.type_ == "InternalIP");
        let new: Box<[IpAddr]> = internal.filter_map(|address| address.address.parse().ok()).collect();
        self.set([Entry::Node(key.name.as_str().into(), Some(new).filter(|new| !new.is_empty()))])
    }

    /// Makes records that were deserialized fit for lookups.
    pub(crate) fn reindex(&mut self) {
        self.index = Index::default();
        for (key, service) in &self.services {
            self.index.count_service(key, service, 1);
        }
        for (key, slices) in &mut self.slices {
            slices.sort_by(|one, other| one.name.cmp(&other.name));
            slices.iter().for_each(|slice| self.index.count_slice(key, slice, 1));
        }
    }

    pub(crate) fn service(&self, key: &str) -> Option<&Service> {
        self.services.get(key)
    }

    /// Whether any Service is in it.
    pub(crate) fn has_namespace(&self, namespace: &str) -> bool {
        self.index.namespaces.contains_key(namespace)
    }

    /// The endpoints that a Service publishes, each with its ports. One may be in two slices for a while.
    pub(crate) fn endpoints(&self, key: &str) -> impl Iterator<Item = (&Endpoint, &[Port])> {
        let service = self.service(key).filter(|service| service.external_name.is_none());
        let all = service.is_some_and(|service| service.publish_not_ready);
        service.and(self.slices.get(key)).into_iter().flatten().flat_map(move |slice| {
            let published = slice.endpoints.iter().filter(move |endpoint| all || endpoint.ready);
            published.map(|endpoint| (endpoint, &*slice.ports))
        })
    }

    /// The keys of the Services that have an address as cluster IP or endpoint.
    pub(crate) fn services_at(&self, address: IpAddr) -> impl Iterator<Item = &str> {
        let from = self.index.addresses.range((address, Arc::<str>::default())..);
        from.map_while(move |((at, key), _)| (*at == address).then_some(&**key))
    }

    pub(crate) fn node(&self, name: &str) -> Option<&[IpAddr]> {
        self.nodes.get(name).map(|addresses| &**addresses)
    }

    pub(crate) fn nodes_at(&self, address: IpAddr) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter(move |(_, addresses)| addresses.contains(&address)).map(|(name, _)| &**name)
    }
}

impl Service {
    fn of(service: &core::Service) -> Option<Service> {
        let spec = service.spec.as_ref()?;
        let external_name = match spec.type_.as_deref() {
            Some("ExternalName") => Some(name::normalize(spec.external_name.as_ref()?)?.into()),
            _ => None,
        };
        let cluster_ips = spec.cluster_ips.as_deref().unwrap_or(spec.cluster_ip.as_slice());
        let ports = spec.ports.iter().flatten();
        Some(Service {
            cluster_ips: cluster_ips.iter().filter_map(|address| address.parse().ok()).collect(),
            ports: ports
                .filter_map(|port| Port::new(port.name.as_deref(), port.protocol.as_deref(), port.port))
                .collect(),
            external_name,
            publish_not_ready: spec.publish_not_ready_addresses == Some(true),
        })
    }
}

impl Port {
    fn new(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<Port> {
        Some(Port {
            name: name.unwrap_or_default().into(),
            protocol: protocol.unwrap_or("TCP").to_ascii_lowercase().into(),
            number: number.try_into().ok()?,
        })
    }
}

impl Slice {
    fn of(slice: &EndpointSlice) -> Slice {
        let ports = slice.ports.iter().flatten();
        let endpoints = slice.endpoints.iter().flatten().flat_map(|endpoint| {
            endpoint.addresses.iter().filter_map(|address| {
                Some(Endpoint {
                    address: address.parse().ok()?,
                    hostname: endpoint.hostname.as_deref().filter(|name| !name.is_empty()).map(Box::from),
                    ready: endpoint.conditions.as_ref().and_then(|conditions| conditions.ready)
                        != Some(false),
                })
            })
        });
        Slice {
            name: slice.name().into(),
            ports: ports
                .filter_map(|port| Port::new(port.name.as_deref(), port.protocol.as_deref(), port.port?))
                .collect(),
            endpoints: endpoints.collect(),
        }
    }
}

impl Endpoint {
    /// Its label below its Service's name.
    pub(crate) fn label(&self) -> String {
        self.hostname.as_deref().map_or_else(|| name::dashed(self.address), str::to_owned)
    }
}
