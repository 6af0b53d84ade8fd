//! The cluster that the tables are run against: Skiff in this process, or a real kube-apiserver to record from.

use std::path::PathBuf;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, Response};
use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use skiff_apiserver::auth::Certified;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower_service::Service;

use crate::client::{Server, text};

/// Where `record.sh` starts the real server.
const REAL_ADDRESS: &str = "127.0.0.1:6443";
/// The identity that is a service account; `anonymous` has no credentials, and the others are in `users.csv`.
const ROBOT: &str = "robot";

/// A file of the recording.
pub(crate) fn file(name: &str) -> PathBuf {
    let manifest =
        std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| env!("CARGO_MANIFEST_DIR").to_owned());
    PathBuf::from(manifest).join("tests/api/identities").join(name)
}

pub(crate) fn read(name: &str) -> String {
    std::fs::read_to_string(file(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

enum Backend {
    Skiff { router: axum::Router, _server: Server },
    Real(TlsConnector),
}

pub(crate) struct Cluster {
    backend: Backend,
    users: String,
    robot_token: tokio::sync::OnceCell<String>,
}

impl Cluster {
    /// The real server if `SKIFF_RECORD_CA` names its certificate, or else a new Skiff.
    pub(crate) async fn start() -> Cluster {
        let backend = match std::env::var_os("SKIFF_RECORD_CA") {
            Some(ca) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(
                    CertificateDer::pem_file_iter(ca).unwrap().map(Result::unwrap),
                );
                let config =
                    ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
                let config =
                    config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
                Backend::Real(Arc::new(config.with_no_client_auth()).into())
            }
            None => {
                let server = Server::start().await;
                Backend::Skiff { router: server.api.router(), _server: server }
            }
        };
        Cluster { backend, users: read("users.csv"), robot_token: Default::default() }
    }

    pub(crate) fn is_real(&self) -> bool {
        matches!(self.backend, Backend::Real(_))
    }

    pub(crate) async fn send(&self, identity: &str, mut request: Request<Body>) -> Response<Body> {
        let token = match identity {
            "anonymous" => None,
            ROBOT => Some(self.robot_token.get_or_init(|| Box::pin(self.request_token())).await.as_str()),
            _ if self.is_real() => Some(identity),
            _ => {
                request.extensions_mut().insert(self.certified(identity));
                None
            }
        };
        if let Some(token) = token {
            request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        }
        request.headers_mut().insert("host", REAL_ADDRESS.parse().unwrap());
        match &self.backend {
            Backend::Skiff { router, .. } => router.clone().call(request).await.unwrap(),
            Backend::Real(tls) => {
                let stream = TcpStream::connect(REAL_ADDRESS).await.unwrap();
                stream.set_nodelay(true).unwrap();
                let name = ServerName::from(stream.peer_addr().unwrap().ip());
                let stream = tls.connect(name, stream).await.unwrap();
                let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
                tokio::spawn(connection);
                sender.send_request(request).await.unwrap().map(Body::new)
            }
        }
    }

    /// An object or a list, as the cluster's administrator reads it.
    pub(crate) async fn get(&self, path: &str) -> Value {
        let response = self.send("root", Request::get(path).body(Body::empty()).unwrap()).await;
        assert_eq!(response.status(), 200, "{path}");
        json(response).await
    }

    async fn request_token(&self) -> String {
        let request = Request::post(format!("/api/v1/namespaces/team/serviceaccounts/{ROBOT}/token"));
        let request =
            request.header("content-type", "application/json").body(r#"{"spec":{}}"#.into()).unwrap();
        text(&json(self.send("root", request).await).await, "/status/token").to_owned()
    }

    /// A line of `users.csv` is `token,user,uid,"groups"`.
    fn certified(&self, identity: &str) -> Certified {
        let mut lines = self.users.lines().map(|line| line.splitn(4, ',').collect::<Vec<_>>());
        let fields =
            lines.find(|fields| fields[0] == identity).unwrap_or_else(|| panic!("no user {identity}"));
        let groups = fields.get(3).into_iter().flat_map(|groups| groups.trim_matches('"').split(','));
        Certified { name: fields[1].to_owned(), groups: groups.map(str::to_owned).collect() }
    }
}

/// Null where the body is not JSON.
pub(crate) async fn json(response: Response<Body>) -> Value {
    serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap_or_default()
}
