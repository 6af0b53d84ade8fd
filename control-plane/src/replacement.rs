//! Whether the cluster that this server's data is of has been replaced by another, as after a
//! reset or a restore on another server.
//!
//! The others are asked before this server takes part: first the one it is told to join, then
//! all that its own data names, for as long as it waits for a majority. One that was replaced
//! must not go on: with others like it, it would be a second cluster beside the new one. Told
//! to join a server, it moves its data aside and joins the new cluster; else it says how to.
//!
//! Only a server that has the key of the same authority is believed
//! ([`skiff_control_plane::cluster_history`]), and only where it names this very cluster. A server
//! that takes part already is never stopped.

use std::sync::Arc;
use std::time::Duration;

use skiff_control_plane::cluster_history;
use skiff_control_plane::join::{ServerUrl, members};
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::Pki;
use skiff_control_plane::records::Records;
use skiff_control_plane::supervisor::known_servers;
use skiff_raft::Node;
use skiff_raft::metadata::Metadata;
use skiff_store::Cluster;
use tokio::task::JoinSet;

use super::config::Config;
use super::lifecycle::join_token;
use super::offline::Needed;
use super::reset;
use crate::process;

/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(2);
/// Reading who they are may take this long.
const READING: Duration = Duration::from_secs(1);
/// Servers asked in a round, at most.
const MAX_ASKED: usize = 32;

/// Why a server has ended.
pub(super) enum Ended {
    /// The cluster of its data was replaced by that of this server.
    Replaced(ServerUrl),
    /// The host has no default route, and no other address will do.
    Offline(Needed),
    /// Anything else, as a sentence.
    Failed(String),
}

impl From<String> for Ended {
    fn from(problem: String) -> Self {
        Ended::Failed(problem)
    }
}

/// Checks data on the disk before anything is started with it.
///
/// # Errors
/// [`Ended::Replaced`], by the cluster of `server`; or the data cannot be read.
pub(super) async fn check(layout: &Layout, server: &ServerUrl, pki: &Pki) -> Result<(), Ended> {
    let metadata = Metadata::load(&layout.member()).map_err(|error| error.to_string())?;
    let Some(own) = metadata.map(|metadata| metadata.cluster_id) else { return Ok(()) };
    match cluster_history::fetch(server, pki).await {
        Some(lineage) if lineage.has_replaced(own) => Err(Ended::Replaced(server.clone())),
        // Both would go on beside each other, and nodes would meet either.
        Some(lineage) if lineage.current != 0 && lineage.current != own => Err(Ended::Failed(format!(
            "{server} has the same CAs but belongs to a different cluster than the local data. To join it, move {} \
             away; to keep the local data, stop that cluster and start this server without --server",
            layout.etcd().display()
        ))),
        _ => Ok(()),
    }
}

/// Who asks, and where it learns whom.
pub(super) struct Asking<'a> {
    /// This server's member of the cluster of its data.
    pub(super) member: &'a Node,
    /// The name of its node.
    pub(super) node: &'a str,
    /// The supervisors' port, where nothing else is known.
    pub(super) port: u16,
    /// The server to join.
    pub(super) server: Option<&'a ServerUrl>,
    pub(super) records: &'a Records,
    pub(super) pki: &'a Arc<Pki>,
}

/// Does what makes this server take part, unless its cluster turns out to be replaced.
///
/// # Errors
/// [`Ended::Replaced`]; or what the work says.
pub(super) async fn unless_replaced<T>(
    work: impl Future<Output = Result<T, String>>,
    asking: &Asking<'_>,
) -> Result<T, Ended> {
    tokio::pin!(work);
    let mut done = None;
    loop {
        let round = asking.round();
        tokio::pin!(round);
        // The work may be done first: the round counts all the same.
        let successor = loop {
            tokio::select! {
                finished = &mut work, if done.is_none() => done = Some(finished),
                successor = &mut round => break successor,
            }
        };
        match (successor, done.take()) {
            (Some(successor), _) => return Err(Ended::Replaced(successor)),
            (None, Some(done)) => return done.map_err(Ended::Failed),
            (None, None) => {}
        }
        tokio::select! {
            finished = &mut work => done = Some(finished),
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
}

impl Asking<'_> {
    /// Asks everybody at once; answers a server whose cluster has replaced this one.
    async fn round(&self) -> Option<ServerUrl> {
        let mut asked = JoinSet::new();
        for server in self.others().await {
            let (pki, own) = (self.pki.clone(), self.member.cluster());
            asked.spawn(async move {
                let lineage = cluster_history::fetch(&server, &pki).await?;
                lineage.has_replaced(own).then_some(server)
            });
        }
        while let Some(answer) = asked.join_next().await {
            if let Ok(Some(successor)) = answer {
                return Some(successor);
            }
        }
        None
    }

    /// Everybody who may know.
    async fn others(&self) -> Vec<ServerUrl> {
        let mut servers: Vec<ServerUrl> = self.server.cloned().into_iter().collect();
        let members = self.member.members(false).await.unwrap_or_default();
        let others = members.iter().filter(|member| member.id != self.member.id());
        let hosts = others.flat_map(|member| &member.peer_ur_ls).filter_map(|url| ServerUrl::parse(url).ok());
        servers.extend(hosts.map(|url| ServerUrl::new(url.host(), self.port)));
        // Without a majority the data may not be readable.
        let known = tokio::time::timeout(READING, known_servers(self.records, self.node)).await;
        servers.extend(known.unwrap_or_default());
        let mut seen = Vec::new();
        servers.retain(|server| {
            !seen.contains(server) && {
                seen.push(server.clone());
                true
            }
        });
        servers.truncate(MAX_ASKED);
        servers
    }
}

/// Leaves the cluster that was replaced, so that the next start joins the new one.
///
/// # Errors
/// A sentence: it is not told to join, or would not be let in; nothing was changed then.
pub(super) async fn leave(config: &mut Config, successor: ServerUrl) -> Result<(), String> {
    let told =
        format!("this server's cluster was reset or restored, and continues without it at {successor}");
    let token = join_token(config)?.filter(|_| config.server.is_some());
    let Some(token) = token else {
        return Err(format!(
            "{told}. Start this server with --server {successor} to join it; the local data is then moved aside. \
             Nothing was changed"
        ));
    };
    if let Err(problem) = members(&successor, &token).await {
        return Err(format!("{told}, but refused to let this server join: {problem}. Nothing was changed"));
    }
    let _lock = process::lock_dir("server directory", config.layout.server())?;
    if let Ok(Some(Metadata { log_dir: Some(log), .. })) = Metadata::load(&config.layout.member()) {
        return Err(format!(
            "{told}. To join it, set --etcd-arg=wal-dir=... to a different, empty directory, or remove it: {} \
             contains the WAL of the local data and must be moved aside manually. Nothing was changed",
            log.display()
        ));
    }
    let aside = reset::set_aside(&config.layout)?;
    tracing::warn!(
        old_data = %aside.display(),
        server = %successor,
        "{told}: the old data was moved aside, and this server is rejoining"
    );
    config.server = Some(successor);
    Ok(())
}
