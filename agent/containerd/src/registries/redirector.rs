//! A mirror on loopback that redirects containerd to where hosts.toml cannot point: to a rewritten name, or to the
//! pod of the embedded registry. K3s patches containerd instead.
//!
//! containerd follows a redirect with the TLS settings of the entry and the credentials of the new host, so neither
//! images nor secrets pass through here. The port is opened only once a route needs it.
//!
//! It serves TLS, since containerd lets an `http` entry with TLS settings fall back to plain HTTP, also for the
//! redirect's target.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{HeaderValue, LOCATION};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rcgen::{CertificateParams, KeyPair};
use skiff_cri::Cri;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{ServerConfig, crypto};
use tracing::warn;

use super::endpoint::Endpoint;
use super::rewrite::{self, Rule};
use super::spegel;

const MAX_CONNECTIONS: usize = 128;
const MAX_REQUEST: usize = 16 << 10;
/// How long a connection, which serves one request, may last.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
pub(super) enum Route {
    Rewrite(Endpoint, Arc<[Rule]>),
    EmbeddedRegistry,
}

/// By the first segment of the path.
pub(super) type Routes = BTreeMap<String, Route>;

/// The open port. Its key is in memory alone.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) address: SocketAddr,
    /// Self-signed, as PEM.
    pub(super) certificate: String,
    socket: std::net::TcpListener,
    tls: Arc<ServerConfig>,
}

impl Listener {
    fn bind() -> io::Result<Listener> {
        let mut params =
            CertificateParams::new([Ipv4Addr::LOCALHOST.to_string()]).map_err(io::Error::other)?;
        // Valid whatever the clock says.
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let certificate = params.self_signed(&key).map_err(io::Error::other)?;
        let tls = ServerConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                builder.with_no_client_auth().with_single_cert(vec![certificate.der().clone()], key.into())
            })
            .map_err(io::Error::other)?;
        let socket = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.set_nonblocking(true)?;
        Ok(Listener {
            address: socket.local_addr()?,
            certificate: certificate.pem(),
            socket,
            tls: Arc::new(tls),
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Redirector {
    listener: OnceLock<Listener>,
    routes: watch::Sender<Routes>,
}

impl Redirector {
    /// Opens the port, unless it is open.
    pub(super) fn listen(&self) -> io::Result<&Listener> {
        if let Some(listener) = self.listener.get() {
            return Ok(listener);
        }
        let listener = Listener::bind()?;
        Ok(self.listener.get_or_init(|| listener))
    }

    pub(super) fn set_routes(&self, routes: Routes) {
        self.routes.send_replace(routes);
    }

    pub(crate) async fn run(self: Arc<Self>, cri: Cri) {
        // The sender is ours, so the channel cannot close.
        let _ = self.routes.subscribe().wait_for(|routes| !routes.is_empty()).await;
        let mut connections = JoinSet::new();
        loop {
            let Err(error) = self.accept(&cri, &mut connections).await;
            warn!(%error, "cannot accept containerd's requests for rewritten image names; retrying");
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn accept(self: &Arc<Self>, cri: &Cri, connections: &mut JoinSet<()>) -> io::Result<Infallible> {
        let Listener { socket, tls, .. } = self.listener.get().ok_or(io::ErrorKind::NotConnected)?;
        let listener = TcpListener::from_std(socket.try_clone()?)?;
        loop {
            let (stream, _) = listener.accept().await?;
            while connections.try_join_next().is_some() {}
            if connections.len() >= MAX_CONNECTIONS {
                connections.join_next().await;
            }
            connections.spawn(self.clone().serve(stream, tls.clone().into(), cri.clone()));
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, tls: TlsAcceptor, cri: Cri) {
        let respond = move |request: Request<Incoming>| {
            let (this, cri, uri) = (self.clone(), cri.clone(), request.uri().clone());
            async move {
                let mut response = Response::new(String::new());
                *response.status_mut() = StatusCode::NOT_FOUND;
                if let Some(location) = this.location(&uri, &cri).await {
                    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
                    response.headers_mut().insert(LOCATION, location);
                }
                Ok::<_, Infallible>(response)
            }
        };
        let mut builder = http1::Builder::new();
        builder.keep_alive(false).max_buf_size(MAX_REQUEST);
        let deadline = Instant::now() + TIMEOUT;
        let Ok(Ok(stream)) = timeout_at(deadline, tls.accept(stream)).await else { return };
        let _ =
            timeout_at(deadline, builder.serve_connection(TokioIo::new(stream), service_fn(respond))).await;
    }

    /// Where `/ROUTE/NAME/{manifests,blobs,referrers}/REFERENCE` is.
    pub(super) async fn location(&self, uri: &Uri, cri: &Cri) -> Option<HeaderValue> {
        let (route, path) = uri.path().strip_prefix('/')?.split_once('/')?;
        let (rest, reference) = path.rsplit_once('/')?;
        let (name, kind) = rest.rsplit_once('/')?;
        let route = self.routes.borrow().get(route).cloned()?;
        let repository = match route {
            Route::Rewrite(endpoint, rules) => format!("{endpoint}/{}", rewrite::apply(&rules, name)),
            // As in K3s: a peer's `latest` may be stale.
            Route::EmbeddedRegistry if reference == "latest" => return None,
            Route::EmbeddedRegistry => format!("http://{}/v2/{name}", spegel::address(cri).await?),
        };
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        HeaderValue::try_from(format!("{repository}/{kind}/{reference}{query}")).ok()
    }
}
