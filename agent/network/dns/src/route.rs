//! The local routes that deliver the cluster DNS addresses to this node.
//!
//! NodeLocal DNSCache puts its address on an interface. A route is better: no program takes it for the node's
//! address, and the kernel never picks it as a source.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures::TryStreamExt;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::sys::AsyncSocket;
use rtnetlink::{Error, Handle, RouteMessageBuilder};

/// Marks our routes: `ip route show table local proto 53`.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(53);
const LOCAL_TABLE: u8 = 255;
/// The index of `lo` in every network namespace.
const LOOPBACK: u32 = 1;

/// Adds the route of an address, unless it is there.
pub(crate) async fn add(address: IpAddr) -> io::Result<()> {
    // The source of the node's own queries, which would otherwise be the destination itself.
    let mut route = match address {
        IpAddr::V4(address) => RouteMessageBuilder::<Ipv4Addr>::new()
            .destination_prefix(address, 32)
            .pref_source(Ipv4Addr::LOCALHOST)
            .scope(RouteScope::Host)
            .build(),
        IpAddr::V6(address) => RouteMessageBuilder::<Ipv6Addr>::new()
            .destination_prefix(address, 128)
            .pref_source(Ipv6Addr::LOCALHOST)
            .build(),
    };
    (route.header.table, route.header.protocol, route.header.kind) =
        (LOCAL_TABLE, PROTOCOL, RouteType::Local);
    route.attributes.push(RouteAttribute::Oif(LOOPBACK));
    match with_netlink(|handle| async move { handle.route().add(route).execute().await }).await {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        added => added,
    }
}

/// Deletes our routes of all other addresses.
pub(crate) async fn retain(addresses: &[IpAddr]) -> io::Result<()> {
    let is_stale = |route: &RouteMessage| {
        let wanted = route.attributes.iter().any(|attribute| match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(address)) => {
                addresses.contains(&(*address).into())
            }
            RouteAttribute::Destination(RouteAddress::Inet6(address)) => {
                addresses.contains(&(*address).into())
            }
            _ => false,
        });
        route.header.table == LOCAL_TABLE && route.header.protocol == PROTOCOL && !wanted
    };
    with_netlink(|handle| async move {
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut filter = RouteMessage::default();
            (filter.header.address_family, filter.header.protocol) = (family, PROTOCOL);
            let routes =
                handle.route().get(filter).execute().try_filter(|route| std::future::ready(is_stale(route)));
            for route in routes.try_collect::<Vec<_>>().await? {
                handle.route().del(route).execute().await?;
            }
        }
        Ok(())
    })
    .await
}

async fn with_netlink<F: Future<Output = Result<(), Error>>>(
    work: impl FnOnce(Handle) -> F,
) -> io::Result<()> {
    let (mut connection, handle, _) = rtnetlink::new_connection()?;
    // From Linux 4.20 on, this makes the kernel filter a dump: a router has a million routes.
    let _ = connection.socket_mut().socket_mut().set_netlink_get_strict_chk(true);
    tokio::select! {
        biased;
        done = work(handle.clone()) => done.map_err(|error| match error {
            Error::NetlinkError(message) => message.to_io(),
            other => io::Error::other(other),
        }),
        () = connection => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}
