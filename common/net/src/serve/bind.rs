//! TCP and Unix listeners. Upstream: etcd's `client/pkg/transport/listener.go`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;
use std::time::Duration;

use rustix::fs::Mode;
use rustix::net::{RecvFlags, sockopt};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream};

use crate::endpoint::{Endpoint, Scheme};

/// TCP keepalive idle time and probe interval, as in etcd.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The listen backlog.
const BACKLOG: u32 = 1024;

/// An open listener.
pub enum Listener {
    /// TCP.
    Tcp(TcpListener),
    /// A Unix socket.
    Unix(UnixSocket),
}

/// A Unix socket whose file is removed on drop, unless another socket has replaced it.
pub struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
    inode: u64,
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        if std::fs::symlink_metadata(&self.path).is_ok_and(|meta| meta.ino() == self.inode) {
            // A stale file is replaced at the next start.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// An accepted connection.
pub(super) enum Socket {
    /// TCP.
    Tcp(TcpStream),
    /// A Unix socket.
    Unix(UnixStream),
}

impl Socket {
    /// Waits for the first byte without consuming it; `None` if the client has closed.
    pub(super) async fn peek(&self) -> io::Result<Option<u8>> {
        let peek = |fd: BorrowedFd<'_>| {
            let mut first = [0];
            let (read, _) = rustix::net::recv(fd, &mut first[..], RecvFlags::PEEK)?;
            Ok((read > 0).then_some(first[0]))
        };
        match self {
            Socket::Tcp(stream) => stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await,
            Socket::Unix(stream) => stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await,
        }
    }
}

impl Listener {
    /// The next connection.
    pub(super) async fn accept(&self) -> io::Result<Socket> {
        match self {
            Listener::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // Responses are small and latency matters.
                let _ = stream.set_nodelay(true);
                let _ = enable_keepalive(&stream);
                Ok(Socket::Tcp(stream))
            }
            Listener::Unix(socket) => Ok(Socket::Unix(socket.listener.accept().await?.0)),
        }
    }

    /// The bound address, for tests that bind port 0.
    #[cfg(test)]
    pub(super) fn tcp_address(&self) -> Option<SocketAddr> {
        match self {
            Listener::Tcp(listener) => listener.local_addr().ok(),
            Listener::Unix(..) => None,
        }
    }
}

/// Detects dead clients, also on idle connections that were upgraded to another protocol.
fn enable_keepalive(stream: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE)
}

/// Opens a listener.
///
/// # Errors
/// The message names the URL, and a remedy if the address is in use.
pub fn bind(url: &Endpoint, reuse_port: bool) -> Result<Listener, String> {
    let opened = match url.scheme {
        Scheme::Unix | Scheme::Unixs => bind_unix(&url.host).map(Listener::Unix),
        Scheme::Http | Scheme::Https => bind_tcp(url, reuse_port).map(Listener::Tcp),
    };
    opened.map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "failed to listen on {url}: the address is already in use; stop the process that uses it, or choose another URL"
        ),
        _ => format!("failed to listen on {url}: {error}"),
    })
}

/// Like [`bind`], but a Unix socket is created with mode 0600. This changes the process's umask briefly, so
/// call it only before other threads create files.
///
/// # Errors
/// As [`bind`].
pub fn bind_private(url: &Endpoint) -> Result<Listener, String> {
    let mask = rustix::process::umask(Mode::RWXG | Mode::RWXO | Mode::XUSR);
    let opened = bind(url, false);
    rustix::process::umask(mask);
    opened
}

fn bind_tcp(url: &Endpoint, reuse_port: bool) -> io::Result<TcpListener> {
    let address = SocketAddr::new(address(url)?, url.port);
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Connections in TIME_WAIT must not block a restart.
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn address(url: &Endpoint) -> io::Result<IpAddr> {
    match (url.host.as_str(), url.ip()) {
        (_, Some(ip)) => Ok(ip),
        // As Go does: all addresses, IPv4 included.
        ("", _) => Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
        ("localhost", _) => Ok(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "the host is not an IP address")),
    }
}

fn bind_unix(path: &str) -> io::Result<UnixSocket> {
    // Remove the stale socket of a killed process, but never one that accepts connections.
    if std::fs::symlink_metadata(path).is_ok_and(|meta| meta.file_type().is_socket()) {
        if std::os::unix::net::UnixStream::connect(path).is_ok() {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    let inode = std::fs::symlink_metadata(path)?.ino();
    Ok(UnixSocket { listener, path: PathBuf::from(path), inode })
}
