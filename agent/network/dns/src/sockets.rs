//! The sockets of one cluster DNS address.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use socket2::{Domain, Socket, Type};

/// Bytes of datagrams that may wait in each direction, as far as the host allows.
const UDP_BUFFER: usize = 1 << 20;
/// The same for each connection, whose buffers would otherwise grow to megabytes.
const TCP_BUFFER: usize = 64 << 10;
const BACKLOG: i32 = 256;

/// The agent holds them too, so queries wait while it replaces a process that has died.
pub(crate) struct Sockets {
    pub(crate) address: SocketAddr,
    pub(crate) udp: UdpSocket,
    pub(crate) tcp: TcpListener,
}

impl Sockets {
    pub(crate) fn new(udp: UdpSocket, tcp: TcpListener) -> io::Result<Sockets> {
        Ok(Sockets { address: udp.local_addr()?, udp, tcp })
    }

    pub(crate) fn try_clone(&self) -> io::Result<Sockets> {
        Sockets::new(self.udp.try_clone()?, self.tcp.try_clone()?)
    }

    pub(crate) fn bind(at: SocketAddr) -> io::Result<Sockets> {
        let (udp, tcp) = (open(at, Type::DGRAM)?, open(at, Type::STREAM)?);
        for (socket, bytes) in [(&udp, UDP_BUFFER), (&tcp, TCP_BUFFER)] {
            socket.set_recv_buffer_size(bytes)?;
            socket.set_send_buffer_size(bytes)?;
        }
        tcp.listen(BACKLOG)?;
        Sockets::new(udp.into(), tcp.into())
    }
}

/// A TCP listener alone.
pub(crate) fn listen(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = open(at, Type::STREAM)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn open(at: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(at), kind, None)?;
    socket.set_nonblocking(true)?;
    // No interface has the address.
    if at.is_ipv4() { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) }?;
    // For TCP this allows connections in TIME_WAIT; for UDP it would share the port.
    socket.set_reuse_address(kind == Type::STREAM)?;
    socket.bind(&at.into()).map(|()| socket)
}
