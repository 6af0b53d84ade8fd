//! What servers share, out of a copy of their datastore.

use super::seal::{MAGIC, SealKey};
use super::{BootstrapConfig, BootstrapError, Bundle, PREFIX, unseal};
use crate::pki::{Ca, Pki};
use crate::records::Records;
use crate::token::Secrets;

/// What a copy held sealed.
pub struct Recovered {
    /// The CAs.
    pub bundle: Bundle,
    /// The secrets as of then.
    pub secrets: Secrets,
    /// The password that opened it.
    pub password: String,
}

/// Opens what stands sealed in a copy of a datastore, and changes nothing. `pki` is that of a server whose CA
/// may tell the token, where the one given may be newer than the copy. `None` where nothing of ours stands
/// there.
///
/// # Errors
/// [`BootstrapError::Refused`]: no token that was given opens it.
pub async fn recover(
    records: &Records,
    pki: Option<&Pki>,
    config: &BootstrapConfig,
) -> Result<Option<Recovered>, BootstrapError> {
    let mut found = records.list(PREFIX).await?;
    found.retain(|(_, record)| is_ours(&record.value));
    if found.is_empty() {
        return Ok(None);
    }
    let Some((password, bundle)) = unseal(records, pki, config, &found).await? else {
        let what = match config.passwords.is_empty() {
            true => "its bootstrap data is encrypted with the cluster's token, and none was given",
            false => "its bootstrap data is encrypted with another token",
        };
        return Err(BootstrapError::Refused(format!(
            "{what}: pass the token that the cluster had when the snapshot was taken, with --token or --token-file \
             (see server/token on any of its servers)"
        )));
    };
    let key = format!("{}.key", Ca::Server.path());
    let files = bundle.files().map_err(BootstrapError::Refused)?;
    let key = SealKey::derived(files.get(&key).map_or(&[], Vec::as_slice));
    // Sealed again at every change, unlike the bundle's own.
    let secrets = Secrets::stored(records, &key).await.ok().flatten();
    let secrets = secrets.unwrap_or_else(|| bundle.secrets.clone());
    Ok(Some(Recovered { bundle, secrets, password }))
}

/// Whether we have sealed a value below `/bootstrap/`. K3s keeps its own under the same keys.
#[must_use]
pub fn is_ours(value: &[u8]) -> bool {
    value.starts_with(MAGIC.as_bytes())
}
