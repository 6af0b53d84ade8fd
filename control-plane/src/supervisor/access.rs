//! Authentication and authorization of supervisor requests. A handler declares its requirement by its
//! extractor: one that takes [`ServerAccess`] is never called for other callers. K3s: `pkg/server/auth`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use rustls::pki_types::CertificateDer;
use skiff_token::Credentials;
use skiff_token::wire::Refused;
use tokio::sync::OwnedSemaphorePermit;

use super::{HttpError, Supervisor, revocation};
use crate::pki::CertificateInfo;
use crate::token::secrets::{Denied, Right};

/// The superuser group.
const MASTERS: &str = "system:masters";
/// The group of nodes.
const NODES: &str = "system:nodes";
/// The prefix of a node's user name.
const NODE_USER: &str = "system:node:";

/// A client certificate that the listener verified against the client CA. The listener adds it to the
/// request's extensions.
#[derive(Debug, Clone)]
pub struct ClientCertificate(pub CertificateDer<'static>);

/// The authenticated caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Caller {
    /// A server, by the server token.
    Server,
    /// A server or admin, by a certificate in `system:masters`.
    Master,
    /// A node, by its certificate: its name.
    Node(String),
    /// An agent, by the agent token.
    Agent,
    /// The holder of a bootstrap token.
    Bootstrapper(String),
}

/// A request authorized for what agents may do.
pub(super) struct AgentAccess {
    pub(super) caller: Caller,
    /// The peer address.
    pub(super) remote: Option<IpAddr>,
    pub(super) supervisor: Arc<Supervisor>,
    _permit: OwnedSemaphorePermit,
}

impl AgentAccess {
    /// Servers may see more.
    pub(super) fn is_server(&self) -> bool {
        matches!(self.caller, Caller::Server | Caller::Master)
    }
}

/// The same, also with a revoked certificate: a restore may have brought the revocation back.
pub(super) struct RecoveryAccess(pub(super) AgentAccess);

/// A request authorized for what servers may do.
pub(super) struct ServerAccess {
    pub(super) supervisor: Arc<Supervisor>,
    _permit: OwnedSemaphorePermit,
}

/// A request with a certificate in `system:masters`.
pub(super) struct MasterAccess {
    pub(super) supervisor: Arc<Supervisor>,
    _permit: OwnedSemaphorePermit,
}

impl FromRequestParts<Arc<Supervisor>> for AgentAccess {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<Supervisor>) -> Result<Self, HttpError> {
        let RecoveryAccess(access) = RecoveryAccess::from_request_parts(parts, state).await?;
        if let (Caller::Node(node), Some(credential)) =
            (&access.caller, revocation::credential(&parts.extensions))
        {
            state.revocations.check(&credential).await.map_err(|error| error.response(node))?;
        }
        Ok(access)
    }
}

impl FromRequestParts<Arc<Supervisor>> for RecoveryAccess {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<Supervisor>) -> Result<Self, HttpError> {
        let permit = state.throttle.enter().await?;
        let caller = identify(parts, state).await?;
        let remote = parts.extensions.get::<ConnectInfo<SocketAddr>>();
        let remote = remote.map(|ConnectInfo(remote)| remote.ip().to_canonical());
        Ok(RecoveryAccess(AgentAccess { caller, remote, supervisor: state.clone(), _permit: permit }))
    }
}

impl FromRequestParts<Arc<Supervisor>> for ServerAccess {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<Supervisor>) -> Result<Self, HttpError> {
        let permit = state.throttle.enter().await?;
        match identify(parts, state).await? {
            Caller::Server | Caller::Master => {
                Ok(ServerAccess { supervisor: state.clone(), _permit: permit })
            }
            _ => Err(HttpError::forbidden(
                "this requires the server token (server/token on a server) or an admin certificate",
            )),
        }
    }
}

impl FromRequestParts<Arc<Supervisor>> for MasterAccess {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<Supervisor>) -> Result<Self, HttpError> {
        let permit = state.throttle.enter().await?;
        match identify(parts, state).await? {
            Caller::Master => Ok(MasterAccess { supervisor: state.clone(), _permit: permit }),
            _ => Err(HttpError::forbidden("this requires a certificate in the group system:masters")),
        }
    }
}

/// Authenticates by the Authorization header, or else by the client certificate.
async fn identify(parts: &Parts, supervisor: &Supervisor) -> Result<Caller, HttpError> {
    if let Some(header) = parts.headers.get(AUTHORIZATION) {
        let credentials = header.to_str().ok().and_then(Credentials::from_authorization);
        let Some(credentials) = credentials else {
            return Err(HttpError::unauthorized(
                Refused::Token,
                "the Authorization header is neither a password nor a bootstrap token",
            ));
        };
        return match supervisor.secrets.right(&credentials).await {
            Ok(Right::Server) => Ok(Caller::Server),
            Ok(Right::Agent) => Ok(Caller::Agent),
            Ok(Right::Bootstrapper(id)) => Ok(Caller::Bootstrapper(id)),
            Err(Denied::Wrong) => {
                Err(HttpError::unauthorized(Refused::Token, "the token is not valid for this cluster"))
            }
            Err(Denied::Expired) => {
                Err(HttpError::unauthorized(Refused::TokenExpired, "the token has expired; create a new one"))
            }
            Err(Denied::Unknown(problem)) => {
                tracing::debug!(problem, "failed to authenticate a request");
                Err(HttpError::unavailable("the datastore is unavailable"))
            }
        };
    }
    let shown = parts.extensions.get::<ClientCertificate>();
    match shown.map(|ClientCertificate(der)| CertificateInfo::of(der)) {
        Some(Ok(facts)) => by_certificate(&facts),
        Some(Err(_)) | None => Err(HttpError::unauthorized(
            Refused::Token,
            "this requires a token or a client certificate of this cluster",
        )),
    }
}

fn by_certificate(facts: &CertificateInfo) -> Result<Caller, HttpError> {
    let is_in = |group: &str| facts.organizations.iter().any(|organization| organization == group);
    if is_in(MASTERS) {
        return Ok(Caller::Master);
    }
    match facts.common_name.as_deref().and_then(|name| name.strip_prefix(NODE_USER)) {
        Some(node) if is_in(NODES) => Ok(Caller::Node(node.to_owned())),
        _ => Err(HttpError::forbidden("the client certificate is not authorized for this request")),
    }
}
