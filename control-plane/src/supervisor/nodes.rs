//! The node endpoints: agent tunnels, CONNECT proxying to nodes, and node names. K3s:
//! `pkg/daemons/control/tunnel.go`.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::extract::{Path, Request};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use skiff_token::wire;
use skiff_tunnel::upgrade::respond;
use tokio::io::copy_bidirectional_with_sizes;

use super::access::{AgentAccess, Caller, MasterAccess, ServerAccess};
use super::body::Json;
use super::node_password::Holder;
use super::removal::{Registry, RemovalError};
use super::{HttpError, Supervisor, certificates, node_password, revocation};
use crate::join::{self, ServerUrl};
use crate::token;
use crate::tunnels::{AdmitError, DialError, Node};

/// The timeout of a protocol upgrade.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long another server may take to identify itself, before the next is tried.
const DELEGATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The buffer size per direction of a proxied connection.
const COPY_BYTES: usize = 16 << 10;

/// A node in `skiff node list`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeEntry {
    /// Its name.
    pub name: String,
    /// Seconds since its tunnel to this server began; none where there is no tunnel.
    pub connected_seconds: Option<u64>,
    /// The addresses it reports, while it is connected.
    pub addresses: Vec<IpAddr>,
}

/// Accepts the tunnel of a node with a client certificate. The tunnel outlives the request and its throttle
/// permit.
pub(super) async fn connect(access: AgentAccess, mut request: Request) -> Result<Response, HttpError> {
    let (Caller::Node(name), Some(credential)) =
        (&access.caller, revocation::credential(request.extensions()))
    else {
        return Err(HttpError::forbidden("a tunnel requires a node certificate"));
    };
    let tunnels = access.supervisor.tunnels.clone();
    let node = Node { name: name.clone(), addresses: addresses(request.headers())?, remote: access.remote };
    let response = match respond(request.headers()) {
        Ok(response) => response,
        Err((status, text)) => return Err(HttpError::new(status, text)),
    };
    let revoked = access.supervisor.revocations.clone().revoked(credential);
    let admission = tunnels.admit(name)?;
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        if let Some(upgraded) = upgraded(upgrade).await {
            tunnels.keep_until(node, TokioIo::new(upgraded), admission, revoked).await;
        }
    });
    Ok(response.map(|()| Body::empty()))
}

fn addresses(headers: &HeaderMap) -> Result<Vec<IpAddr>, HttpError> {
    let text = headers.get(wire::NODE_IP).map(|value| value.to_str().unwrap_or("?")).unwrap_or_default();
    Ok(certificates::addresses(text)?.iter().map(IpAddr::to_canonical).collect())
}

async fn upgraded(upgrade: OnUpgrade) -> Option<Upgraded> {
    match tokio::time::timeout(UPGRADE_TIMEOUT, upgrade).await {
        Ok(Ok(upgraded)) => Some(upgraded),
        Ok(Err(error)) => {
            tracing::debug!(%error, "connection closed before the protocol upgrade");
            None
        }
        Err(_) => None,
    }
}

/// Proxies `CONNECT node:port` to a node, given by name or address.
pub(super) async fn carry(access: MasterAccess, mut request: Request) -> Result<Response, HttpError> {
    let tunnels = access.supervisor.tunnels.clone();
    // Release the throttle permit: dialing a node can be slow.
    drop(access);
    let place = tunnels.carry().ok_or_else(HttpError::too_many)?;
    let target = request.uri().authority().and_then(|target| Some((target.host(), target.port_u16()?)));
    let Some((host, port)) = target else {
        return Err(HttpError::bad_request("CONNECT requires a node and a port, such as node-1:10250"));
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let node = match host.parse() {
        Ok(address) => tunnels.node_at(address)?,
        Err(_) => host.to_ascii_lowercase(),
    };
    let mut stream = tunnels.dial(&node, port).await?;
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        let _place = place;
        let Some(upgraded) = upgraded(upgrade).await else { return };
        let mut client = TokioIo::new(upgraded);
        // An error of either side ends both, by dropping them.
        let _ = copy_bidirectional_with_sizes(&mut client, &mut stream, COPY_BYTES, COPY_BYTES).await;
    });
    Ok(StatusCode::OK.into_response())
}

/// Lists all nodes that have joined, and their tunnels to this server.
pub(super) async fn list(access: ServerAccess) -> Result<Json<Vec<NodeEntry>>, HttpError> {
    let supervisor = &access.supervisor;
    let names = node_password::names(&supervisor.records).await.map_err(|e| HttpError::from_store(&e))?;
    let connected = supervisor.tunnels.status();
    let now = SystemTime::now();
    let entry = |name: String| {
        let status = connected.binary_search_by(|status| status.node.name.cmp(&name));
        let status = status.ok().map(|index| &connected[index]);
        NodeEntry {
            name,
            connected_seconds: status.map(|s| now.duration_since(s.since).unwrap_or_default().as_secs()),
            addresses: status.map(|status| status.node.addresses.clone()).unwrap_or_default(),
        }
    };
    Ok(Json(names.into_iter().map(entry).collect()))
}

/// Releases a node name, so that another host can join with it, and removes the server of that name.
pub(super) async fn remove(access: ServerAccess, Path(name): Path<String>) -> Result<StatusCode, HttpError> {
    let (supervisor, failed) = (&access.supervisor, |error| HttpError::from_store(&error));
    let registry = Registry::read(supervisor).await.map_err(failed)?;
    let is_agent =
        node_password::holder(&supervisor.records, &name).await.map_err(failed)? == Some(Holder::Agent);
    let is_own = is_own(supervisor, &name);
    let was_server = match registry.servers.get(&name) {
        // A separate agent may have the name of a server with --disable-agent, which stays while it runs.
        Some(server) => !(is_agent && (is_own || registry.is_running(server).await)),
        None => !is_agent && registry.find_member(&name).is_some(),
    };
    if was_server {
        if let (Some(server), Some(member)) = (registry.servers.get(&name), registry.member_of(&name)) {
            registry.check_other_voter(member.id).map_err(|error| error.response(&name))?;
            if registry.is_only_api_server(&name) && (is_own || registry.is_running(server).await) {
                return Err(RemovalError::OnlyApiServer.response(&name));
            }
            if is_own {
                // A server of an earlier release removes a member on the first route alone.
                return delegate(supervisor, &registry, &name, &["members", "nodes"]).await;
            }
        }
        registry.remove(supervisor, &name).await.map_err(|error| error.response(&name))?;
    }
    let forgotten = node_password::forget(&supervisor.records, &name).await;
    match forgotten.map_err(|e| HttpError::from_store(&e))? || was_server {
        true => {
            tracing::info!(node = name, "released a node name");
            Ok(StatusCode::NO_CONTENT)
        }
        false => Err(HttpError::not_found(format!("node {name} not found"))),
    }
}

pub(super) fn is_own(supervisor: &Supervisor, name: &str) -> bool {
    supervisor.description.get().is_some_and(|own| own.name == name)
}

/// Has another server remove this one, which could not delete its records without its member.
pub(super) async fn delegate(
    supervisor: &Supervisor,
    registry: &Registry,
    name: &str,
    routes: &[&str],
) -> Result<StatusCode, HttpError> {
    let token = token::saved(&supervisor.layout).map_err(HttpError::internal)?;
    let token = token.ok_or_else(|| HttpError::internal("server/token is missing"))?;
    let own = registry.servers.get(name).map(|server| &server.record.address);
    for other in registry.others(name) {
        let url = ServerUrl::parse(&format!("https://{}", other.address)).ok();
        let Some(url) = url.filter(|_| other.id != 0 && own != Some(&other.address)) else { continue };
        let Ok(Ok(client)) = tokio::time::timeout(DELEGATE_TIMEOUT, join::trusted(&url, &token)).await else {
            continue;
        };
        if let Some(cluster) = &supervisor.cluster {
            // It saves an election, and fails unless this member leads.
            let _ = cluster.move_leader(other.id).await;
        }
        for &route in routes {
            let reply = client.call(Method::DELETE, &format!("{}/{route}/{name}", wire::PREFIX), None).await;
            let reply = reply.map_err(|error| HttpError::unavailable(error.to_string()))?;
            if !reply.status.is_success() && (route, reply.status) != ("nodes", StatusCode::NOT_FOUND) {
                return Err(HttpError::new(reply.status, reply.message()));
            }
        }
        return Ok(StatusCode::NO_CONTENT);
    }
    Err(HttpError::unavailable(format!(
        "cannot remove server {name}: it reaches no other server; run this on one"
    )))
}

impl From<AdmitError> for HttpError {
    fn from(error: AdmitError) -> HttpError {
        match error {
            AdmitError::Busy => HttpError::too_many(),
            AdmitError::Full | AdmitError::Leaving => HttpError::unavailable(error.to_string()),
        }
    }
}

impl From<DialError> for HttpError {
    fn from(error: DialError) -> HttpError {
        let status = match error {
            DialError::NoSuchNode(_) | DialError::NoSuchAddress(_) => StatusCode::NOT_FOUND,
            DialError::SharedAddress(_) => StatusCode::CONFLICT,
            DialError::Forbidden { .. } => StatusCode::FORBIDDEN,
            DialError::Unreachable { .. } => StatusCode::BAD_GATEWAY,
            DialError::NotConnected(_) | DialError::Unknown(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        HttpError::new(status, error.to_string())
    }
}
