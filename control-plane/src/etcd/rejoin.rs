//! Brings a server whose member was removed, or whose data is gone, back into its cluster. K3s: the `tombstone` file
//! of `pkg/etcd/etcd.go`; here the member's metadata records its removal.
//!
//! - Never move data before a server of the cluster has accepted the token.
//! - Never create a cluster on a server that knows other members.

use std::path::PathBuf;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use skiff_raft::metadata::Metadata;
use skiff_token::Token;

use crate::identity::ClusterIdentity;
use crate::join::{JoinError, ServerUrl, attempt, check_same_cluster, members};
use crate::layout::Layout;
use crate::pki::{Ca, Pki};
use crate::supervisor::KnownServers;
use crate::{files, reset, token};

/// How long a server may take to list the members. `--server` may lead to this one, which does not serve yet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of known servers to try.
const MAX_PROBED: usize = 32;

/// Why a server cannot rejoin.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// It has no server to ask, or no token to ask with.
    #[error(
        "this server is no longer a member of its cluster: start it with --server and --token to join again. {0}"
    )]
    NoServer(String),
    /// Every server refused it.
    #[error("this server is no longer a member of its cluster, and failed to join again: {0}. {1}")]
    Refused(String, String),
    /// The removed member's WAL is outside the data directory.
    #[error(
        "this server was removed from the cluster: to join again, move its old WAL out of {}. Nothing was changed",
        .0.display()
    )]
    SeparateWal(PathBuf),
    /// A file operation or a check failed.
    #[error("{0}")]
    Failed(String),
}

impl From<String> for Error {
    fn from(problem: String) -> Error {
        Error::Failed(problem)
    }
}

/// Whether the member on disk has recorded its own removal.
#[must_use]
pub fn is_removed(layout: &Layout) -> bool {
    matches!(Metadata::load(&layout.member()), Ok(Some(own)) if own.removed.contains(&own.member_id))
}

/// Finds the server and token to rejoin with, and moves a removed member's data aside; `None` if this start is no
/// rejoin. Waits while no server responds. The caller holds the lock of the server directory.
///
/// # Errors
/// See [`Error`].
pub async fn prepare(
    layout: &Layout,
    pki: &Pki,
    server: Option<&ServerUrl>,
    token: Option<&Token>,
) -> Result<Option<(ServerUrl, Token)>, Error> {
    let is_removed = is_removed(layout);
    if !is_removed && (layout.has_member() || server.is_some()) {
        return Ok(None);
    }
    let known = match other_members(layout) {
        Err(_) if server.is_some() => Vec::new(),
        known => known?,
    };
    if !is_removed && known.is_empty() {
        return Ok(None);
    }
    if let (Some(server), Some(token), true) = (server, token, pki.has_cas()) {
        check_same_cluster(server, token, &pki.bundle(Ca::Server)?).await?;
    }
    // Either token may predate a rotation. Another host may have a known address by now, so it must prove itself.
    let mut candidates = Vec::new();
    for token in token::saved(layout)?.iter().chain(token) {
        let verifiable = known.iter().filter(|_| token.ca_hash.is_some());
        for candidate in server.into_iter().chain(verifiable).map(|url| (url.clone(), token.clone())) {
            if !candidates.contains(&candidate) {
                candidates.push(candidate);
            }
        }
    }
    let alternative = match is_removed {
        true => "If that cluster is gone, --cluster-reset continues with the local data".to_owned(),
        false => format!(
            "To create a new cluster instead, start with --accept-datastore={}",
            ClusterIdentity::held(layout)?.map_or(0, |held| held.epoch)
        ),
    };
    let found = first_accepting(&candidates, alternative).await?;
    if is_removed {
        set_aside(layout)?;
    }
    Ok(Some(found))
}

/// The token to join `server` with: the configured one, unless that is refused and `server/token` is not. A service
/// often names a token from before a rotation.
pub async fn working_token(layout: &Layout, server: &ServerUrl, configured: Token) -> Token {
    if let Ok(Some(saved)) = token::saved(layout)
        && saved != configured
        && member_names(server, &saved).await.is_ok()
        && member_names(server, &configured).await.is_err()
    {
        return saved;
    }
    configured
}

/// The other servers that had a member when this one last ran.
fn other_members(layout: &Layout) -> Result<Vec<ServerUrl>, String> {
    let Some(known) = KnownServers::read(layout)? else { return Ok(Vec::new()) };
    let others = known.servers.iter().filter(|server| server.member && server.name != known.name);
    let urls = others.filter_map(|server| ServerUrl::parse(&format!("https://{}", server.address)).ok());
    Ok(urls.take(MAX_PROBED).collect())
}

async fn first_accepting(
    candidates: &[(ServerUrl, Token)],
    alternative: String,
) -> Result<(ServerUrl, Token), Error> {
    loop {
        let mut probes = FuturesUnordered::new();
        for candidate in candidates {
            probes.push(async move { (candidate, member_names(&candidate.0, &candidate.1).await) });
        }
        let (mut temporary, mut refusal) = (None, None);
        while let Some((candidate, result)) = probes.next().await {
            match result {
                Ok(_) => return Ok(candidate.clone()),
                Err(JoinError::Later(problem)) => temporary = Some(problem),
                Err(JoinError::Refused(problem)) => refusal = Some(problem),
            }
        }
        match (temporary, refusal) {
            (None, None) => return Err(Error::NoServer(alternative)),
            (None, Some(problem)) => return Err(Error::Refused(problem, alternative)),
            (Some(problem), refusal) => tracing::warn!(
                problem,
                refusal,
                "waiting for a server of the cluster, to join it again; --server names another. {alternative}"
            ),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn member_names(server: &ServerUrl, token: &Token) -> Result<Vec<String>, JoinError> {
    let listed = tokio::time::timeout(PROBE_TIMEOUT, members(server, token)).await;
    let listed = listed.map_err(|_| JoinError::Later(format!("{server} does not respond")))??;
    Ok(listed.into_iter().map(|member| member.name).collect())
}

/// For `--disable-etcd`: moves the member's data aside if `server` no longer lists it, and returns whether it did.
pub(super) async fn retire(
    layout: &Layout,
    pki: &Pki,
    server: &ServerUrl,
    token: &Token,
) -> Result<bool, Error> {
    let Some(name) = files::read_line(&layout.member_name())? else { return Ok(false) };
    match member_names(server, token).await {
        Ok(names) if names.contains(&name) => return Ok(false),
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(%error, "failed to check whether this server's member was removed");
            return Ok(false);
        }
    }
    check_same_cluster(server, token, &pki.bundle(Ca::Server)?).await?;
    set_aside(layout).map(|()| true)
}

fn set_aside(layout: &Layout) -> Result<(), Error> {
    if let Ok(Some(Metadata { log_dir: Some(dir), .. })) = Metadata::load(&layout.member()) {
        let mut entries = std::fs::read_dir(&dir).into_iter().flatten().flatten();
        if entries.any(|entry| entry.path().extension().is_some_and(|extension| extension == "wal")) {
            return Err(Error::SeparateWal(dir));
        }
    }
    if !attempt::discard_unfinished(layout) {
        let aside = reset::set_aside(layout)?;
        tracing::warn!(
            old_data = %aside.display(),
            "this server was removed from the cluster: the old data was moved aside, and it is rejoining"
        );
    }
    Ok(())
}
