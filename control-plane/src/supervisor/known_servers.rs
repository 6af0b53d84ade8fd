//! The cluster's servers as a file, by which `skiff status` finds the others while this one is stopped,
//! and a removed server finds its cluster again.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_net::serve::Stop;
use skiff_store::watch::WatchItem;

use super::status::{self, Peer};
use super::{Supervisor, members};
use crate::files;
use crate::layout::Layout;

const VERSION: u32 = 1;
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The contents of `server/known-servers.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownServers {
    version: u32,
    /// This server's name.
    pub name: String,
    /// The URL at which this host reaches it.
    pub url: String,
    /// All servers; none is marked as the leader.
    pub servers: Vec<Peer>,
}

impl KnownServers {
    /// Reads the file; `None` if there is none.
    ///
    /// # Errors
    /// It cannot be read or parsed, or has an unknown version.
    pub fn read(layout: &Layout) -> Result<Option<KnownServers>, String> {
        let path = KnownServers::path(layout);
        let Some(text) = files::read(&path)? else { return Ok(None) };
        match serde_json::from_slice::<KnownServers>(&text) {
            Ok(known) if known.version == VERSION => Ok(Some(known)),
            Ok(known) => Err(format!("{} has unsupported version {}", path.display(), known.version)),
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }

    /// Rewrites the file whenever the servers change, until `stop`.
    pub async fn keep_updated(supervisor: Arc<Supervisor>, name: String, url: String, mut stop: Stop) {
        let update = async {
            let mut written = None;
            let mut changes = supervisor.records.watch(members::PREFIX, 0);
            loop {
                if let Ok(mut servers) = status::peers(&supervisor).await {
                    servers.iter_mut().for_each(|server| server.leader = false);
                    let known =
                        KnownServers { version: VERSION, name: name.clone(), url: url.clone(), servers };
                    if written.as_ref() != Some(&known) {
                        match known.write(&supervisor.layout).await {
                            Ok(()) => written = Some(known),
                            Err(problem) => tracing::debug!(problem, "failed to save the list of servers"),
                        }
                    }
                }
                let change = tokio::time::timeout(POLL_INTERVAL, changes.next()).await;
                if !matches!(change, Ok(Some(WatchItem::Events { .. })) | Err(_)) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    changes = supervisor.records.watch(members::PREFIX, 0);
                }
            }
        };
        tokio::select! {
            () = stop.wait() => {}
            () = update => {}
        }
    }

    async fn write(&self, layout: &Layout) -> Result<(), String> {
        let (path, text) =
            (KnownServers::path(layout), serde_json::to_vec_pretty(self).map_err(|e| e.to_string())?);
        crate::blocking(move || files::write(&path, &text)).await
    }

    pub(crate) fn path(layout: &Layout) -> PathBuf {
        layout.server().join("known-servers.json")
    }
}
