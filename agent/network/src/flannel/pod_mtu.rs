//! Gives running pods the MTU that new ones get.
//!
//! A bridge silently drops what is too large for a port, so after a change of the backend or of the link's
//! MTU, old and new pods of a node would lose each other's large datagrams. Flannel leaves them as they are.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rtnetlink::packet_route::link::{InfoKind, LinkAttribute};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tracing::{debug, info};

use super::underlay::Host;
use crate::cni::BRIDGE;
use crate::netlink::Netlink;
use crate::netlink::link::Link;

/// Changes both ends of each veth on the bridge whose pod has its network namespace in `netns_dir`.
pub(super) fn adjust(netlink: &Netlink, host: &Host, netns_dir: &Path, mtu: u32) -> io::Result<()> {
    let Some(bridge) = host.link(BRIDGE) else { return Ok(()) };
    let is_pod = |link: &&Link| link.controller == Some(bridge.index) && link.kind == Some(InfoKind::Veth);
    let ports: Vec<&Link> = host.links.iter().filter(is_pod).filter(|port| port.mtu != mtu).collect();
    let entries = (!ports.is_empty()).then(|| fs::read_dir(netns_dir).ok()).flatten();
    for netns in entries.into_iter().flatten().flatten().filter_map(|entry| File::open(entry.path()).ok()) {
        let Ok(Some(id)) = netlink.netns_id(&netns) else { continue };
        for port in ports.iter().filter(|port| port.peer_netns == Some(id)) {
            let Some(inner) = port.peer else { continue };
            let changed = open_in(&netns).and_then(|pod| pod.set_link(inner, LinkAttribute::Mtu(mtu)));
            match changed.and_then(|()| netlink.set_link(port.index, LinkAttribute::Mtu(mtu))) {
                Ok(()) => {
                    info!(port = port.name, from = port.mtu, to = mtu, "changed the MTU of a running pod")
                }
                // It may have ended since.
                Err(error) => debug!(%error, port = port.name, "cannot change the MTU of a pod"),
            }
        }
    }
    if bridge.mtu == mtu { Ok(()) } else { netlink.set_link(bridge.index, LinkAttribute::Mtu(mtu)) }
}

/// Opens a socket there on a thread of its own, since this one goes back to a pool.
fn open_in(netns: &File) -> io::Result<Netlink> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
            Netlink::open()
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
