//! The node endpoints: agent tunnels, CONNECT proxying to nodes, and node names. K3s:
//! `pkg/daemons/control/tunnel.go`.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::extract::{Path, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use skiff_token::wire;
use skiff_tunnel::upgrade::respond;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::TcpStream;

use super::access::{AgentAccess, Caller, MasterAccess, ServerAccess};
use super::body::Json;
use super::members::{self, Member};
use super::{HttpError, Role, Supervisor, certificates, node_password};
use crate::records::Change;
use crate::tunnels::{AdmitError, DialError, Node};

/// The timeout of a protocol upgrade.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);
/// A server that accepts no connection within this time is not running.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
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
    let Caller::Node(name) = &access.caller else {
        return Err(HttpError::forbidden("a tunnel requires a node certificate"));
    };
    let tunnels = access.supervisor.tunnels.clone();
    let node = Node { name: name.clone(), addresses: addresses(request.headers())?, remote: access.remote };
    let response = match respond(request.headers()) {
        Ok(response) => response,
        Err((status, text)) => return Err(HttpError::new(status, text)),
    };
    let admission = tunnels.admit(name)?;
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        if let Some(upgraded) = upgraded(upgrade).await {
            tunnels.keep(node, TokioIo::new(upgraded), admission).await;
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

/// Releases a node name, so that another host can join with it.
pub(super) async fn remove(access: ServerAccess, Path(name): Path<String>) -> Result<StatusCode, HttpError> {
    let was_server = unregister(&access.supervisor, &name).await?;
    let forgotten = node_password::forget(&access.supervisor.records, &name).await;
    match forgotten.map_err(|e| HttpError::from_store(&e))? || was_server {
        true => {
            tracing::info!(node = name, "released a node name");
            Ok(StatusCode::NO_CONTENT)
        }
        false => Err(HttpError::not_found(format!("node {name} not found"))),
    }
}

/// Deletes the record of a stopped server that has no etcd member, whose removal would say that it has left.
/// One that runs stays: rotations of keys and CAs must wait for it.
async fn unregister(supervisor: &Supervisor, name: &str) -> Result<bool, HttpError> {
    let (key, failed) = (members::key_of(name), |error| HttpError::from_store(&error));
    let Some(record) = supervisor.records.get(&key).await.map_err(failed)? else { return Ok(false) };
    let server = Member::read(&record)?;
    if supervisor.cluster.is_some() && server.role != Role::ControlPlane {
        return Ok(false);
    }
    let is_successor = |other: &Member| other.address == server.address && other.written > server.written;
    let dialled = tokio::time::timeout(DIAL_TIMEOUT, TcpStream::connect(&server.address)).await;
    if matches!(dialled, Ok(Ok(_))) && !members::registered(supervisor).await?.values().any(is_successor) {
        return Ok(false);
    }
    supervisor.records.change(&[Change::DeleteAt(key, record.revision)]).await.map_err(failed)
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
