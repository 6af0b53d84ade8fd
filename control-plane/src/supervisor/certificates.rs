//! Node certificates: a node sends a CSR, and the server decides the subject and usages. K3s:
//! `pkg/server/handlers/handlers.go`.

use std::net::IpAddr;
use std::time::SystemTime;

use axum::body::Bytes;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use skiff_token::wire;

use super::access::{AgentAccess, Caller};
use super::node_names::{Requester, Reserved};
use super::node_password::Holder;
use super::{HttpError, PEM, ca_rotation, node_password};
use crate::pki::NodeCertificate;

/// The routes, and the certificate that each issues.
pub(super) const ROUTES: &[(&str, NodeCertificate)] = &[
    ("/serving-kubelet.crt", NodeCertificate::ServingKubelet),
    ("/client-kubelet.crt", NodeCertificate::ClientKubelet),
    ("/client-kube-proxy.crt", NodeCertificate::ClientKubeProxy),
    ("/client-skiff-controller.crt", NodeCertificate::ClientController),
    ("/client-k3s-controller.crt", NodeCertificate::ClientController),
];

/// K3s's names of the headers.
const K3S_NAME: &str = "k3s-node-name";
const K3S_PASSWORD: &str = "k3s-node-password";
const K3S_IP: &str = "k3s-node-ip";

const NO_PASSWORD: &str = "the node's password is missing";

/// The maximum number of addresses of a node.
const MAX_ADDRESSES: usize = 16;

/// Signs a node's CSR for this kind of certificate.
pub(super) async fn sign(
    kind: NodeCertificate,
    access: AgentAccess,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, HttpError> {
    let supervisor = access.supervisor.clone();
    let mut addresses = addresses(header(&headers, wire::NODE_IP, K3S_IP).as_deref().unwrap_or_default())?;
    // The name is checked if it appears in the certificate or is what authorizes the request.
    let named = matches!(kind, NodeCertificate::ServingKubelet | NodeCertificate::ClientKubelet)
        || matches!(access.caller, Caller::Node(_));
    let mut node = String::new();
    if named {
        let reserved = Reserved::of(&supervisor).await?;
        let holder;
        (node, holder) = authorize(&access, &headers, &reserved).await?;
        if kind == NodeCertificate::ServingKubelet && holder == Holder::Agent {
            // Omit instead of refusing: behind NAT nodes may share an address, and servers verify them by
            // name.
            let requester = Requester { name: &node, remote: access.remote };
            addresses.retain(|address| {
                let is_own = reserved.is_own(&requester, *address);
                if !is_own {
                    tracing::warn!(node, %address, "omitted an address from a node certificate: it belongs to another host");
                }
                is_own
            });
        }
    } else if let Some(name) = header(&headers, wire::NODE_NAME, K3S_NAME) {
        check_name(&name)?;
        node = name;
    }
    let machine = match header(&headers, wire::NODE_PASSWORD, K3S_PASSWORD) {
        Some(password) if kind != NodeCertificate::ServingKubelet && !node.is_empty() => {
            Some(node_password::machine(&node, password).await?)
        }
        _ => None,
    };
    let (pki, name) = (supervisor.pki.clone(), node.clone());
    let cluster = supervisor.revocations.cluster.get().cloned();
    let signed = tokio::task::spawn_blocking(move || match machine {
        Some(machine) => {
            pki.sign_for_machine(kind, &body, &name, &machine, cluster.as_deref(), SystemTime::now())
        }
        None => pki.sign(kind, &body, &name, &addresses, SystemTime::now()),
    });
    let pem = signed.await.map_err(HttpError::internal)?.map_err(HttpError::bad_request)?;
    if kind == NodeCertificate::ClientKubelet {
        ca_rotation::record_node_rotated(supervisor, node);
    }
    Ok(([(CONTENT_TYPE, PEM)], pem).into_response())
}

/// Reserves the name of a node that already has its certificates.
pub(super) async fn claim_name(access: AgentAccess, headers: HeaderMap) -> Result<StatusCode, HttpError> {
    authorize(&access, &headers, &Reserved::of(&access.supervisor).await?).await?;
    Ok(StatusCode::OK)
}

fn header(headers: &HeaderMap, ours: &str, k3s: &str) -> Option<String> {
    let found = headers.get(ours).or_else(|| headers.get(k3s));
    found.and_then(|value| value.to_str().ok()).map(str::to_owned).filter(|text| !text.is_empty())
}

/// The node name of a request, if the caller may use it. A token may claim a free name. A certificate is
/// valid only for its own name, and only with the node password.
async fn authorize(
    access: &AgentAccess,
    headers: &HeaderMap,
    reserved: &Reserved,
) -> Result<(String, Holder), HttpError> {
    let records = &access.supervisor.records;
    let name = header(headers, wire::NODE_NAME, K3S_NAME);
    let password = header(headers, wire::NODE_PASSWORD, K3S_PASSWORD);
    let (name, password) = match &access.caller {
        Caller::Node(own) if name.as_ref().is_some_and(|name| name != own) => {
            return Err(HttpError::forbidden("header node name does not match auth node name"));
        }
        Caller::Node(own) => (own.clone(), password.ok_or_else(|| HttpError::forbidden(NO_PASSWORD))?),
        _ => (
            name.ok_or_else(|| HttpError::bad_request("the node's name is missing"))?,
            password.ok_or_else(|| HttpError::bad_request(NO_PASSWORD))?,
        ),
    };
    check_name(&name)?;
    let requester = Requester { name: &name, remote: access.remote };
    let holder = node_password::verify(records, &name, password.clone()).await?;
    match holder {
        Some(Holder::Server) => {}
        Some(Holder::Agent) => reserved.check_name(&requester, false)?,
        None if matches!(access.caller, Caller::Node(_)) => return Err(node_password::deleted(&name)),
        None => {
            reserved.check_name(&requester, true)?;
            node_password::ensure(records, &name, password).await?;
        }
    }
    Ok((name, holder.unwrap_or(Holder::Agent)))
}

/// Reads a node's addresses, separated by commas.
pub(super) fn addresses(text: &str) -> Result<Vec<IpAddr>, HttpError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parsed: Result<Vec<IpAddr>, _> = parts.take(MAX_ADDRESSES + 1).map(str::parse).collect();
    match parsed {
        Ok(addresses) if addresses.len() <= MAX_ADDRESSES => Ok(addresses),
        _ => Err(HttpError::bad_request("the node's addresses are malformed or too many")),
    }
}

/// A node's name is a DNS name in lower case, as Kubernetes has it.
pub(super) fn check_name(name: &str) -> Result<(), HttpError> {
    crate::join::check_node_name(name).map_err(HttpError::bad_request)
}
