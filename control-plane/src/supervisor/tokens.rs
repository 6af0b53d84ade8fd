//! The endpoints of `skiff token`. K3s: `pkg/server/handlers/token.go`.

use std::time::SystemTime;

use axum::extract::Path;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use skiff_token::CaBundle;

use super::HttpError;
use super::access::ServerAccess;
use super::body::Json;
use crate::files;
use crate::layout::Layout;
use crate::pki::{Ca, Files, Pki};
use crate::token::{self, BootstrapToken, Secrets, bootstrap, full, full_bootstrap};

/// A request to rotate the server token.
#[derive(Default, Serialize, Deserialize)]
pub struct TokenRotationRequest {
    /// The new token; generated if unset.
    #[serde(default, rename = "newToken")]
    pub new_token: Option<String>,
}

/// Replaces the server token; returns its full form.
pub(super) async fn rotate(
    access: ServerAccess,
    Json(rotation): Json<TokenRotationRequest>,
) -> Result<String, HttpError> {
    let supervisor = &access.supervisor;
    let rotated = crate::bootstrap::rotate(
        &supervisor.records,
        &supervisor.pki,
        &supervisor.secrets,
        rotation.new_token,
    )
    .await;
    let secrets = rotated.map_err(HttpError::conflict)?;
    tracing::info!("rotated the server token");
    // The rotation has happened even if the file cannot be written.
    if let Err(problem) = write_files(&supervisor.layout, &supervisor.pki, &secrets) {
        tracing::warn!(problem, "failed to write the new token");
    }
    full_token(&supervisor.pki, &secrets).map_err(HttpError::internal)
}

/// Lists bootstrap tokens, without their secrets.
pub(super) async fn list(access: ServerAccess) -> Result<Json<Vec<BootstrapToken>>, HttpError> {
    bootstrap::list(&access.supervisor.records).await.map(Json).map_err(HttpError::unavailable)
}

/// Creates a bootstrap token; returns its full form.
pub(super) async fn create(
    access: ServerAccess,
    Json(wanted): Json<bootstrap::TokenSpec>,
) -> Result<String, HttpError> {
    let supervisor = &access.supervisor;
    let token = BootstrapToken::new(wanted, SystemTime::now()).map_err(HttpError::bad_request)?;
    let created = bootstrap::create(&supervisor.records, &token).await;
    if !created.map_err(|e| HttpError::from_store(&e))? {
        return Err(HttpError::conflict(format!("a token with ID {} already exists", token.id)));
    }
    let bundle = ca_bundle(&supervisor.pki).map_err(HttpError::internal)?;
    Ok(full_bootstrap(&bundle.hash(), &format!("{}.{}", token.id, token.secret)))
}

/// Deletes a bootstrap token.
pub(super) async fn remove(access: ServerAccess, Path(id): Path<String>) -> Result<StatusCode, HttpError> {
    let deleted = bootstrap::delete(&access.supervisor.records, &id).await;
    match deleted.map_err(|e| HttpError::from_store(&e))? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(HttpError::not_found(format!("token {id} not found"))),
    }
}

fn ca_bundle(pki: &Pki) -> Result<CaBundle, String> {
    CaBundle::from_pem(pki.bundle(Ca::Server)?).map_err(|e| e.to_string())
}

/// The full form of the server token with these CAs.
pub(super) fn token_for(shared: &Files, secrets: &Secrets) -> Result<String, String> {
    let pem = shared.get(&format!("{}.crt", Ca::Server.path())).cloned().unwrap_or_default();
    let bundle = CaBundle::from_pem(pem).map_err(|e| e.to_string())?;
    Ok(full(&bundle.hash(), token::SERVER_USER, &secrets.server))
}

fn full_token(pki: &Pki, secrets: &Secrets) -> Result<String, String> {
    Ok(full(&ca_bundle(pki)?.hash(), token::SERVER_USER, &secrets.server))
}

/// Writes `server/token` and `server/agent-token`, in the full format with the CA hash.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn write_files(layout: &Layout, pki: &Pki, secrets: &Secrets) -> Result<(), String> {
    let hash = ca_bundle(pki)?.hash();
    let server = full(&hash, token::SERVER_USER, &secrets.server);
    files::write(&layout.token(), format!("{server}\n").as_bytes())?;
    let agent = full(&hash, token::NODE_USER, secrets.agent());
    files::write(&layout.agent_token(), format!("{agent}\n").as_bytes())?;
    let link = layout.node_token();
    match std::os::unix::fs::symlink("token", &link) {
        Err(e) if e.kind() != std::io::ErrorKind::AlreadyExists => {
            Err(format!("failed to link {}: {e}", link.display()))
        }
        _ => Ok(()),
    }
}
