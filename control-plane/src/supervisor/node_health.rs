//! The nodes' tunnels to this server and their faults, for `skiff status`. The nodes are asked at each request, so
//! nothing is stored or stale. K3s has no counterpart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use axum::extract::Query;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use skiff_health::Area;

use super::access::{AgentAccess, Caller};
use super::body::Json;
use super::{HttpError, Supervisor, node_password, status};

/// The route, below [`skiff_token::wire::PREFIX`]. Its parameter `timeout_ms` limits the wait for the nodes.
pub const ROUTE: &str = "/status/nodes";
const MAX_TIMEOUT: Duration = Duration::from_secs(10);

/// The response of [`ROUTE`]. A node is shown only itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeHealth {
    /// The nodes with a tunnel to this server, and their faults.
    pub connected: BTreeMap<String, Vec<String>>,
    /// The other nodes that have joined.
    pub disconnected: BTreeSet<String>,
    /// For a node, which is not authorized to read the server's status: whether that has a fault.
    pub server_has_fault: bool,
}

#[derive(Deserialize)]
pub(super) struct Parameters {
    timeout_ms: Option<u64>,
}

pub(super) async fn get(
    access: AgentAccess,
    Query(parameters): Query<Parameters>,
) -> Result<Json<NodeHealth>, HttpError> {
    let (supervisor, mut health) = (access.supervisor.clone(), NodeHealth::default());
    let names: BTreeSet<String> = match &access.caller {
        Caller::Node(name) => {
            health.server_has_fault = has_fault(&supervisor).await;
            [name.clone()].into()
        }
        _ if access.is_server() => {
            let joined = node_password::names(&supervisor.records).await;
            let joined = joined.map_err(|error| HttpError::from_store(&error))?;
            // Deleting a Node releases its name, and leaves its tunnel.
            supervisor.tunnels.status().into_iter().map(|status| status.node.name).chain(joined).collect()
        }
        _ => {
            return Err(HttpError::forbidden(
                "this requires the server token, or a node or admin certificate",
            ));
        }
    };
    // Release the throttle permit: a node can be slow.
    drop(access);
    let timeout = parameters.timeout_ms.map_or(MAX_TIMEOUT, Duration::from_millis).min(MAX_TIMEOUT);
    let asked: Vec<_> =
        names.iter().map(|name| tokio::time::timeout(timeout, supervisor.tunnels.faults(name))).collect();
    let reports = join_all(asked).await;
    for (name, report) in names.into_iter().zip(reports) {
        let faults = match report {
            Ok(Ok(faults)) => faults.into_iter().map(|fault| fault.message).collect(),
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotConnected => {
                health.disconnected.insert(name);
                continue;
            }
            Ok(Err(error)) => vec![format!("failed to read the node's health through its tunnel: {error}")],
            Err(_) => vec![format!("the node did not respond through its tunnel within {timeout:?}")],
        };
        health.connected.insert(name, faults);
    }
    Ok(Json(health))
}

async fn has_fault(supervisor: &Supervisor) -> bool {
    let store = status::of_store(supervisor).await;
    !store.errors.is_empty()
        || !store.alarms.is_empty()
        || skiff_health::faults().iter().any(|fault| fault.area != Area::Node)
}
