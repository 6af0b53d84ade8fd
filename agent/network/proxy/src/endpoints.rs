//! Chooses the endpoints of a Service's port. Upstream: `pkg/proxy/topology.go` and `endpointslicecache.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use skiff_kube::api::discovery::v1::{self as discovery, EndpointHints, EndpointSlice};
use skiff_nftables::Family;

use crate::metrics;
use crate::problem::Problem;
use crate::route::{self, Backends, Protocol};

/// Where this node is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) node_name: String,
    pub(crate) zone: Option<String>,
    pub(crate) pod_cidrs: Vec<IpNet>,
}

/// An endpoint, as this node sees it.
#[derive(Clone, Copy)]
struct Endpoint {
    ready: bool,
    serving: bool,
    terminating: bool,
    local: bool,
    /// Whether it has hints for nodes, and if so whether one is for this node.
    node_hint: Option<bool>,
    zone_hint: Option<bool>,
}

impl Endpoint {
    fn new(endpoint: &discovery::Endpoint, topology: &Topology) -> Endpoint {
        let conditions = endpoint.conditions.clone().unwrap_or_default();
        let ready = conditions.ready.unwrap_or(true);
        let none = EndpointHints::default();
        let hints = endpoint.hints.as_ref().unwrap_or(&none);
        let nodes = hints.for_nodes.as_ref().filter(|nodes| !nodes.is_empty());
        let zones = hints.for_zones.as_ref().filter(|zones| !zones.is_empty());
        Endpoint {
            ready,
            serving: ready || conditions.serving.unwrap_or(true),
            terminating: conditions.terminating.unwrap_or(false),
            local: endpoint.node_name.as_ref() == Some(&topology.node_name),
            node_hint: nodes.map(|nodes| nodes.iter().any(|node| node.name == topology.node_name)),
            zone_hint: zones.map(|zones| zones.iter().any(|zone| Some(&zone.name) == topology.zone.as_ref())),
        }
    }

    fn is_draining(&self) -> bool {
        self.serving && self.terminating
    }

    /// Which of two entries for one address counts: a new pod may have the address of one that terminates.
    fn precedence(&self) -> impl Ord + use<> {
        (self.ready, self.is_draining(), self.local)
    }
}

/// The slices that have a port, each with its number for it.
type PortSlices<'a> = Vec<(&'a EndpointSlice, i32)>;

/// A Service's slices of one family.
pub(crate) fn of_family(
    slices: &[Arc<EndpointSlice>],
    family: Family,
) -> impl Iterator<Item = &EndpointSlice> {
    slices.iter().map(|slice| &**slice).filter(move |slice| slice.address_type == metrics::label(family))
}

/// Those slices by the name and protocol of each of their ports.
pub(crate) fn by_port(
    slices: &[Arc<EndpointSlice>],
    family: Family,
) -> BTreeMap<(&str, Protocol), PortSlices<'_>> {
    let mut index = BTreeMap::<_, PortSlices>::new();
    for slice in of_family(slices, family).filter(|slice| slice.endpoints.iter().any(|all| !all.is_empty())) {
        for port in slice.ports.iter().flatten() {
            if let Some((protocol, number)) = Protocol::parse(port.protocol.as_deref()).zip(port.port) {
                index
                    .entry((port.name.as_deref().unwrap_or_default(), protocol))
                    .or_default()
                    .push((slice, number));
            }
        }
    }
    index
}

/// The endpoints of one port in one family.
pub(crate) struct Endpoints(BTreeMap<SocketAddr, Endpoint>);

impl Endpoints {
    /// The first `limit` of a port's slices.
    pub(crate) fn of_port(
        slices: &[(&EndpointSlice, i32)],
        limit: usize,
        family: Family,
        topology: &Topology,
        problems: &mut BTreeSet<Problem>,
    ) -> Endpoints {
        let (mut found, mut read) = (BTreeMap::new(), 0);
        for &(slice, number) in slices {
            let Some(port) = route::port(number) else {
                problems.insert(Problem::invalid("EndpointSlice port", number));
                continue;
            };
            for endpoint in slice.endpoints.iter().flatten() {
                read += 1;
                if read > limit {
                    problems.insert(Problem::Limit { what: "endpoints for each port", limit });
                    return Endpoints(found);
                }
                // The API gives no meaning to further addresses.
                let Some(text) = endpoint.addresses.first() else { continue };
                let Some(ip) = text.parse().ok().filter(|ip| Family::of(*ip) == family) else {
                    problems.insert(Problem::invalid("endpoint address", text));
                    continue;
                };
                let endpoint = Endpoint::new(endpoint, topology);
                let kept = found.entry(SocketAddr::new(ip, port)).or_insert(endpoint);
                if endpoint.precedence() > kept.precedence() {
                    *kept = endpoint;
                }
            }
        }
        Endpoints(found)
    }

    /// The addresses of the ready ones on this node.
    pub(crate) fn local_ready(&self) -> impl Iterator<Item = IpAddr> {
        self.select(|endpoint| endpoint.local && endpoint.ready).into_iter().map(|address| address.ip())
    }

    /// Sorts them by traffic policy.
    pub(crate) fn categorize(&self, topology: &Topology) -> Backends {
        let ready_or_draining = |ready: Vec<SocketAddr>, only_local: bool| match ready.is_empty() {
            true => self.select(|endpoint| endpoint.is_draining() && (endpoint.local || !only_local)),
            false => ready,
        };
        let ready = self.hinted(|endpoint| endpoint.node_hint).or_else(|| self.hinted(|one| one.zone_hint));
        let ready = ready.unwrap_or_else(|| self.select(|endpoint| endpoint.ready));
        // A slice that was made by hand may name no node.
        let in_pod_cidr = |ip: IpAddr| topology.pod_cidrs.iter().any(|cidr| cidr.contains(&ip));
        let here = self.0.iter().filter(|(address, endpoint)| endpoint.local || in_pod_cidr(address.ip()));
        Backends {
            cluster: ready_or_draining(ready, false),
            local: ready_or_draining(self.select(|endpoint| endpoint.local && endpoint.ready), true),
            serving: self.select(|endpoint| endpoint.ready || endpoint.is_draining()),
            hairpins: here.map(|(address, _)| address.ip()).collect(),
            affinity: None,
        }
    }

    /// The ready ones that a kind of hint gives to this node, if there are any and all ready ones have such hints.
    fn hinted(&self, hint: fn(&Endpoint) -> Option<bool>) -> Option<Vec<SocketAddr>> {
        let complete = self.0.values().all(|endpoint| !endpoint.ready || hint(endpoint).is_some());
        let ours = self.select(|endpoint| endpoint.ready && hint(endpoint) == Some(true));
        (complete && !ours.is_empty()).then_some(ours)
    }

    fn select(&self, keep: impl Fn(&Endpoint) -> bool) -> Vec<SocketAddr> {
        self.0.iter().filter(|(_, endpoint)| keep(endpoint)).map(|(address, _)| *address).collect()
    }
}
