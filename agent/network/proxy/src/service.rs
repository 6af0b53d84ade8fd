//! Turns a Service and its EndpointSlices into routes. Upstream: `pkg/proxy/serviceport.go`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use skiff_kube::Object;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{Service, ServiceSpec};
use skiff_nftables::Family;

use crate::config::{self, Config};
use crate::endpoints::{self, Endpoints, Topology};
use crate::items::{digest, firewall_chain};
use crate::layout::Chain;
use crate::problem::Problem;
use crate::route::{self, Affinity, Backends, Frontend, Kind, Protocol, Route};
use crate::sockets::Sockets;

/// Marks a Service that another proxy serves.
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";
/// What `loadBalancerSourceRanges` replaced; K3s's load balancer still reads it.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// Reserved against external IPs alone: a host whose sshd has moved gives it to a Git server.
pub(crate) const SSH_PORT: u16 = 22;
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;
const MAX_AFFINITY_SECONDS: i32 = 86_400;

// The limits of one Service in one family.
/// Ports times addresses.
const MAX_FRONTENDS: usize = 20_000;
/// Frontends times endpoints.
const MAX_ENTRIES: usize = 60_000;
/// Ports times endpoints under session affinity, where each has a set.
const MAX_AFFINITY_SETS: usize = 1_000;
const MAX_SOURCE_RANGES: usize = 1_000;

// What counts towards the node's limit, besides one entry for each frontend and endpoint.
const ENTRIES_PER_FRONTEND: usize = 3;
/// A set and two rules.
const ENTRIES_PER_AFFINITY_SET: usize = 20;
const ENTRIES_PER_SOURCE_RANGE: usize = 2;

/// What a Service's routes depend on, besides its own objects.
pub(crate) struct Environment<'a> {
    pub(crate) config: &'a Config,
    pub(crate) topology: &'a Topology,
    /// The addresses of all Nodes.
    pub(crate) node_addresses: &'a BTreeSet<IpAddr>,
    /// Those of this host's interfaces.
    pub(crate) local_addresses: &'a BTreeSet<IpAddr>,
    pub(crate) sockets: &'a Sockets,
    /// Whether this node is the Service's load balancer.
    pub(crate) load_balancer: bool,
}

/// What a Service asks for in one family.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) routes: BTreeMap<Frontend, Route>,
    /// `healthCheckNodePort`, and the number of ready endpoints on this node.
    pub(crate) health_check: Option<(u16, usize)>,
    pub(crate) problems: BTreeSet<Problem>,
}

/// Plans a Service. What is invalid or over a limit is left out, and named in `problems`.
pub(crate) fn plan(
    service: &Service,
    slices: &[Arc<EndpointSlice>],
    family: Family,
    environment: &Environment<'_>,
) -> Plan {
    let Some(spec) = &service.spec else { return Plan::default() };
    let mut planner = Planner { service, spec, family, environment, plan: Plan::default() };
    if let Some(addresses) = planner.frontend_addresses() {
        planner.ports(addresses, slices);
    }
    planner.plan
}

/// About how many entries [`plan`] would give, in time linear in the objects' size.
pub(crate) fn demand(
    service: &Service,
    slices: &[Arc<EndpointSlice>],
    family: Family,
    environment: &Environment<'_>,
) -> usize {
    let Some(spec) = &service.spec else { return 0 };
    let mut planner = Planner { service, spec, family, environment, plan: Plan::default() };
    let Some(Addresses { per_port, source_ranges, .. }) = planner.frontend_addresses() else { return 0 };
    let ports = spec.ports.as_ref().map_or(0, Vec::len);
    let pairs = endpoints::of_family(slices, family).map(|slice| {
        let ports = slice.ports.as_ref().map_or(0, Vec::len).min(ports);
        ports.saturating_mul(slice.endpoints.as_ref().map_or(0, Vec::len))
    });
    let pairs = pairs.fold(0, usize::saturating_add);
    let has_affinity = spec.session_affinity.as_deref() == Some("ClientIP");
    let sets = if has_affinity { pairs.min(MAX_AFFINITY_SETS.max(ports)) } else { 0 };
    // The short circuit has a second list of endpoints.
    let lists = if spec.external_traffic_policy.as_deref() == Some("Local") { 2 } else { 1 };
    ports.saturating_mul(per_port).min(MAX_FRONTENDS) * ENTRIES_PER_FRONTEND
        + (pairs.saturating_mul(per_port).min(MAX_ENTRIES) + sets * ENTRIES_PER_AFFINITY_SET) * lists
        + source_ranges.map_or(0, |chain| chain.rules.len() * ENTRIES_PER_SOURCE_RANGE)
}

/// Where each port of a Service is served.
struct Addresses {
    cluster_ip: IpAddr,
    ingress_ips: BTreeSet<IpAddr>,
    external_ips: BTreeSet<IpAddr>,
    load_balancer: bool,
    source_ranges: Option<Arc<Chain>>,
    /// The number of frontends of a port.
    per_port: usize,
}

struct Planner<'a> {
    service: &'a Service,
    spec: &'a ServiceSpec,
    family: Family,
    environment: &'a Environment<'a>,
    plan: Plan,
}

impl<'a> Planner<'a> {
    /// `None` for a Service that is not proxied in the family.
    fn frontend_addresses(&mut self) -> Option<Addresses> {
        let spec = self.spec;
        if self.service.label(PROXY_NAME).is_some() || spec.type_.as_deref() == Some("ExternalName") {
            return None;
        }
        let (cluster_ip, ingress_ips) = (self.cluster_ip()?, self.ingress_ips());
        let mut external_ips = self.addresses("external IP", spec.external_ips.iter().flatten());
        external_ips.retain(|ip| !ingress_ips.contains(ip));
        let source_ranges = self.source_ranges(&ingress_ips);
        let load_balancer = self.is_load_balancer() && self.environment.load_balancer;
        let per_port = 1
            + usize::from(spec.ports.iter().flatten().any(|port| port.node_port.is_some()))
            + usize::from(load_balancer)
            + ingress_ips.len()
            + external_ips.len();
        Some(Addresses { cluster_ip, ingress_ips, external_ips, load_balancer, source_ranges, per_port })
    }

    fn ports(&mut self, addresses: Addresses, slices: &[Arc<EndpointSlice>]) {
        let Addresses { cluster_ip, ingress_ips, external_ips, load_balancer, source_ranges, per_port } =
            addresses;
        let (spec, topology) = (self.spec, self.environment.topology);
        let is_local = |policy: &Option<String>| policy.as_deref() == Some("Local");
        let (internal, external) =
            (is_local(&spec.internal_traffic_policy), is_local(&spec.external_traffic_policy));
        let (ports, slices) =
            (spec.ports.as_deref().unwrap_or_default(), endpoints::by_port(slices, self.family));
        let frontends = ports.len().saturating_mul(per_port).clamp(1, MAX_FRONTENDS);
        let mut local_ready = BTreeSet::new();
        for port in ports {
            let (Some(protocol), Some(number)) =
                (Protocol::parse(port.protocol.as_deref()), route::port(port.port))
            else {
                let value = format!("{}/{}", port.port, port.protocol.as_deref().unwrap_or("TCP"));
                self.plan.problems.insert(Problem::invalid("port", value));
                continue;
            };
            if self.plan.routes.len() >= MAX_FRONTENDS {
                self.over_limit("addresses and ports", MAX_FRONTENDS);
                break;
            }
            let id = (port.name.as_deref().unwrap_or_default(), protocol);
            let slices = slices.get(&id).map(Vec::as_slice).unwrap_or_default();
            let readable = MAX_ENTRIES / ports.len().min(MAX_FRONTENDS);
            let endpoints =
                Endpoints::of_port(slices, readable, self.family, topology, &mut self.plan.problems);
            local_ready.extend(endpoints.local_ready());
            let mut backends = Backends { affinity: self.affinity(id), ..endpoints.categorize(topology) };
            let sets = if backends.affinity.is_some() { MAX_AFFINITY_SETS / ports.len() } else { usize::MAX };
            let limit = sets.min(MAX_ENTRIES / frontends).max(1);
            if backends.cluster.len().max(backends.local.len()) > limit {
                self.over_limit("endpoints for each port", limit);
                backends.cluster.truncate(limit);
                backends.local.truncate(limit);
            }
            let Backends { cluster, local, hairpins, .. } = &mut backends;
            hairpins.dedup();
            hairpins.retain(|ip| {
                [&cluster, &local].iter().any(|all| all.binary_search_by_key(ip, SocketAddr::ip).is_ok())
            });

            let backends = Arc::new(backends);
            let at = |address, port| Frontend { address, protocol, port };
            let route = |kind, local, source_ranges: &Option<Arc<Chain>>| Route {
                kind,
                local,
                source_ranges: source_ranges.clone(),
                except: Box::default(),
                backends: backends.clone(),
            };
            self.add(at(Some(cluster_ip), number), route(Kind::ClusterIp, internal, &None));
            if load_balancer {
                self.add(at(None, number), route(Kind::LoadBalancerPort, external, &source_ranges));
            }
            if let Some(node_port) = self.node_port("nodePort", port.node_port) {
                self.add(at(None, node_port), route(Kind::NodePort, external, &None));
            }
            for ip in &ingress_ips {
                self.add(at(Some(*ip), number), route(Kind::IngressIp, external, &source_ranges));
            }
            for ip in &external_ips {
                self.add(at(Some(*ip), number), route(Kind::ExternalIp, external, &None));
            }
        }
        if external && self.is_load_balancer() {
            let port = self.node_port("healthCheckNodePort", spec.health_check_node_port);
            self.plan.health_check = port.map(|port| (port, local_ready.len()));
        }
    }

    /// Whether the node needs a frontend itself.
    fn is_reserved(&self, frontend: Frontend, kind: Kind) -> bool {
        let Environment { config, node_addresses, local_addresses, sockets, .. } = self.environment;
        // Another node's address counts too: this node's own connections and tunnels to it would be translated.
        let on_node = frontend.address.is_none_or(|ip| node_addresses.contains(&ip));
        let on_host = on_node || frontend.address.is_some_and(|ip| local_addresses.contains(&ip));
        let is_listed =
            on_host && frontend.protocol == Protocol::Tcp && config.reserved_ports.contains(&frontend.port);
        // A load balancer's own address is meant to have other servers than the host that holds it.
        let is_bound =
            sockets.bound(frontend).any(|ip| on_node && ip.is_unspecified() || Some(ip) == frontend.address);
        match kind {
            Kind::ClusterIp => is_listed,
            Kind::LoadBalancerPort => is_bound,
            Kind::NodePort | Kind::IngressIp => is_bound && on_node || is_listed && frontend.port != SSH_PORT,
            Kind::ExternalIp => is_bound || is_listed,
        }
    }

    /// Adds a route, unless it is there or may not be.
    fn add(&mut self, frontend: Frontend, mut route: Route) {
        let Environment { config, sockets, .. } = self.environment;
        if frontend.address.is_some_and(|address| config.exempt.contains(&address)) {
            return;
        }
        if self.is_reserved(frontend, route.kind) {
            // The load balancer reports its own.
            if route.kind != Kind::LoadBalancerPort {
                self.plan.problems.insert(Problem::Reserved(frontend));
            }
            return;
        }
        if frontend.address.is_none() {
            route.except = sockets.bound(frontend).filter(|ip| Family::of(*ip) == self.family).collect();
        }
        if self.plan.routes.len() >= MAX_FRONTENDS {
            return self.over_limit("addresses and ports", MAX_FRONTENDS);
        }
        match self.plan.routes.entry(frontend) {
            Entry::Vacant(entry) => drop(entry.insert(route)),
            Entry::Occupied(entry) if Arc::ptr_eq(&entry.get().backends, &route.backends) => {}
            Entry::Occupied(_) => drop(self.plan.problems.insert(Problem::Duplicate(frontend))),
        }
    }

    fn over_limit(&mut self, what: &'static str, limit: usize) {
        self.plan.problems.insert(Problem::Limit { what, limit });
    }

    fn is_load_balancer(&self) -> bool {
        self.spec.type_.as_deref() == Some("LoadBalancer")
    }

    /// `None` for a headless Service, and for one without the family.
    fn cluster_ip(&mut self) -> Option<IpAddr> {
        let listed = self.spec.cluster_ips.as_deref().filter(|ips| !ips.is_empty());
        let texts = listed.unwrap_or(self.spec.cluster_ip.as_slice()).iter();
        self.addresses("cluster IP", texts.filter(|text| !matches!(text.as_str(), "" | "None"))).pop_first()
    }

    /// The load balancer's addresses that arrive here untranslated.
    fn ingress_ips(&mut self) -> BTreeSet<IpAddr> {
        let status = self.service.status.as_ref().filter(|_| self.is_load_balancer());
        let ingress = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
        let vips = ingress.into_iter().flatten().filter(|entry| entry.ip_mode.as_deref() != Some("Proxy"));
        self.addresses("ingress IP", vips.filter_map(|entry| entry.ip.as_ref()).filter(|ip| !ip.is_empty()))
    }

    /// Those of the family.
    fn addresses(
        &mut self,
        field: &'static str,
        texts: impl Iterator<Item = &'a String>,
    ) -> BTreeSet<IpAddr> {
        let mut found = BTreeSet::new();
        for text in texts {
            match text.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
                Ok(ip) if is_special(ip) => self.plan.problems.insert(Problem::Special(ip)),
                Ok(ip) => Family::of(ip) == self.family && found.insert(ip),
                Err(_) => self.plan.problems.insert(Problem::invalid(field, text)),
            };
        }
        found
    }

    fn node_port(&mut self, field: &'static str, number: Option<i32>) -> Option<u16> {
        let number = number.filter(|number| *number != 0)?;
        let port = route::port(number);
        self.plan.problems.extend(port.is_none().then(|| Problem::invalid(field, number)));
        port
    }

    /// A list without a valid range of the family admits nobody.
    fn source_ranges(&mut self, ingress_ips: &BTreeSet<IpAddr>) -> Option<Arc<Chain>> {
        let listed = self.spec.load_balancer_source_ranges.iter().flatten();
        let mut texts: Vec<&str> = listed.map(|text| text.trim()).collect();
        if texts.is_empty() {
            let annotated = self.service.annotation(SOURCE_RANGES).unwrap_or_default().split(',');
            texts = annotated.map(str::trim).filter(|text| !text.is_empty()).collect();
        }
        if texts.is_empty() || !self.is_load_balancer() {
            return None;
        }
        if texts.len() > MAX_SOURCE_RANGES {
            self.over_limit("source ranges", MAX_SOURCE_RANGES);
        }
        let mut ranges = Vec::new();
        for text in texts.into_iter().take(MAX_SOURCE_RANGES) {
            match text.parse::<IpNet>() {
                Ok(range) => ranges.push(range),
                Err(_) => drop(self.plan.problems.insert(Problem::invalid("source range", text))),
            }
        }
        // A node that holds an ingress IP connects to it from that address.
        let node_ips = self.environment.config.node_ips.iter().filter(|ip| Family::of(**ip) == self.family);
        if node_ips.into_iter().any(|ip| ranges.iter().any(|range| range.contains(ip))) {
            ranges.extend(ingress_ips.iter().take(MAX_SOURCE_RANGES).map(|ip| IpNet::from(*ip)));
        }
        Some(Arc::new(firewall_chain(self.family, &config::of_family(&ranges, self.family))))
    }

    fn affinity(&self, (name, protocol): (&str, Protocol)) -> Option<Affinity> {
        let config = self.spec.session_affinity_config.as_ref();
        let timeout = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
        let timeout = timeout.unwrap_or(DEFAULT_AFFINITY_SECONDS).clamp(1, MAX_AFFINITY_SECONDS);
        (self.spec.session_affinity.as_deref() == Some("ClientIP")).then(|| Affinity {
            id: digest(&format!("{} {} {name} {protocol}", self.service.key(), self.service.uid())),
            timeout_seconds: timeout.unsigned_abs(),
        })
    }
}

/// Whether an address is of a kind that no Service may have.
pub(crate) fn is_special(ip: IpAddr) -> bool {
    let link_scope = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    link_scope || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast()
}
