//! Joining with retries, and the marker file of a join in progress. K3s: `join` of `pkg/etcd/etcd.go`.
//!
//! A server is marked as joining from when its member is added until it is promoted. If it is removed in that
//! time for making no progress, its data is worthless and it joins from scratch. A server that was removed
//! after its promotion keeps its old data; see [`crate::etcd::rejoin`].

use std::time::Duration;

use skiff_token::Token;

use super::critical::Settings;
use super::{Join, JoinError, Joined, ServerUrl, fetch_bundle, join};
use crate::files;
use crate::layout::Layout;
use crate::pki::Pki;
use crate::supervisor::{JoinedMember, MemberRequest};

/// The bounds of the retry backoff.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// How long a server that stalled waits before rejoining, so that other waiting servers go first.
const REJOIN_DELAY: Duration = Duration::from_secs(10);

/// Joins a server's cluster, retrying temporary failures.
///
/// # Errors
/// The join was refused.
pub async fn run(
    layout: &Layout,
    settings: &Settings,
    server: &ServerUrl,
    token: &Token,
    member: MemberRequest,
) -> Result<Joined, String> {
    if layout.joining().exists() {
        tracing::info!("the previous join attempt failed; letting other waiting servers join first");
        tokio::time::sleep(REJOIN_DELAY).await;
    }
    tracing::info!(%server, "joining a cluster");
    let options = Join { server, token, settings, member };
    retry(async || join(&options).await).await
}

/// Fetches and installs the shared CA files, for a server that has lost them.
///
/// # Errors
/// As [`run`].
pub async fn fetch_cas(server: &ServerUrl, token: &Token, pki: &Pki) -> Result<(), String> {
    tracing::warn!(%server, "CA files are missing; fetching them from another server");
    let bundle = retry(async || fetch_bundle(server, token).await).await?;
    bundle.write(pki).map(drop)
}

/// Writes the join marker with these members.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn mark_joining(layout: &Layout, members: &[JoinedMember]) -> Result<(), String> {
    let text = serde_json::to_vec(members).map_err(|e| e.to_string())?;
    files::write(&layout.joining(), &text)
}

/// The members in the join marker, if an earlier start did not finish joining.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn unfinished(layout: &Layout) -> Result<Option<Vec<JoinedMember>>, String> {
    let Some(text) = files::read(&layout.joining())? else { return Ok(None) };
    serde_json::from_slice(&text).map(Some).map_err(|e| format!("{}: {e}", layout.joining().display()))
}

/// Removes the join marker.
pub fn mark_joined(layout: &Layout) {
    match std::fs::remove_file(layout.joining()) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, "failed to remove the join marker");
        }
        _ => {}
    }
}

/// Deletes the data of a member that was removed while joining; returns whether it did.
pub fn discard_unfinished(layout: &Layout) -> bool {
    if !layout.joining().exists() {
        return false;
    }
    match std::fs::remove_dir_all(layout.member()) {
        Ok(()) => {
            tracing::warn!("this server was removed as a learner because it made no progress; rejoining")
        }
        Err(error) => tracing::warn!(%error, "failed to delete the data of a failed join attempt"),
    }
    !layout.has_member()
}

async fn retry<T>(attempt: impl AsyncFn() -> Result<T, JoinError>) -> Result<T, String> {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(JoinError::Refused(problem)) => return Err(problem),
            Err(JoinError::Later(problem)) => {
                tracing::warn!(
                    problem,
                    retry_ms = backoff.as_millis() as u64,
                    "failed to join the cluster; retrying"
                );
            }
        }
        // Jitter spreads out servers that join at the same time.
        let jitter = rand::random_range(0.75..1.25);
        tokio::time::sleep(backoff.mul_f64(jitter)).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}
