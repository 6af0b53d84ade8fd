//! Makes our routes the wanted ones. Flannel: `backend.RouteNetwork`.

use std::collections::BTreeMap;
use std::io;

use ipnet::IpNet;
use rtnetlink::packet_route::route::RouteProtocol;

use crate::netlink::Netlink;
use crate::netlink::route::{PROTOCOL, Route};

/// Answers the destinations that have no route, with the cause.
pub(super) fn reconcile(netlink: &Netlink, wanted: &[Route]) -> io::Result<Vec<(IpNet, io::Error)>> {
    let wanted: BTreeMap<IpNet, &Route> = wanted.iter().map(|route| (route.destination, route)).collect();
    let (mut missing, mut failed) = (wanted.clone(), Vec::new());
    for old in
        netlink.routes(|route| route.protocol == PROTOCOL || wanted.contains_key(&route.destination))?
    {
        let new = wanted.get(&old.destination);
        if old.protocol == RouteProtocol::Kernel {
            missing.remove(&old.destination);
            failed.push((old.destination, io::Error::other("an interface of this node is in that network")));
            continue;
        }
        let is_replaced = new.is_some_and(|new| new.metric == old.metric);
        let same_path = |new: &&Route| {
            (new.gateway, new.onlink) == (old.gateway, old.onlink)
                && (new.link.is_none() || new.link == old.link)
        };
        match (is_replaced && new.is_some_and(same_path), old.protocol == PROTOCOL) {
            (true, true) => drop(missing.remove(&old.destination)),
            // Flannel's own route is taken over in place.
            (true, false) => {}
            // First, since IPv6 refuses an onlink gateway that is routed elsewhere.
            (false, ours) if ours || is_replaced => netlink.delete_route(&old)?,
            (false, _) => {}
        }
    }
    for route in missing.into_values() {
        failed.extend(netlink.replace_route(route).err().map(|error| (route.destination, error)));
    }
    Ok(failed)
}
