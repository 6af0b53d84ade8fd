//! Server token rotation. K3s: `pkg/server/handlers/token.go`.

use super::state::{BootstrapState, commit_result};
use super::{Bundle, key_of};
use crate::pki::Pki;
use crate::records::{Change, Records};
use crate::token::{Secrets, SharedSecrets, random, secrets};

/// The minimum token length.
const MIN_LENGTH: usize = 8;
/// The maximum token length.
const MAX_LENGTH: usize = 1024;

/// Atomically replaces the server token with this one or a generated one; the other servers see it in the
/// datastore. Nothing is changed on failure.
///
/// # Errors
/// The token is invalid, or another server changed it concurrently.
pub async fn rotate(
    records: &Records,
    pki: &Pki,
    shared: &SharedSecrets,
    wanted: Option<String>,
) -> Result<Secrets, String> {
    let server = match wanted {
        Some(password) => checked(password)?,
        None => random::password()?,
    };
    change(records, pki, shared, |old| {
        if server == old.server {
            return Err("the new token is the same as the current one".to_owned());
        }
        Ok(Secrets { server, ..old.clone() })
    })
    .await
}

/// Atomically replaces the cluster secrets. Nothing is changed on failure.
///
/// # Errors
/// `make` failed, or another server changed them concurrently.
pub(crate) async fn change(
    records: &Records,
    pki: &Pki,
    shared: &SharedSecrets,
    make: impl FnOnce(&Secrets) -> Result<Secrets, String>,
) -> Result<Secrets, String> {
    let state = BootstrapState::read(records, pki, shared).await?;
    let old = &state.secrets;
    let new = make(old)?;
    let bundle = Bundle::new(&state.files, &new).seal(&new.server).await?;
    let place = key_of(&new.server);
    let mut changes = state.expected();
    changes.extend(match new.server == old.server {
        true => vec![Change::Put(place.clone(), bundle.clone())],
        false => vec![Change::Delete(key_of(&old.server)), Change::Create(place.clone(), bundle.clone())],
    });
    changes.push(Change::Put(secrets::KEY.to_owned(), new.sealed(&shared.key())?));
    commit_result(records.change_surely(&changes, &place, &bundle).await)?;
    shared.take(new.clone());
    Ok(new)
}

fn checked(password: String) -> Result<String, String> {
    let usable = |c: char| !c.is_whitespace() && !c.is_control();
    match password.len() {
        length if length < MIN_LENGTH => {
            Err(format!("the new token is shorter than {MIN_LENGTH} characters"))
        }
        length if length > MAX_LENGTH => Err(format!("the new token is longer than {MAX_LENGTH} bytes")),
        _ if password.starts_with("K10") || !password.chars().all(usable) => {
            Err("the new token must be a plain password, without spaces and not in the K10...:: format"
                .to_owned())
        }
        _ => Ok(password),
    }
}
