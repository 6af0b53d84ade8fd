//! The control socket, where a new agent gets the sockets and records of the running process.
//!
//! The agent sends [`VERSION`]. The response is that byte with the sockets attached, a byte that is 1 if the records
//! are whole, and a snapshot. The process that has the socket's path is in charge, and any other exits. So no stale
//! one remains, whenever an agent is killed. Before it exits, it sends [`VERSION`] with its clients' open TCP
//! connections attached, which gets no response.

use std::fs::{self, DirBuilder};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

use crate::resolver::{Lists, Resolver};
use crate::server::Server;
use crate::sockets::Sockets;
use crate::{blocking, snapshot, sync};

const VERSION: u8 = 1;
/// The most that Linux passes in one message.
const MAX_FDS: usize = 253;
const TIMEOUT: Duration = Duration::from_secs(15);
/// How often a process checks that it is in charge; it also does after each connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

pub(super) async fn send_sockets(stream: &UnixStream, sockets: &[Sockets]) -> io::Result<()> {
    let fds: Vec<_> = sockets.iter().flat_map(|pair| [pair.udp.as_fd(), pair.tcp.as_fd()]).collect();
    send_fds(stream, &fds).await
}

/// Passes connections to the process that is in charge. If there is none, they are closed.
pub(super) async fn send_connections(path: &Path, connections: Vec<TcpStream>) -> io::Result<()> {
    let fds: Vec<_> = connections.iter().map(AsFd::as_fd).collect();
    for fds in fds.chunks(MAX_FDS) {
        send_fds(&UnixStream::connect(path).await?, fds).await?;
    }
    Ok(())
}

async fn send_fds(stream: &UnixStream, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let send = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !control.push(SendAncillaryMessage::ScmRights(fds)) {
            return Err(io::Error::other("too many sockets"));
        }
        sendmsg(stream, &[IoSlice::new(&[VERSION])], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    };
    stream.async_io(Interest::WRITABLE, send).await
}

pub(super) async fn receive_sockets(stream: &UnixStream) -> io::Result<Vec<Sockets>> {
    let mut fds = receive_fds(stream).await?.into_iter();
    std::iter::from_fn(|| Some(Sockets::new(fds.next()?.into(), fds.next()?.into()))).collect()
}

async fn receive_fds(stream: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let receive = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
        let (mut control, mut version) = (RecvAncillaryBuffer::new(&mut space), [0]);
        recvmsg(stream, &mut [IoSliceMut::new(&mut version)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let mut fds: Vec<OwnedFd> = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                fds.extend(received);
            }
        }
        if version == [VERSION] { Ok(fds) } else { Err(io::Error::other("no response of a known version")) }
    };
    stream.async_io(Interest::READABLE, receive).await
}

/// Takes over from the running process, if there is one: its records, which are newer than the saved copy, and its
/// sockets at the configured addresses. It goes on serving.
pub(crate) async fn inherit(resolver: &Arc<Resolver>) -> Vec<Sockets> {
    let mut sockets = Vec::new();
    let Some(path) = &resolver.config.control_socket else { return sockets };
    let Ok(mut stream) = UnixStream::connect(path).await else { return sockets };
    let exchange = async {
        stream.write_u8(VERSION).await?;
        sockets = receive_sockets(&stream).await?;
        if stream.read_u8().await? == 1 {
            let (mut bytes, resolver) = (Vec::new(), resolver.clone());
            stream.take(snapshot::MAX_BYTES).read_to_end(&mut bytes).await?;
            let load = move || {
                snapshot::decode(io::Cursor::new(bytes))
                    .map(|saved| sync::load(&resolver, saved, Lists::Whole))
            };
            blocking(load).await?;
        }
        io::Result::Ok(())
    };
    if let Err(error) = timeout(TIMEOUT, exchange).await.map_err(io::Error::from).flatten() {
        tracing::warn!(%error, "cluster DNS: cannot take over from the running process; replacing it");
    }
    sockets.retain(|pair| resolver.config.addresses.contains(&pair.address.ip()));
    sockets
}

/// Makes the running process exit, if there is one.
pub(crate) async fn stop(path: &Path) {
    let _wakes_it_when_closed = UnixStream::connect(path).await;
    let _ = tokio::fs::remove_file(path).await;
}

/// The listening end.
pub(super) struct ControlSocket {
    listener: UnixListener,
    path: PathBuf,
    inode: u64,
}

impl ControlSocket {
    /// Takes the path from the process that has it.
    pub(super) async fn claim(path: &Path) -> io::Result<ControlSocket> {
        let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let new = path.with_added_extension(std::process::id().to_string());
        let _ = fs::remove_file(&new);
        let (listener, inode) = (UnixListener::bind(&new)?, fs::metadata(&new)?.ino());
        let _wakes_it_when_closed = UnixStream::connect(path).await;
        fs::rename(&new, path)?;
        Ok(ControlSocket { listener, path: path.to_owned(), inode })
    }

    /// Responds to agents, until the path is removed or another process has it.
    pub(super) async fn serve(&self, server: &Arc<Server>, resolver: &Arc<Resolver>, sockets: &[Sockets]) {
        while self.is_in_charge() {
            match timeout(CHECK_INTERVAL, self.listener.accept()).await {
                // The agent reports a failure.
                Ok(Ok((stream, _))) => {
                    _ = timeout(TIMEOUT, respond(stream, server, resolver.clone(), sockets)).await
                }
                Ok(Err(_)) => sleep(CHECK_INTERVAL).await,
                Err(_) => {}
            }
        }
    }

    fn is_in_charge(&self) -> bool {
        match fs::metadata(&self.path) {
            Ok(metadata) => metadata.ino() == self.inode,
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }
}

async fn respond(
    mut stream: UnixStream,
    server: &Arc<Server>,
    resolver: Arc<Resolver>,
    sockets: &[Sockets],
) -> io::Result<()> {
    let connections = receive_fds(&stream).await?;
    if !connections.is_empty() {
        for connection in connections.into_iter().map(std::net::TcpStream::from) {
            if let (Ok(client), Ok(connection)) = (connection.peer_addr(), TcpStream::from_std(connection)) {
                server.serve_connection(connection, client.ip());
            }
        }
        return Ok(());
    }
    send_sockets(&stream, sockets).await?;
    let are_whole = resolver.state.read().lists.are_whole();
    stream.write_u8(are_whole.into()).await?;
    stream.write_all(&blocking(move || snapshot::encode(&resolver.state.read())).await?).await
}
