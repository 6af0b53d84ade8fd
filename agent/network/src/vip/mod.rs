//! An address that moves between the hosts of one link. kube-vip: `pkg/vip`.
//!
//! It is added with a lifetime of seconds, so the kernel removes it from a host whose process is killed or frozen. It
//! has no subnet and is deprecated, so the kernel prefers the host's own addresses as a source. That form also
//! distinguishes it from an address that an administrator configured, which is never changed.
//!
//! The caller decides which host has it. All functions that are not async block.

mod announce;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::num::NonZeroU32;
use std::time::Duration;

use ipnet::IpNet;
use rustix::io::Errno;
use rustix::thread::{CapabilitySet, capabilities};
use socket2::{Domain, Socket, Type};

use crate::flannel::icmp;
use crate::netlink::link::{Address, Link, MAX_VIRTUAL_LIFETIME_SECONDS, Mac};
use crate::netlink::{self, Netlink, sock_diag};

/// The longest lifetime that the address gets.
pub const MAX_LIFETIME: Duration = Duration::from_secs(MAX_VIRTUAL_LIFETIME_SECONDS as u64);
/// How late the kernel may remove an expired address: it checks at most once a second, by a coarse timer.
pub const EXPIRY_DELAY: Duration = Duration::from_millis(1200);
const PING_TIMEOUT: Duration = Duration::from_millis(500);
const PING_BYTES: u32 = 64;
const BACKLOG: i32 = 4096;

/// Why this host cannot have the address.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The process lacks this capability.
    #[error("this process lacks {0}: run it as root, or grant CAP_NET_ADMIN and CAP_NET_RAW")]
    Capability(&'static str),
    /// No interface was named, and none is in the address's subnet.
    #[error("it is in no subnet of this host: choose one that is, or set --control-plane-vip-interface")]
    NoSubnet,
    /// The named interface does not exist.
    #[error("there is no network interface {0:?}: correct --control-plane-vip-interface")]
    UnknownInterface(String),
    /// The interface has neither ARP nor neighbour discovery.
    #[error("{0} is not an Ethernet interface: name one with --control-plane-vip-interface")]
    NotEthernet(String),
    /// The interface is down.
    #[error("{0} is down or has no carrier")]
    Down(String),
    /// No host of this subnet can have the address.
    #[error("it is the network or broadcast address of {0}: choose another")]
    Reserved(IpNet),
    /// This interface has the address, and not as a virtual one.
    #[error("it is already configured on {0}, and not by Skiff: remove it there, or choose another")]
    Configured(String),
    /// The kernel refused a request.
    #[error("failed to {0}: {1}")]
    Io(&'static str, #[source] io::Error),
}

fn failed(action: &'static str) -> impl Fn(io::Error) -> Error + Copy {
    move |error| Error::Io(action, error)
}

/// An interface that can have the address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    index: u32,
    mac: Mac,
}

/// A virtual address, with the TCP port that is served on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualAddress {
    address: SocketAddr,
    interface: Option<String>,
}

impl VirtualAddress {
    /// One for the named interface, or else for the interface of its subnet.
    pub fn new(address: SocketAddr, interface: Option<String>) -> VirtualAddress {
        VirtualAddress { address, interface }
    }

    /// The address.
    pub fn ip(&self) -> IpAddr {
        self.address.ip()
    }

    /// Listens on it, whether or not this host has it yet. The listener does not block.
    pub fn listen(&self) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(self.address), Type::STREAM, None)?;
        // This option covers IPv6 too, on more kernels than IPV6_FREEBIND.
        socket.set_freebind_v4(true)?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&self.address.into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    }

    /// Whether a host answers a ping to it.
    pub async fn is_in_use(&self) -> bool {
        icmp::echo(self.ip(), PING_BYTES, PING_TIMEOUT).await.unwrap_or(false)
    }

    /// Checks that this host can have it now, and returns where.
    pub fn interface(&self) -> Result<Interface, Error> {
        let (ip, unreadable) = (self.ip(), failed("read the host's interfaces"));
        let netlink = Netlink::open().map_err(unreadable)?;
        let mut addresses = netlink.all_addresses().map_err(unreadable)?;
        addresses.retain(|address| !address.is_virtual && address.net.contains(&ip));
        if let Some(same) = addresses.iter().find(|address| address.net.addr() == ip) {
            return Err(Error::Configured(netlink.link_at(same.link).map_err(unreadable)?.name));
        }
        if let Some(address) = addresses.iter().find(|address| is_reserved(address.net, ip)) {
            return Err(Error::Reserved(address.net.trunc()));
        }
        let link = match &self.interface {
            Some(name) => {
                netlink.link_named(name).map_err(|error| match netlink::is(&error, &[Errno::NODEV]) {
                    true => Error::UnknownInterface(name.clone()),
                    false => unreadable(error),
                })?
            }
            None => link_of_subnet(&netlink, &addresses, ip).map_err(unreadable)?.ok_or(Error::NoSubnet)?,
        };
        match link.mac.filter(|_| !link.loopback) {
            None => Err(Error::NotEthernet(link.name)),
            Some(_) if !link.carrier => Err(Error::Down(link.name)),
            Some(mac) => Ok(Interface { name: link.name, index: link.index, mac }),
        }
    }

    /// Adds it, or extends it, for the whole seconds of `lifetime`, up to [`MAX_LIFETIME`]. With less than a second,
    /// it does nothing and returns false.
    pub fn refresh(&self, interface: &Interface, lifetime: Duration) -> Result<bool, Error> {
        let Some(seconds) = NonZeroU32::new(lifetime.min(MAX_LIFETIME).as_secs() as u32) else {
            return Ok(false);
        };
        let added = Netlink::open()
            .and_then(|netlink| netlink.add_virtual_address(interface.index, self.ip(), seconds));
        added.map(|()| true).map_err(failed("add it to the interface"))
    }

    /// Updates the neighbours' caches.
    pub fn announce(&self, interface: &Interface) -> Result<(), Error> {
        announce::send(interface.index, interface.mac, self.ip()).map_err(failed("announce it"))
    }

    /// Removes it, if this host has it as a virtual address. Connections to its port are reset first: afterwards no
    /// packet of theirs could leave, and a client that only reads would wait for its own timeout.
    pub fn remove(&self) -> Result<(), Error> {
        let remove = || -> io::Result<()> {
            let netlink = Netlink::open()?;
            for address in netlink.all_addresses()?.iter().filter(|address| is_virtual_at(address, self.ip()))
            {
                if let Err(error) = sock_diag::reset_connections(self.address) {
                    tracing::debug!(%error, "failed to reset the connections to the virtual address");
                }
                netlink.delete_address(address.link, address.net)?;
            }
            Ok(())
        };
        remove().map_err(failed("remove it from the interface"))
    }
}

/// Checks that this process is allowed to add and announce an address.
pub fn check_privileges() -> Result<(), Error> {
    let held = capabilities(None).map_err(|errno| Error::Io("read the capabilities", errno.into()))?;
    let needed = [(CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN"), (CapabilitySet::NET_RAW, "CAP_NET_RAW")];
    match needed.into_iter().find(|(capability, _)| !held.effective.contains(*capability)) {
        Some((_, name)) => Err(Error::Capability(name)),
        None => announce::socket().map(drop).map_err(failed("open a packet socket")),
    }
}

/// Whether this host has `ip` as a virtual address, of whichever process.
pub fn is_virtual(ip: IpAddr) -> bool {
    own_address_for(ip) != Some(ip)
}

/// `ip`, unless it is virtual: then the host's own address of that family and interface, if it has one.
pub fn own_address_for(ip: IpAddr) -> Option<IpAddr> {
    let all = Netlink::open().and_then(|netlink| netlink.all_addresses()).unwrap_or_default();
    let Some(found) = all.iter().find(|address| is_virtual_at(address, ip)) else { return Some(ip) };
    let own = all.iter().filter(|own| own.is_own() && own.link == found.link);
    let own = own.filter(|own| own.net.addr().is_ipv4() == ip.is_ipv4());
    own.min_by_key(|own| (!own.preferred, !own.net.contains(&ip))).map(|own| own.net.addr())
}

fn is_virtual_at(address: &Address, ip: IpAddr) -> bool {
    address.is_virtual && address.net.addr() == ip
}

fn is_reserved(subnet: IpNet, ip: IpAddr) -> bool {
    let is_point_to_point = subnet.max_prefix_len() - subnet.prefix_len() < 2;
    !is_point_to_point && (ip == subnet.network() || ip.is_ipv4() && ip == subnet.broadcast())
}

/// The link with the smallest subnet around `ip`, of those with a carrier if there are any.
fn link_of_subnet(netlink: &Netlink, covering: &[Address], ip: IpAddr) -> io::Result<Option<Link>> {
    let mut subnets: Vec<(IpNet, u32)> = covering.iter().map(|address| (address.net, address.link)).collect();
    if subnets.is_empty() {
        // An address from DHCPv6 has no subnet; a route says what is on the link.
        let routes = netlink.routes(|route| {
            route.gateway.is_none() && route.destination.prefix_len() > 0 && route.destination.contains(&ip)
        })?;
        subnets.extend(routes.iter().filter_map(|route| Some((route.destination, route.link?))));
    }
    subnets.sort_by_key(|(subnet, link)| (u8::MAX - subnet.prefix_len(), *link));
    let links: Vec<Link> =
        subnets.iter().map(|(_, link)| netlink.link_at(*link)).collect::<io::Result<_>>()?;
    Ok(links.into_iter().min_by_key(|link| !link.carrier))
}
