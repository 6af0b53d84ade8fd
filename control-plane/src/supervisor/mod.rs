//! The supervisor: a server's HTTPS API for other servers, agents and the CLI, under `/v1-skiff` and
//! `/v1-k3s`. K3s: `pkg/server/handlers/router.go`.
//!
//! | caller | routes |
//! |---|---|
//! | anonymous | `/ping`, `/cacerts`, `/readyz`, `/livez`, `identity`, `lineage`, `/static/` |
//! | agent token, bootstrap token or node certificate | certificate signing, `node-name`, `config`, `apiservers`, `readyz` |
//! | node certificate | `connect`: the node's tunnel to this server; `status/nodes`, of itself; `node-registration` |
//! | server token or admin certificate | `status`, `nodes`, `server-bootstrap`, `members`, `token`, `tokens`, `cert/cacerts`, `encrypt`, `history`, `/metrics`, `/db/info`, `/db/snapshot` |
//! | admin certificate | CONNECT to a port of a node |
//!
//! Callers authenticate with a password (basic), a bootstrap token (bearer) or a certificate from the client
//! CA. In-flight and queued requests are limited; the rest get 429.

mod access;
mod body;
mod ca_rotation;
mod certificates;
mod encryption;
mod error;
pub mod history;
mod known_servers;
mod member_controller;
mod members;
pub mod node_health;
mod node_names;
pub(crate) mod node_password;
mod node_registration;
mod nodes;
mod readiness;
mod removal;
mod revocation;
mod roles;
mod snapshots;
mod static_files;
pub mod status;
mod throttle;
mod tokens;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, any_service, connect, delete, get, post, put};
use prometheus::TextEncoder;
use serde::{Deserialize, Serialize};
use skiff_sql::LostCommits;
use skiff_store::{Cluster, Error};
use skiff_token::wire;
use tokio::sync::watch;

pub use access::ClientCertificate;
pub use ca_rotation::CaRotationRequest;
pub use encryption::{EncryptAgain, EncryptionChange, EncryptionStatus};
pub use error::HttpError;
pub use known_servers::KnownServers;
pub(crate) use members::announced;
pub use members::{JoinedMember, Member, MemberReply, MemberRequest, announce, known_servers};
pub use node_password::k3s_node_password;
pub use nodes::NodeEntry;
pub(crate) use removal::unregister_member;
pub use roles::Role;
pub use snapshots::Line;
pub use tokens::{TokenRotationRequest, write_files};

use self::access::{AgentAccess, ServerAccess};
use self::body::Json;
use self::throttle::Throttle;
use crate::cluster_history::{self, ClusterHistory};
use crate::identity::{self, Guard};
use crate::join::critical::Settings;
use crate::layout::Layout;
use crate::pki::{Ca, Pki};
use crate::records::Records;
use crate::snapshots::SnapshotManager;
use crate::token::SharedSecrets;
use crate::tunnels::NodeTunnels;

// Former names.
#[doc(hidden)]
pub use self::CaRotationRequest as Replacement;
#[doc(hidden)]
pub use self::HttpError as Refusal;
#[doc(hidden)]
pub use self::TokenRotationRequest as Rotation;

/// The supervisor's state.
pub struct Supervisor {
    /// Where the server's files are.
    pub layout: Layout,
    /// Its certificates.
    pub pki: Arc<Pki>,
    /// The servers' records in the datastore.
    pub records: Records,
    /// The join tokens and encryption keys.
    pub secrets: Arc<SharedSecrets>,
    /// The etcd membership; `None` with an external datastore.
    pub cluster: Option<Arc<dyn Cluster>>,
    /// The settings that must be the same on every server.
    pub settings: Settings,
    /// This server's version.
    pub version: String,
    /// Serve `/metrics`.
    pub metrics: bool,
    /// The nodes that are connected.
    pub tunnels: Arc<NodeTunnels>,
    /// Takes snapshots, once it is set.
    pub snapshots: OnceLock<Arc<SnapshotManager>>,
    /// Re-encrypts all Secrets; set if this server runs the API server.
    pub encrypt_again: OnceLock<EncryptAgain>,
    /// Serves `skiff history`, once it is set.
    pub history: OnceLock<history::Handler>,
    /// What the status route says of this server.
    pub description: OnceLock<status::Description>,
    /// The commits that the database has lost; set with an SQL datastore.
    pub lost_commits: OnceLock<watch::Receiver<Vec<LostCommits>>>,
    guard: OnceLock<Arc<Guard>>,
    readiness: readiness::Readiness,
    revocations: Arc<revocation::Revocations>,
    throttle: Throttle,
    /// Whether the certificates and token files on disk match the CAs.
    settled: AtomicBool,
}

/// The response of `config`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Config {
    /// The server's version.
    pub version: String,
    /// The settings that must be the same on every server.
    pub settings: Settings,
}

impl Supervisor {
    /// Creates a supervisor.
    #[must_use]
    #[allow(clippy::too_many_arguments)] // each is named by its type, and given once
    pub fn new(
        layout: Layout,
        pki: Arc<Pki>,
        records: Records,
        secrets: Arc<SharedSecrets>,
        cluster: Option<Arc<dyn Cluster>>,
        settings: Settings,
        version: &str,
        metrics: bool,
    ) -> Arc<Supervisor> {
        let version = version.to_owned();
        let tunnels = NodeTunnels::new(records.clone());
        let revocations = revocation::Revocations::new(records.clone());
        let (throttle, settled) = (Throttle::default(), AtomicBool::new(false));
        Arc::new(Supervisor {
            layout,
            pki,
            records,
            secrets,
            cluster,
            settings,
            version,
            metrics,
            tunnels,
            snapshots: OnceLock::new(),
            encrypt_again: OnceLock::new(),
            history: OnceLock::new(),
            description: OnceLock::new(),
            lost_commits: OnceLock::new(),
            guard: OnceLock::new(),
            readiness: readiness::Readiness::default(),
            revocations,
            throttle,
            settled,
        })
    }

    /// Serves the identity that `guard` has committed, and binds the nodes' certificates to it.
    pub fn set_guard(&self, guard: Arc<Guard>) {
        if let Some(id) = guard.cluster_id() {
            let _ = self.revocations.cluster.set(id);
        }
        let _ = self.guard.set(guard);
    }

    /// The router of a server without an API server.
    pub fn router(self: &Arc<Self>) -> Router {
        let nothing = async || HttpError::not_found("not found: this server has no API server");
        let health = Router::new().route("/livez", get(async || "ok")).route("/readyz", get(ready));
        self.routes(health, connect(nodes::carry).fallback(nothing))
    }

    /// The router with the API server as the fallback, which also serves the health endpoints.
    pub fn router_with(self: &Arc<Self>, api: Router) -> Router {
        let api = api.layer(from_fn_with_state(self.revocations.clone(), revocation::filter));
        // Starting from `connect` would add `Allow: CONNECT` to every API response.
        self.routes(Router::new(), any_service(api).connect(nodes::carry))
    }

    fn routes(
        self: &Arc<Self>,
        health: Router<Arc<Supervisor>>,
        rest: MethodRouter<Arc<Supervisor>>,
    ) -> Router {
        let mut versioned: Router<Arc<Supervisor>> = Router::new()
            .route("/readyz", get(ready_for_nodes))
            .route(cluster_history::ROUTE, get(cluster_history_handler))
            .route(identity::ROUTE, post(exchange_identity))
            .route(wire::CONFIG, get(config))
            .route(wire::API_SERVERS, get(api_servers))
            .route(wire::CONNECT, get(nodes::connect))
            .route(wire::NODE_CLAIM, post(certificates::claim_name))
            .route(wire::NODE_REGISTRATION, post(node_registration::record))
            .route(wire::NODE_RECOVERY, post(node_registration::recover))
            .route(status::ROUTE, get(status::get))
            .route(node_health::ROUTE, get(node_health::get))
            .route(history::ROUTE, post(history::read))
            .route("/nodes", get(nodes::list))
            .route("/nodes/{name}", delete(nodes::remove))
            .route("/client-ca.crt", get(client_ca))
            .route("/server-ca.crt", get(server_ca))
            .route("/server-bootstrap", get(members::bootstrap))
            .route("/members", post(members::join))
            .route("/members/{name}", delete(members::remove))
            .route("/cert/cacerts", get(server_ca_for_servers).put(ca_rotation::replace))
            .route("/encrypt/status", get(encryption::status))
            .route("/encrypt/config", put(encryption::change))
            .route("/token", put(tokens::rotate))
            .route("/tokens", get(tokens::list).post(tokens::create))
            .route("/tokens/{id}", delete(tokens::remove))
            .route(wire::SNAPSHOT, post(snapshots::answer));
        for (path, kind) in certificates::ROUTES {
            let sign = |access: AgentAccess, headers: HeaderMap, body: Bytes| {
                certificates::sign(*kind, access, headers, body)
            };
            versioned = versioned.route(path, post(sign));
        }
        let mut router = Router::new()
            .nest(wire::PREFIX, versioned.clone())
            .nest(wire::K3S_PREFIX, versioned)
            .route(wire::PING, get(async || "pong"))
            .route(wire::CA_CERTS, get(cacerts))
            .route("/static/{*path}", get(static_files::serve))
            .merge(health)
            .route("/db/info", get(members::list))
            .route(wire::SNAPSHOT, post(snapshots::answer));
        if self.metrics {
            router = router.route("/metrics", get(metrics));
        }
        let rest: MethodRouter = rest.with_state(self.clone());
        router.fallback_service(rest).layer(DefaultBodyLimit::max(wire::MAX_BODY)).with_state(self.clone())
    }
}

const PEM: &str = "application/x-pem-file";

fn pem(supervisor: &Supervisor, ca: Ca) -> Result<Response, HttpError> {
    let bundle = supervisor.pki.bundle(ca).map_err(HttpError::internal)?;
    Ok(([(CONTENT_TYPE, PEM)], bundle).into_response())
}

async fn cacerts(State(supervisor): State<Arc<Supervisor>>) -> Result<Response, HttpError> {
    pem(&supervisor, Ca::Server)
}

async fn server_ca_for_servers(access: ServerAccess) -> Result<Response, HttpError> {
    pem(&access.supervisor, Ca::Server)
}

async fn client_ca(access: AgentAccess) -> Result<Response, HttpError> {
    pem(&access.supervisor, Ca::Client)
}

async fn server_ca(access: AgentAccess) -> Result<Response, HttpError> {
    pem(&access.supervisor, Ca::Server)
}

/// Checks that the datastore responds.
async fn ready(State(supervisor): State<Arc<Supervisor>>) -> Result<&'static str, HttpError> {
    // Unauthenticated, so throttle it.
    let _permit = supervisor.throttle.enter().await?;
    match supervisor.records.get("/skiff/ready").await {
        Ok(_) => Ok("ok"),
        Err(error) => {
            tracing::debug!(%error, "not ready");
            Err(HttpError::unavailable("the datastore is unavailable"))
        }
    }
}

/// The signed cluster history. Unauthenticated, since a replaced server may not have the current token.
async fn cluster_history_handler(State(supervisor): State<Arc<Supervisor>>) -> Result<Vec<u8>, HttpError> {
    let _permit = supervisor.throttle.enter().await?;
    let history = ClusterHistory::stored(&supervisor.records).await.map_err(|e| HttpError::from_store(&e))?;
    history.sign(&supervisor.pki).map_err(HttpError::internal)
}

/// Unauthenticated too: the statements carry their own proofs.
async fn exchange_identity(
    State(supervisor): State<Arc<Supervisor>>,
    body: Bytes,
) -> Result<Vec<u8>, HttpError> {
    let _permit = supervisor.throttle.enter().await?;
    let guard = supervisor.guard.get().ok_or_else(|| HttpError::not_found("this server has no identity"))?;
    let response = guard.respond(&supervisor.records, &body).await;
    response.ok_or_else(|| HttpError::unavailable("the datastore is unavailable"))
}

async fn ready_for_nodes(access: AgentAccess) -> Result<&'static str, HttpError> {
    access.supervisor.records.get("/skiff/ready").await.map_err(|e| HttpError::from_store(&e))?;
    Ok("ok")
}

async fn config(access: AgentAccess) -> Json<Config> {
    let supervisor = &access.supervisor;
    let mut settings = supervisor.settings.clone();
    // Only servers get the agent token's hash, to compare it with theirs.
    settings.set_agent_token(
        access.is_server().then(|| supervisor.secrets.current().agent().to_owned()).as_deref(),
    );
    Json(Config { version: supervisor.version.clone(), settings })
}

/// The addresses of the active API servers.
async fn api_servers(access: AgentAccess) -> Result<Json<Vec<String>>, HttpError> {
    let supervisor = &access.supervisor;
    let addresses: BTreeMap<String, Member> = members::registered(supervisor).await?;
    Ok(Json(roles::api_servers(addresses.into_values())))
}

async fn metrics(_access: ServerAccess) -> Result<String, HttpError> {
    TextEncoder::new().encode_to_string(&prometheus::gather()).map_err(|e| HttpError::internal(e.to_string()))
}

impl HttpError {
    /// Maps a datastore error to 503.
    fn from_store(error: &Error) -> HttpError {
        HttpError::unavailable(format!("the datastore is unavailable: {error}"))
    }
}

#[cfg(test)]
mod tests;
