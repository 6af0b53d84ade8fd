//! Joins a running cluster, and tries again as long as it may go later.
//!
//! From when its store is added until it has a vote, a server is marked as one that joins. Where its store is
//! removed in that time, as it made no progress, its data is of no worth to anybody, and it begins again. One
//! that took part before stays away.

use std::time::Duration;

use skiff_token::Token;

use super::critical::Settings;
use super::{Join, JoinError, Joined, ServerUrl, fetch_bundle, join};
use crate::files;
use crate::layout::Layout;
use crate::pki::Pki;
use crate::supervisor::{JoinedMember, MemberRequest};

/// Pauses between attempts: the first, and the longest.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Before a server rejoins that made no progress: all that wait try in this time.
const REJOIN_DELAY: Duration = Duration::from_secs(10);

/// Joins the cluster of a server.
///
/// # Errors
/// It cannot be, as things are.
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

/// Fetches the files that servers share, for one that has lost its own.
///
/// # Errors
/// As [`run`].
pub async fn fetch_cas(server: &ServerUrl, token: &Token, pki: &Pki) -> Result<(), String> {
    tracing::warn!(%server, "CA files are missing; fetching them from another server");
    let bundle = retry(async || fetch_bundle(server, token).await).await?;
    bundle.write(pki).map(drop)
}

/// Marks this server as one that joins these members.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn mark_joining(layout: &Layout, members: &[JoinedMember]) -> Result<(), String> {
    let text = serde_json::to_vec(members).map_err(|e| e.to_string())?;
    files::write(&layout.joining(), &text)
}

/// The members that this server was joining when it ended.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn unfinished(layout: &Layout) -> Result<Option<Vec<JoinedMember>>, String> {
    let Some(text) = files::read(&layout.joining())? else { return Ok(None) };
    serde_json::from_slice(&text).map(Some).map_err(|e| format!("{}: {e}", layout.joining().display()))
}

/// This server takes part.
pub fn mark_joined(layout: &Layout) {
    match std::fs::remove_file(layout.joining()) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, "failed to remove the join marker");
        }
        _ => {}
    }
}

/// Forgets the data of a store that was removed while it joined; returns whether it was one.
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
        // Some chance in it, so that many that join together spread.
        let jitter = rand::random_range(0.75..1.25);
        tokio::time::sleep(backoff.mul_f64(jitter)).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}
