//! Opens a connection from this server's own network: directly, or through a proxy by HTTP `CONNECT`.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/egressselector`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, header};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, UnixStream};

use super::{Connection, handshake};

/// The dialers of `egress-selector-config-file`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Dialers {
    /// For what a URL names.
    pub(crate) control_plane: Dialer,
    /// For kubelets, pods and Services, in place of the nodes' tunnels.
    pub(crate) cluster: Option<Dialer>,
}

/// No proxy, or the address of one.
#[derive(Debug, Clone, Default)]
pub(crate) enum Dialer {
    #[default]
    Direct,
    Unix(PathBuf),
    Tcp {
        authority: String,
        tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    },
}

impl Dialer {
    pub(crate) fn is_proxy(&self) -> bool {
        !matches!(self, Dialer::Direct)
    }

    /// Connects to `host:port`. The caller sets the timeout.
    pub(crate) async fn dial(&self, target: &str) -> io::Result<Connection> {
        let dialed = async {
            let proxy: Connection = match self {
                Dialer::Direct => return tcp(target).await,
                Dialer::Unix(path) => Box::new(UnixStream::connect(path).await?),
                Dialer::Tcp { authority, tls: None } => tcp(authority).await?,
                Dialer::Tcp { authority, tls: Some((config, name)) } => {
                    handshake(config.clone(), name.clone(), tcp(authority).await?).await?
                }
            };
            tunnel(proxy, target).await
        };
        let via = if self.is_proxy() { " through the egress proxy" } else { "" };
        Box::pin(dialed)
            .await
            .map_err(|error| io::Error::new(error.kind(), format!("dial tcp {target}{via}: {error}")))
    }
}

async fn tcp(authority: &str) -> io::Result<Connection> {
    let stream = TcpStream::connect(authority).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

async fn tunnel(proxy: Connection, target: &str) -> io::Result<Connection> {
    let request = Request::connect(target).header(header::HOST, target).body(Body::empty());
    let request = request.map_err(io::Error::other)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(proxy)).await.map_err(io::Error::other)?;
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("the response is {}", response.status())));
    }
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await.map_err(io::Error::other)?)))
}
