//! A mirror on loopback that redirects containerd to where hosts.toml cannot point: to a rewritten name, or to the
//! pod of the embedded registry. K3s patches containerd instead.
//!
//! containerd follows a redirect with the TLS settings of the entry and the credentials of the new host, so neither
//! images nor secrets pass through here. The port is opened only once a route needs it.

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
use skiff_cri::Cri;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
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

#[derive(Debug, Default)]
pub(crate) struct Redirector {
    listener: OnceLock<std::net::TcpListener>,
    routes: watch::Sender<Routes>,
}

impl Redirector {
    /// Opens the port, unless it is open.
    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        if let Some(listener) = self.listener.get() {
            return listener.local_addr();
        }
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        self.listener.get_or_init(|| listener).local_addr()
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
        let listener = self.listener.get().ok_or(io::ErrorKind::NotConnected)?;
        let listener = TcpListener::from_std(listener.try_clone()?)?;
        loop {
            let (stream, _) = listener.accept().await?;
            while connections.try_join_next().is_some() {}
            if connections.len() >= MAX_CONNECTIONS {
                connections.join_next().await;
            }
            connections.spawn(self.clone().serve(stream, cri.clone()));
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, cri: Cri) {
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
        // For an entry with TLS settings containerd first tries a handshake, and takes the 400 as a sign of HTTP.
        let _ = timeout(TIMEOUT, builder.serve_connection(TokioIo::new(stream), service_fn(respond))).await;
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
