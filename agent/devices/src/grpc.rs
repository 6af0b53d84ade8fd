//! gRPC on Unix sockets. Upstream: `CreateListener` in `k8s.io/cri-client/pkg/util`.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt};
use std::os::unix::net;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::DuplexStream;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Response, Status};

use crate::{Error, authority};

const SOCKET: &str = "kubelet.sock";
/// By this file the uninstall script knows that no other kubelet has created the directory.
const MARK: &str = "skiff-kubelet";
const CALL_TIMEOUT: Duration = Duration::from_secs(45);
const RETRY: Duration = Duration::from_secs(5);
const MAX_CONNECTIONS: usize = 256;
const BUFFER_BYTES: usize = 16 << 10;

/// Awaits a call to a plugin or a driver.
pub(crate) async fn call<T>(
    name: &'static str,
    plugin: &str,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Error> {
    match timeout(CALL_TIMEOUT, Box::pin(call)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(Error::call(name, plugin, status.message())),
        Err(_) => Err(Error::call(name, plugin, &format!("no response within {CALL_TIMEOUT:?}"))),
    }
}

/// Removes all sockets of the directory first: that is the protocol's signal for device plugins to register again.
fn bind(dir: &Path) -> io::Result<UnixListener> {
    if !dir.exists() {
        DirBuilder::new().recursive(true).mode(0o750).create(dir)?;
        fs::write(dir.join(MARK), "")?;
    }
    if net::UnixStream::connect(dir.join(SOCKET)).is_ok() {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "another kubelet listens there"));
    }
    for entry in fs::read_dir(dir)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_socket()) {
            fs::remove_file(entry.path())?;
        }
    }
    UnixListener::bind(dir.join(SOCKET))
}

/// Serves at `kubelet.sock` in a directory, once that is possible.
pub(crate) async fn serve(dir: PathBuf, routes: Routes) {
    let mut reported = None;
    let listener = loop {
        let path = dir.clone();
        match spawn_blocking(move || bind(&path)).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(listener) => break listener,
            Err(error) if reported.replace(error.kind()) == Some(error.kind()) => {}
            Err(error) => tracing::warn!(dir = %dir.display(), %error, "cannot listen on {SOCKET}; retrying"),
        }
        sleep(RETRY).await;
    };
    serve_on(listener, routes).await;
}

/// Dropping it closes all connections.
pub(crate) async fn serve_on(listener: UnixListener, routes: Routes) {
    let incoming = futures::stream::unfold((listener, JoinSet::new()), |(listener, mut relays)| async move {
        let stream = accept(&listener, &mut relays).await;
        Some((Ok::<_, io::Error>(stream), (listener, relays)))
    });
    let router = Server::builder().add_routes(routes);
    if let Err(error) = router.serve_with_incoming(Box::pin(incoming)).await {
        tracing::error!(%error, "a gRPC server of the kubelet has stopped");
    }
}

async fn accept(listener: &UnixListener, relays: &mut JoinSet<()>) -> DuplexStream {
    loop {
        while relays.try_join_next().is_some() {}
        if relays.len() >= MAX_CONNECTIONS {
            relays.join_next().await;
        }
        if let Ok((client, _)) = listener.accept().await {
            let (near, far) = tokio::io::duplex(BUFFER_BYTES);
            relays.spawn(relay(client, near));
            return far;
        }
        sleep(RETRY).await;
    }
}

async fn relay(client: UnixStream, server: DuplexStream) {
    let ((from_client, mut to_client), (mut from_server, to_server)) =
        (client.into_split(), tokio::io::split(server));
    tokio::select! {
        _ = authority::forward(from_client, to_server) => {}
        _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
    }
}
