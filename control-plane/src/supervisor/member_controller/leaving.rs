//! Servers without an etcd member whose Node was deleted while they ran. Each is unregistered when it stops, unless
//! it has registered again. K3s keeps no record of such servers.

use bytes::Bytes;
use skiff_store::Error;

use crate::records::{Change, Records};
use crate::supervisor::removal::{Registry, RemovalError};
use crate::supervisor::{Supervisor, node_password};

/// The key prefix of the marks, followed by the node name.
const PREFIX: &str = "/skiff/leaving/";
const MARK: &[u8] = br#"{"version":1}"#;

pub(super) async fn mark(records: &Records, name: &str) -> Result<(), Error> {
    records.change(&[Change::Put(format!("{PREFIX}{name}"), Bytes::from_static(MARK))]).await?;
    tracing::info!(
        node = name,
        "the Node of a running server was deleted; it leaves the cluster when it stops"
    );
    Ok(())
}

/// Whether a server was marked after it had registered at this revision.
pub(super) async fn is_marked(records: &Records, name: &str, registered: i64) -> Result<bool, Error> {
    Ok(records.get(&format!("{PREFIX}{name}")).await?.is_some_and(|mark| mark.revision > registered))
}

/// Unregisters the marked servers that have stopped, but not the one named `own`.
pub(super) async fn sweep(supervisor: &Supervisor, registry: &Registry, own: &str) -> Result<(), Error> {
    let records = &supervisor.records;
    for (name, mark) in records.list(PREFIX).await? {
        if mark.value != MARK {
            continue;
        }
        if registry
            .servers
            .get(&name)
            .is_some_and(|server| !registry.runs_etcd(server) && server.revision < mark.revision)
        {
            if name == own {
                continue;
            }
            match registry.remove(supervisor, &name).await {
                Ok(()) => {}
                Err(RemovalError::Store(error)) => return Err(error),
                Err(_) => continue,
            }
        }
        node_password::release_former_server(records, &name).await?;
        records.change(&[Change::DeleteAt(format!("{PREFIX}{name}"), mark.revision)]).await?;
    }
    Ok(())
}
