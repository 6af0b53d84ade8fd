//! What nodes tell each other in their annotations. Flannel: `pkg/lease` and `pkg/subnet/kube`.
//!
//! A node writes its own annotations, so those of peers are outside input.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use serde::Deserialize;
use serde_json::json;
use skiff_kube::core::Node;
use skiff_kube::{Object, conditions};
use skiff_nftables::Family;

use super::conf::{Backend, Conf};
use super::wireguard::Key;
use crate::netlink::link::Mac;
use crate::problem::{Problem, Reason};

const PREFIX: &str = "flannel.alpha.coreos.com/";
/// The longest annotation that is parsed.
const MAX_ANNOTATION: usize = 1024;
/// The most peers, as Kubernetes' largest clusters have.
const MAX_NODES: usize = 5000;

/// The backend's part of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Data {
    HostGw,
    Vxlan(Mac),
    Wireguard(Key, u16),
}

/// How a node's pods of one family are reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) cidr: IpNet,
    pub(super) public_ip: IpAddr,
    pub(super) data: Data,
}

impl Lease {
    pub(super) fn family(&self) -> Family {
        Family::of(self.cidr.addr())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) name: String,
    pub(super) ready: bool,
    pub(super) lease: Lease,
}

/// What this node's own Node says of one family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Own {
    pub(super) cidr: IpNet,
    /// `public-ip-overwrite`: what peers send to.
    pub(super) public_ip: Option<IpAddr>,
    /// `node-public-ip`: the local address to use.
    pub(super) local_ip: Option<IpAddr>,
    /// The MAC that peers know.
    pub(super) mac: Option<Mac>,
}

/// What the overlay takes from all Nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leases {
    pub(super) own: Vec<Own>,
    pub(super) peers: Vec<Peer>,
    /// Whether there is another Node, with or without a lease.
    pub(super) has_others: bool,
    pub(super) problems: Vec<Problem>,
}

/// The names of a family's address and backend data.
fn keys(family: Family) -> (&'static str, &'static str) {
    match family {
        Family::V4 => ("public-ip", "backend-data"),
        Family::V6 => ("public-ipv6", "backend-v6-data"),
    }
}

fn annotation<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.annotation(&format!("{PREFIX}{key}")).map(str::trim).filter(|value| !value.is_empty())
}

/// Every annotation that a node writes; `None` for one that it must not have.
pub(super) fn annotations(conf: Option<&Conf>, leases: &[Lease]) -> BTreeMap<String, Option<String>> {
    let mut all = vec![
        ("backend-type", conf.map(|conf| conf.backend.name().to_owned())),
        ("kube-subnet-manager", conf.map(|_| "true".to_owned())),
    ];
    for family in Family::ALL {
        let lease = leases.iter().find(|lease| lease.family() == family);
        let data = lease.zip(conf).map(|(lease, conf)| match lease.data {
            Data::HostGw => json!(null),
            Data::Vxlan(mac) => json!({"VNI": conf.vni, "VtepMAC": mac.to_string()}),
            Data::Wireguard(key, port) => json!({"PublicKey": key.base64(), "Port": port}),
        });
        all.push((keys(family).0, lease.map(|lease| lease.public_ip.to_string())));
        all.push((keys(family).1, data.map(|data| data.to_string())));
    }
    all.into_iter().map(|(key, value)| (format!("{PREFIX}{key}"), value)).collect()
}

#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("its annotation {PREFIX}{0} is invalid")]
    Annotation(String),
    #[error("it does not use the backend {}", .0.name())]
    Backend(Backend),
    #[error("it uses VNI {0}")]
    Vni(u32),
    #[error("its podCIDR {0} is outside --cluster-cidr")]
    Foreign(IpNet),
    #[error("its podCIDR {0} overlaps that of node {1}")]
    Overlap(IpNet, String),
    #[error("its address {0} is in a podCIDR")]
    Circular(IpAddr),
    #[error("an older node has the same VtepMAC or PublicKey")]
    Duplicate,
}

fn address(node: &Node, key: &str, family: Family) -> Result<Option<IpAddr>, Invalid> {
    let is_usable = |ip: &IpAddr| {
        let special = match ip {
            IpAddr::V4(ip) => ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
        };
        Family::of(*ip) == family
            && !(special || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
    };
    let parse =
        |text: &str| text.parse().ok().filter(is_usable).ok_or_else(|| Invalid::Annotation(key.to_owned()));
    annotation(node, key).map(parse).transpose()
}

fn data(node: &Node, conf: &Conf, family: Family) -> Result<Data, Invalid> {
    #[derive(Deserialize)]
    struct Fields {
        #[serde(rename = "VNI")]
        vni: Option<u32>,
        #[serde(rename = "VtepMAC", default)]
        mac: String,
        #[serde(rename = "PublicKey", default)]
        key: String,
        #[serde(rename = "Port")]
        port: Option<u16>,
    }
    let invalid = || Invalid::Annotation(keys(family).1.to_owned());
    let text = annotation(node, keys(family).1).filter(|text| text.len() <= MAX_ANNOTATION);
    let fields = text.and_then(|text| serde_json::from_str::<Fields>(text).ok());
    match (conf.backend, fields) {
        (Backend::HostGw, _) => Ok(Data::HostGw),
        (_, None) => Err(invalid()),
        (Backend::Vxlan, Some(Fields { vni: Some(vni), .. })) if vni != conf.vni => Err(Invalid::Vni(vni)),
        (Backend::Vxlan, Some(fields)) => fields.mac.parse().map(Data::Vxlan).map_err(|()| invalid()),
        (Backend::Wireguard, Some(fields)) => {
            let port = fields.port.filter(|port| *port != 0).unwrap_or(conf.port(family));
            Ok(Data::Wireguard(Key::parse(&fields.key).ok_or_else(invalid)?, port))
        }
    }
}

/// The first podCIDR of each family.
fn pod_cidrs(node: &Node) -> Vec<IpNet> {
    let texts =
        node.spec.iter().flat_map(|spec| spec.pod_cidrs.as_deref().unwrap_or(spec.pod_cidr.as_slice()));
    let mut seen = BTreeSet::new();
    let cidrs = texts.filter_map(|text| text.parse::<IpNet>().ok());
    cidrs.filter(|cidr| seen.insert(Family::of(cidr.addr()))).map(|cidr| cidr.trunc()).collect()
}

/// What nodes have claimed so far.
#[derive(Default)]
struct Claims<'a> {
    cidrs: BTreeMap<IpAddr, (IpNet, &'a str)>,
    identities: BTreeSet<(Family, Data)>,
}

impl<'a> Claims<'a> {
    fn owner(&self, cidr: IpNet) -> Option<&'a str> {
        let (_, (before, name)) = self.cidrs.range(..=cidr.broadcast()).next_back()?;
        (before.contains(&cidr) || cidr.contains(before)).then_some(name)
    }

    fn claim(&mut self, node: &'a Node, cidr: IpNet, data: Option<Data>) -> Result<(), Invalid> {
        if let Some(owner) = self.owner(cidr) {
            return Err(Invalid::Overlap(cidr, owner.to_owned()));
        }
        let identity = match data {
            Some(Data::Wireguard(key, _)) => Some(Data::Wireguard(key, 0)),
            data => data.filter(|data| *data != Data::HostGw),
        };
        if identity.is_some_and(|identity| !self.identities.insert((Family::of(cidr.addr()), identity))) {
            return Err(Invalid::Duplicate);
        }
        self.cidrs.insert(cidr.network(), (cidr, node.name()));
        Ok(())
    }

    /// `None` for a node that has published nothing yet.
    fn lease(
        &mut self,
        node: &'a Node,
        cidr: IpNet,
        conf: &Conf,
        cluster: &[IpNet],
    ) -> Result<Option<Lease>, Invalid> {
        let family = Family::of(cidr.addr());
        let Some(public_ip) = address(node, keys(family).0, family)? else { return Ok(None) };
        if annotation(node, "backend-type") != Some(conf.backend.name()) {
            return Err(Invalid::Backend(conf.backend));
        }
        if !cluster.iter().any(|cluster| cluster.contains(&cidr)) {
            return Err(Invalid::Foreign(cidr));
        }
        if cidr.contains(&public_ip) || self.owner(public_ip.into()).is_some() {
            return Err(Invalid::Circular(public_ip));
        }
        let data = data(node, conf, family)?;
        self.claim(node, cidr, Some(data))?;
        Ok(Some(Lease { cidr, public_ip, data }))
    }
}

impl Leases {
    /// `None` until the node `name` has podCIDRs. Where two nodes conflict, the older one is routed to.
    pub(super) fn read(name: &str, nodes: &[Arc<Node>], conf: &Conf, cluster: &[IpNet]) -> Option<Leases> {
        let node = nodes.iter().find(|node| node.name() == name)?;
        let (mut leases, mut claims) =
            (Leases { has_others: nodes.len() > 1, ..Leases::default() }, Claims::default());
        for cidr in pod_cidrs(node) {
            let family = Family::of(cidr.addr());
            let mut read = |key: String| {
                address(node, &key, family).unwrap_or_else(|error| {
                    let message = format!("This node's address is detected, because {error}");
                    leases.problems.push(Problem::new(Reason::InvalidOverlayConfig, message));
                    None
                })
            };
            let public_ip = read(format!("{}-overwrite", keys(family).0));
            let local_ip = read(format!("node-{}", keys(family).0));
            let data = data(node, conf, family).ok();
            let mac = if let Some(Data::Vxlan(mac)) = data { Some(mac) } else { None };
            // Nothing else is claimed yet.
            let _ = claims.claim(node, cidr, data);
            leases.own.push(Own { cidr, public_ip, local_ip, mac });
        }
        let mut others: Vec<&Node> =
            nodes.iter().map(|node| &**node).filter(|node| node.name() != name).collect();
        others.sort_by_key(|node| node.metadata.creation_timestamp.as_ref().map(|time| time.0));
        for other in others.into_iter().take(MAX_NODES) {
            let ready =
                other.status.as_ref().is_some_and(|status| conditions::is_true(&status.conditions, "Ready"));
            for cidr in pod_cidrs(other) {
                let name = other.name().to_owned();
                match claims.lease(other, cidr, conf, cluster) {
                    Ok(lease) => leases.peers.extend(lease.map(|lease| Peer { name, ready, lease })),
                    Err(error) => {
                        let message = format!("No route to the pods of node {name}: {error}");
                        leases.problems.push(Problem::new(Reason::InvalidOverlayPeer, message));
                    }
                }
            }
        }
        (!leases.own.is_empty()).then_some(leases)
    }
}
