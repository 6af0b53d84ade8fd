//! Resets TCP connections, as `ss --kill` does. See sock_diag(7).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;

use rtnetlink::packet_core::{NLM_F_DUMP, NetlinkSerializable};
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::sys::protocols;
use rustix::io::Errno;

use super::{HEADER, Netlink, is};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const IPPROTO_TCP: u8 = 6;
/// The mask of `TCP_ESTABLISHED`.
const ESTABLISHED: u32 = 1 << 1;
/// Where an `inet_diag_msg` has the socket's ID.
const ID_OFFSET: usize = HEADER + 4;

/// `struct inet_diag_sockid`: the local and the remote port, their addresses in 16 bytes each, a link and a cookie.
type SocketId = [u8; 48];

/// `struct inet_diag_req_v2`.
struct Request {
    kind: u16,
    family: AddressFamily,
    id: SocketId,
}

impl NetlinkSerializable for Request {
    fn message_type(&self) -> u16 {
        self.kind
    }

    fn buffer_len(&self) -> usize {
        8 + self.id.len()
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let head = [u8::from(self.family), IPPROTO_TCP, 0, 0];
        buffer.copy_from_slice(&[&head[..], &ESTABLISHED.to_ne_bytes(), &self.id].concat());
    }
}

fn local_address(family: AddressFamily, id: &SocketId) -> Option<SocketAddr> {
    let ip = match family {
        AddressFamily::Inet => IpAddr::from(*id[4..].first_chunk::<4>()?),
        _ => IpAddr::from(*id[4..].first_chunk::<16>()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes([id[0], id[1]])))
}

/// Resets the established connections with this local address. The kernel needs `CONFIG_INET_DIAG_DESTROY`.
pub(crate) fn reset_connections(local: SocketAddr) -> io::Result<()> {
    let Netlink(socket) = Netlink::of(protocols::NETLINK_SOCK_DIAG)?;
    // A listener on `::` accepts IPv4 with IPv6 sockets.
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let mut ids: Vec<SocketId> = Vec::new();
        socket.request(NLM_F_DUMP, Request { kind: SOCK_DIAG_BY_FAMILY, family, id: [0; 48] }, |answer| {
            let id: Option<&SocketId> = answer.get(ID_OFFSET..).and_then(|rest| rest.first_chunk());
            ids.extend(id.filter(|id| local_address(family, id) == Some(local)));
            ControlFlow::Continue(())
        })?;
        for id in ids {
            match socket.request(0, Request { kind: SOCK_DESTROY, family, id }, |_| ControlFlow::Continue(()))
            {
                Err(error) if is(&error, &[Errno::NOENT, Errno::STALE]) => {}
                done => done?,
            }
        }
    }
    Ok(())
}
