//! Compares the kernel with the leases, and changes only what differs. Flannel: `pkg/backend`.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute};
use rustix::io::Errno;
use skiff_nftables::Family;
use tracing::info;

use super::conf::{Backend, Conf};
use super::lease::{Data, Lease, Leases, Own, Peer};
use super::probe::Target;
use super::underlay::{Host, Underlay};
use super::wireguard::Key;
use super::{Settings, pod_mtu, routes, vxlan, wireguard};
use crate::cni::BRIDGE;
use crate::netlink::link::Link;
use crate::netlink::route::{PROTOCOL, Route};
use crate::netlink::{self, Netlink};
use crate::problem::{Problem, Reason};

/// The alias of our devices, which tells them from those of a real Flannel. The killall script reads it too.
const ALIAS: &str = "skiff";
const MIN_IPV6_MTU: u32 = 1280;
/// After any route of the administrator's.
const SERVICE_ROUTE_METRIC: u32 = 65_535;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(
        "The backend wireguard-native needs a kernel with WireGuard (CONFIG_WIREGUARD), which this node lacks; \
         install the module, or choose another --flannel-backend on the servers"
    )]
    NoWireguard,
    #[error(
        "The backend vxlan needs a kernel with VXLAN (CONFIG_VXLAN), which this node lacks; install the module \
         (linux-modules-extra on Ubuntu), or choose another --flannel-backend on the servers"
    )]
    NoVxlan,
    #[error("The MTU of pods would be {0}, and IPv6 needs {MIN_IPV6_MTU}")]
    Mtu(u32),
    #[error("Cannot use the WireGuard key {}: {source}", path.display())]
    Key { path: PathBuf, source: io::Error },
    #[error("Cannot configure {name}: another program or device uses UDP port {port}")]
    PortInUse { name: String, port: u16 },
    #[error("Cannot configure {name}: {source}")]
    Device { name: String, source: io::Error },
    #[error(transparent)]
    Config(#[from] crate::Error),
    #[error("A netlink request failed: {0}")]
    Netlink(#[from] io::Error),
}

impl Failure {
    pub(super) fn problem(&self) -> Problem {
        let reason = match self {
            Failure::NoWireguard | Failure::NoVxlan => Reason::OverlayUnsupported,
            Failure::Mtu(_) | Failure::Config(_) => Reason::InvalidOverlayConfig,
            _ => Reason::OverlayFailed,
        };
        Problem::new(reason, self.to_string())
    }
}

/// What is in force.
#[derive(Debug, Default)]
pub(super) struct Applied {
    /// This node's, for its annotations.
    pub(super) leases: Vec<Lease>,
    pub(super) pod_mtu: u32,
    /// The interface that must keep accepting router advertisements.
    pub(super) interface: Option<String>,
    pub(super) targets: Vec<Target>,
    pub(super) problems: Vec<Problem>,
}

struct Pass<'a> {
    netlink: &'a Netlink,
    host: &'a Host,
    settings: &'a Settings,
    conf: &'a Conf,
    routes: Vec<Route>,
    applied: Applied,
}

/// One pass. Blocks.
pub(super) fn apply(settings: &Settings, conf: &Conf, leases: &Leases) -> Result<Applied, Failure> {
    let netlink = &Netlink::open()?;
    let is_read = |route: &Route| {
        route.protocol != PROTOCOL && (route.destination.prefix_len() == 0 || route.gateway.is_none())
    };
    let host =
        &Host { links: netlink.links()?, addresses: netlink.addresses()?, routes: netlink.routes(is_read)? };

    let devices: Vec<String> =
        leases.own.iter().filter_map(|own| conf.device(Family::of(own.cidr.addr()))).collect();
    let is_overlay = |link: &Link| {
        link.name.starts_with("flannel") && matches!(link.kind, Some(InfoKind::Vxlan | InfoKind::Wireguard))
    };
    // One that K3s left has an address in the podCIDR. Any other belongs to another Flannel network.
    let is_ours = |link: &Link| {
        let mut addresses = host.addresses.iter().filter(|address| address.link == link.index);
        link.alias == ALIAS
            || addresses.any(|address| leases.own.iter().any(|own| own.cidr.contains(&address.net.addr())))
    };
    delete_devices(netlink, &host.links, |link| {
        is_overlay(link) && is_ours(link) && !devices.contains(&link.name)
    })?;
    if settings.pods.cni_conf.is_none() {
        delete_former_gateways(netlink, host, settings, leases)?;
    }

    let applied = Applied { pod_mtu: u32::MAX, ..Applied::default() };
    let mut pass = Pass { netlink, host, settings, conf, routes: Vec::new(), applied };
    for own in &leases.own {
        match pass.family(own, leases) {
            // A node that is alone needs no overlay.
            Err(failure @ Failure::NoVxlan) if !leases.has_others => {
                pass.applied.problems.push(failure.problem())
            }
            Err(failure) if conf.backend == Backend::Wireguard => {
                // No route of a former backend may carry traffic in the clear.
                for route in netlink.routes(|route| route.protocol == PROTOCOL && route.gateway.is_some())? {
                    netlink.delete_route(&route)?;
                }
                return Err(failure);
            }
            done => done?,
        }
    }
    let Pass { mut routes, mut applied, .. } = pass;
    routes.extend(service_routes(host, settings));
    let is_missing =
        |ip: &&IpAddr| !ip.is_loopback() && host.addresses.iter().all(|own| own.net.addr() != **ip);
    if let Some(ip) = settings.pods.node_ips.iter().find(is_missing) {
        let message = format!("No interface of this host has the node's address {ip}");
        applied.problems.push(Problem::new(Reason::NodeAddressMissing, message));
    }
    if applied.pod_mtu < MIN_IPV6_MTU && leases.own.iter().any(|own| own.cidr.addr().is_ipv6()) {
        return Err(Failure::Mtu(applied.pod_mtu));
    }
    for (destination, error) in routes::reconcile(netlink, &routes)? {
        let peer = leases.peers.iter().find(|peer| peer.lease.cidr == destination);
        applied.targets.retain(|target| target.cidr != destination);
        let message = match peer {
            Some(Peer { name, lease, .. })
                if conf.backend == Backend::HostGw
                    && netlink::is(&error, &[Errno::NETUNREACH, Errno::HOSTUNREACH]) =>
            {
                format!(
                    "No route to the pods of node {name}: host-gw needs its address {} on a link of this node",
                    lease.public_ip
                )
            }
            Some(peer) => format!("No route to the pods of node {} ({destination}): {error}", peer.name),
            None => format!("No route to {destination}: {error}"),
        };
        applied.problems.push(Problem::new(Reason::OverlayFailed, message));
    }
    // The MTU of a user's CNI configuration is the user's.
    if settings.pods.cni_conf.is_none()
        && let Err(error) = pod_mtu::adjust(netlink, host, &settings.netns_dir, applied.pod_mtu)
    {
        applied
            .problems
            .push(Problem::new(Reason::OverlayFailed, format!("Cannot set the MTU of cni0: {error}")));
    }
    Ok(applied)
}

/// Without a default route, the host's own connections to a cluster IP would fail before they are translated.
fn service_routes(host: &Host, settings: &Settings) -> Vec<Route> {
    let Some(bridge) = host.link(BRIDGE).filter(|bridge| bridge.up) else { return Vec::new() };
    let needs_route = |cidr: &IpNet| {
        let mut sources = host.addresses.iter().filter(|address| address.link == bridge.index);
        sources.any(|address| address.net.addr().is_ipv4() == cidr.addr().is_ipv4())
            && !host.routes.iter().any(|route| route.destination.contains(cidr))
    };
    let route = |cidr| Route { metric: SERVICE_ROUTE_METRIC, ..Route::new(cidr, None, Some(bridge.index)) };
    settings.service_cidrs.iter().map(IpNet::trunc).filter(needs_route).map(route).collect()
}

/// Removes our devices and routes, and those alone: a real Flannel may be running. Blocks.
pub(super) fn remove() -> io::Result<()> {
    let netlink = Netlink::open()?;
    delete_devices(&netlink, &netlink.links()?, |link| {
        link.name.starts_with("flannel") && link.alias == ALIAS
    })?;
    routes::reconcile(&netlink, &[]).map(drop)
}

/// The bridge's address in a former podCIDR would capture the traffic for the node that has that podCIDR now.
fn delete_former_gateways(
    netlink: &Netlink,
    host: &Host,
    settings: &Settings,
    leases: &Leases,
) -> io::Result<()> {
    let Some(bridge) = host.link(BRIDGE) else { return Ok(()) };
    for address in host.addresses.iter().filter(|address| address.link == bridge.index) {
        let ip = address.net.addr();
        if settings.pods.cluster_cidrs.iter().any(|cidr| cidr.contains(&ip))
            && !leases.own.iter().any(|own| own.cidr.contains(&ip))
        {
            netlink.delete_address(bridge.index, address.net)?;
            info!(address = %address.net, "removed the bridge's address in a former podCIDR");
        }
    }
    Ok(())
}

fn delete_devices(netlink: &Netlink, links: &[Link], is_former: impl Fn(&Link) -> bool) -> io::Result<()> {
    for link in links.iter().filter(|link| is_former(link)) {
        netlink.delete_link(link.index)?;
        info!(device = link.name, "removed the device of a former backend");
    }
    Ok(())
}

impl Pass<'_> {
    fn family(&mut self, own: &Own, leases: &Leases) -> Result<(), Failure> {
        let (conf, family) = (self.conf, Family::of(own.cidr.addr()));
        let underlay = self.host.underlay(&self.settings.pods, family, own.local_ip)?;
        let link_mtu = conf.mtu.map_or(underlay.mtu(), |mtu| mtu.min(underlay.mtu()));
        if let Some(mtu) = conf.mtu.filter(|mtu| *mtu > link_mtu) {
            let message =
                format!("--flannel-conf: Backend.MTU {mtu} is above the interface's, so {link_mtu} is used");
            self.applied.problems.push(Problem::new(Reason::InvalidOverlayConfig, message));
        }
        let mtu = link_mtu.saturating_sub(conf.backend.overhead(family));
        self.applied.pod_mtu = self.applied.pod_mtu.min(mtu);
        if family == Family::V6 {
            if mtu < MIN_IPV6_MTU {
                return Err(Failure::Mtu(mtu));
            }
            self.applied.interface = underlay.link.map(|link| link.name.clone());
        }
        let Some(local) = underlay.ip else {
            if leases.has_others {
                let version = if family == Family::V4 { "IPv4" } else { "IPv6" };
                let message = format!(
                    "This node has no {version} address, so its pods reach no other node by {version}"
                );
                self.applied.problems.push(Problem::new(Reason::OverlayFailed, message));
            }
            return Ok(());
        };

        let peers = leases.peers.iter().filter(|peer| peer.lease.family() == family);
        let is_direct = |peer: &&Peer| {
            let on_link =
                || underlay.link.is_some_and(|link| self.host.is_on_link(link, peer.lease.public_ip));
            conf.backend == Backend::HostGw || (conf.direct_routing && on_link())
        };
        let (direct, tunnelled): (Vec<&Peer>, Vec<&Peer>) = peers.clone().partition(is_direct);
        let mut data = Data::HostGw;
        if let Some(name) = conf.device(family) {
            let link;
            (link, data) = self.device(&name, own, (&underlay, local), mtu, &peers.collect::<Vec<_>>())?;
            if conf.backend == Backend::Wireguard {
                // The whole cluster, so that nothing for an unknown peer leaves by the default route.
                let cidrs = self.settings.pods.cluster_cidrs.iter().map(IpNet::trunc);
                let cidrs = cidrs.filter(|cidr| Family::of(cidr.addr()) == family && *cidr != own.cidr);
                self.routes.extend(cidrs.map(|cidr| Route::new(cidr, None, Some(link))));
            } else {
                let via = |cidr: IpNet| Route {
                    onlink: true,
                    ..Route::new(cidr, Some(cidr.network()), Some(link))
                };
                self.routes.extend(tunnelled.iter().map(|peer| via(peer.lease.cidr)));
            }
        }
        self.routes
            .extend(direct.iter().map(|peer| Route::new(peer.lease.cidr, Some(peer.lease.public_ip), None)));
        for (peers, tunnel) in [(direct, false), (tunnelled, true)] {
            self.applied.targets.extend(peers.into_iter().map(|peer| Target::new(peer, conf, tunnel, mtu)));
        }
        let external = self.settings.external_ips.iter().copied().find(|ip| Family::of(*ip) == family);
        self.applied.leases.push(Lease {
            cidr: own.cidr,
            public_ip: own.public_ip.or(external).unwrap_or(local),
            data,
        });
        Ok(())
    }

    /// Answers the device's index, and what peers need to know of it.
    fn device(
        &self,
        name: &str,
        own: &Own,
        (underlay, local): (&Underlay, IpAddr),
        mtu: u32,
        peers: &[&Peer],
    ) -> Result<(u32, Data), Failure> {
        let (netlink, conf, family) = (self.netlink, self.conf, Family::of(local));
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => Failure::PortInUse { name: name.to_owned(), port: conf.port(family) },
            _ => Failure::Device { name: name.to_owned(), source },
        };
        let or_missing = |missing: Failure| {
            move |error: io::Error| {
                if netlink::is(&error, &[Errno::OPNOTSUPP]) { missing } else { failed(error) }
            }
        };
        let existing = self.host.link(name);
        if conf.backend == Backend::Wireguard {
            let link =
                wireguard::ensure(netlink, name, existing).map_err(or_missing(Failure::NoWireguard))?;
            let path = &self.settings.key_file;
            let key = Key::load(path).map_err(|source| Failure::Key { path: path.clone(), source })?;
            let data = wireguard::configure(link.index, conf, family, key, peers).map_err(failed)?;
            self.bring_up(&link, own.cidr, mtu).map_err(failed)?;
            return Ok((link.index, data));
        }
        let vtep = vxlan::Vtep { name, local, lower: underlay.link.map(|link| link.index), mac: own.mac };
        let link = vxlan::ensure(netlink, conf, &vtep, existing).map_err(or_missing(Failure::NoVxlan))?;
        self.bring_up(&link, own.cidr, mtu).map_err(failed)?;
        vxlan::set_peers(netlink, link.index, peers).map_err(failed)?;
        let mac = link.mac.ok_or_else(|| failed(io::Error::other("it has no MAC")))?;
        Ok((link.index, Data::Vxlan(mac)))
    }

    /// The podCIDR's first address is the node's own on the overlay, so that replies to it come back that way.
    fn bring_up(&self, link: &Link, cidr: IpNet, mtu: u32) -> io::Result<()> {
        if link.alias != ALIAS {
            self.netlink.set_link(link.index, LinkAttribute::IfAlias(ALIAS.to_owned()))?;
        }
        if link.mtu != mtu {
            self.netlink.set_link(link.index, LinkAttribute::Mtu(mtu))?;
        }
        let wanted = IpNet::from(cidr.network());
        let present =
            self.host.addresses.iter().filter(|address| address.link == link.index).map(|found| found.net);
        for stale in present.clone().filter(|net| *net != wanted) {
            self.netlink.delete_address(link.index, stale)?;
        }
        if !present.clone().any(|net| net == wanted) {
            self.netlink.add_address(link.index, wanted)?;
        }
        if link.up { Ok(()) } else { self.netlink.set_link_up(link.index) }
    }
}
