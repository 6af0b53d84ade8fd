//! Detects that this server's cluster was replaced by a reset or restore on another server. K3s has no
//! counterpart: there the operator must delete the other servers' data.
//!
//! Before it starts serving, the server probes the others: first the one it is configured to join, then all
//! that its data names, for as long as it waits for a quorum. A replaced server must not continue, since with
//! others like it, it would form a second cluster. If it is configured to join a server, it moves its data
//! aside and joins the new cluster; otherwise it explains how.
//!
//! Only a response signed with the same CA key is trusted ([`crate::cluster_history`]), and only if it names
//! this very cluster. These probes are for data that [`crate::identity`] does not cover; [`leave`] serves both.

use std::sync::Arc;
use std::time::Duration;

use skiff_net::process::lock_dir;
use skiff_raft::Node;
use skiff_raft::metadata::Metadata;
use skiff_store::Cluster;
use skiff_token::Token;
use tokio::task::JoinSet;

use crate::cluster_history;
use crate::join::{ServerUrl, members};
use crate::layout::Layout;
use crate::pki::Pki;
use crate::records::Records;
use crate::reset;
use crate::supervisor::known_servers;

/// The interval between probe rounds.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for reading the server list.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of servers in a round.
const MAX_PROBED: usize = 32;

/// Why a server must not start with its data.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Its cluster was replaced by the cluster of this server.
    #[error("the cluster was reset or restored, and continues at {0}")]
    Replaced(ServerUrl),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

/// Checks the data on disk against `server` before the member is started.
///
/// # Errors
/// Its cluster replaced this one or is a different one, or the data is unreadable.
pub async fn check(layout: &Layout, server: &ServerUrl, pki: &Pki) -> Result<(), Error> {
    let metadata = Metadata::load(&layout.member()).map_err(|error| Error::Failed(error.to_string()))?;
    let Some(own) = metadata.map(|metadata| metadata.cluster_id) else { return Ok(()) };
    match cluster_history::fetch(server, pki).await {
        Some(history) if history.has_replaced(own) => Err(Error::Replaced(server.clone())),
        // Two clusters would run side by side, and nodes could reach either.
        Some(history) if history.current != 0 && history.current != own => Err(Error::Failed(format!(
            "{server} has the same CAs but belongs to a different cluster than the local data. To join it, move {} \
             away; to keep the local data, start this server without --server, and stop that cluster unless this is \
             a copy of it (--cluster-reset-new-id)",
            layout.etcd().display()
        ))),
        _ => Ok(()),
    }
}

/// The probing server, and its sources for the list of other servers.
pub struct Probe<'a> {
    /// This server's etcd member.
    pub member: &'a Node,
    /// Its node name.
    pub node: &'a str,
    /// The supervisor port to assume for members known only by peer URL.
    pub port: u16,
    /// The server to join.
    pub server: Option<&'a ServerUrl>,
    /// The local copy of the datastore, which lists the other servers.
    pub records: &'a Records,
    /// Verifies their responses.
    pub pki: &'a Arc<Pki>,
}

/// Runs `work` while probing, and fails if the cluster turns out to be replaced.
///
/// # Errors
/// [`Error::Replaced`], or the error of `work`.
pub async fn unless_replaced<T>(
    work: impl Future<Output = Result<T, String>>,
    probe: &Probe<'_>,
) -> Result<T, Error> {
    tokio::pin!(work);
    let mut done = None;
    loop {
        let round = probe.round();
        tokio::pin!(round);
        // Finish the round even if the work completes first.
        let successor = loop {
            tokio::select! {
                finished = &mut work, if done.is_none() => done = Some(finished),
                successor = &mut round => break successor,
            }
        };
        match (successor, done.take()) {
            (Some(successor), _) => return Err(Error::Replaced(successor)),
            (None, Some(done)) => return done.map_err(Error::Failed),
            (None, None) => {}
        }
        tokio::select! {
            finished = &mut work => done = Some(finished),
            () = tokio::time::sleep(PROBE_INTERVAL) => {}
        }
    }
}

impl Probe<'_> {
    /// Probes all servers concurrently; returns one whose cluster replaced this one.
    async fn round(&self) -> Option<ServerUrl> {
        let mut probes = JoinSet::new();
        for server in self.others().await {
            let (pki, own) = (self.pki.clone(), self.member.cluster());
            probes.spawn(async move {
                let history = cluster_history::fetch(&server, &pki).await?;
                history.has_replaced(own).then_some(server)
            });
        }
        while let Some(response) = probes.join_next().await {
            if let Ok(Some(successor)) = response {
                return Some(successor);
            }
        }
        None
    }

    /// The servers to probe.
    async fn others(&self) -> Vec<ServerUrl> {
        let mut servers: Vec<ServerUrl> = self.server.cloned().into_iter().collect();
        let members = self.member.members(false).await.unwrap_or_default();
        let others = members.iter().filter(|member| member.id != self.member.id());
        let hosts = others.flat_map(|member| &member.peer_ur_ls).filter_map(|url| ServerUrl::parse(url).ok());
        servers.extend(hosts.map(|url| ServerUrl::new(url.host(), self.port)));
        // The data may be unreadable without a quorum.
        let known = tokio::time::timeout(READ_TIMEOUT, known_servers(self.records, self.node)).await;
        servers.extend(known.unwrap_or_default());
        let mut seen = Vec::new();
        servers.retain(|server| {
            !seen.contains(server) && {
                seen.push(server.clone());
                true
            }
        });
        servers.truncate(MAX_PROBED);
        servers
    }
}

/// Moves the data of the replaced cluster aside, so that the next start joins `successor`. `token` is `None`
/// unless the server is configured to join.
///
/// # Errors
/// There is no token, the successor refuses it, or the WAL is in a separate directory. Nothing was changed.
pub async fn leave(layout: &Layout, token: Option<Token>, successor: &ServerUrl) -> Result<(), String> {
    let reason =
        format!("this server's cluster was reset or restored, and continues without it at {successor}");
    let Some(token) = token else {
        return Err(format!(
            "{reason}. Start this server with --server {successor} to join it; the local data is then moved aside. \
             Nothing was changed"
        ));
    };
    if let Err(problem) = members(successor, &token).await {
        return Err(format!("{reason}, but refused to let this server join: {problem}. Nothing was changed"));
    }
    let _lock = lock_dir("server directory", layout.server())?;
    if let Ok(Some(Metadata { log_dir: Some(log), .. })) = Metadata::load(&layout.member()) {
        return Err(format!(
            "{reason}. To join it, set --etcd-arg=wal-dir=... to a different, empty directory, or remove it: {} \
             contains the WAL of the local data and must be moved aside manually. Nothing was changed",
            log.display()
        ));
    }
    let aside = reset::set_aside(layout)?;
    tracing::warn!(
        old_data = %aside.display(),
        server = %successor,
        "{reason}: the old data was moved aside, and this server is rejoining"
    );
    Ok(())
}
