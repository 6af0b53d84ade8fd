//! Reads the bootstrap data from a copy of the datastore, for a restore.

use skiff_store::pb::mvccpb::KeyValue;

use super::seal::{self, MAGIC, SealKey};
use super::{BootstrapConfig, BootstrapError, Bundle, PREFIX, key_of, unseal};
use crate::pki::{Ca, Pki};
use crate::records::Records;
use crate::token::{Secrets, secrets};

/// [`token_hash`](super::token_hash) in a shell.
const HASH_COMMAND: &str = r"sed 's/^K10[0-9a-f]*::[^:]*://' FILE | tr -d '\r\n' | sha256sum | cut -c-12";

/// The decrypted bootstrap data of a copy.
pub struct Recovered {
    /// The CAs.
    pub bundle: Bundle,
    /// The secrets at the time of the copy.
    pub secrets: Secrets,
    /// The password that decrypted it.
    pub password: String,
}

/// Decrypts the bootstrap data in a copy of a datastore, without changing it. If the configured token may be
/// newer than the copy, the CA key of `pki` is used to find the older one. `None` if the copy has no Skiff
/// bootstrap data.
///
/// # Errors
/// [`BootstrapError::Refused`]: no available token decrypts it.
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
        let hashes: Vec<String> = found.iter().map(|(hash, _)| hash.escape_debug().to_string()).collect();
        return Err(BootstrapError::Refused(format!(
            "{what}: pass the token that the cluster had when the snapshot was taken, with --token or --token-file \
             (see server/token on any of its servers, or your copy from before a rotation). That token has the hash {}; \
             `{HASH_COMMAND}` prints the hash of a token file",
            hashes.join(" or ")
        )));
    };
    let key = format!("{}.key", Ca::Server.path());
    let files = bundle.files().map_err(BootstrapError::Refused)?;
    let key = SealKey::derived(files.get(&key).map_or(&[], Vec::as_slice));
    // These are rewritten on every change, unlike those in the bundle.
    let secrets = Secrets::stored(records, &key).await.ok().flatten();
    let secrets = secrets.unwrap_or_else(|| bundle.secrets.clone());
    Ok(Some(Recovered { bundle, secrets, password }))
}

/// Whether the record at a key of the datastore contains the cluster's secrets, Skiff's or K3s's.
#[must_use]
pub fn has_secrets(key: &[u8]) -> bool {
    key.starts_with(PREFIX.as_bytes()) || key == secrets::KEY.as_bytes()
}

/// The secrets in all versions of such records that a token's password or a seal key decrypts. Slow.
#[must_use]
pub fn past_secrets(records: &[KeyValue], password: Option<&str>, key: Option<&SealKey>) -> Vec<Secrets> {
    let open = |kv: &KeyValue| {
        let password = password.filter(|password| kv.key == key_of(password).as_bytes())?;
        let text = seal::open(password, std::str::from_utf8(&kv.value).ok()?).ok()?;
        let bundle = Bundle::read(&text).ok()?;
        let key = SealKey::derived(bundle.files().ok()?.get(&format!("{}.key", Ca::Server.path()))?);
        Some((bundle.secrets, key))
    };
    let (mut found, keys): (Vec<Secrets>, Vec<SealKey>) = records.iter().filter_map(open).unzip();
    for key in keys.iter().chain(key) {
        found.extend(records.iter().filter_map(|kv| Secrets::open(key, &kv.value).ok()));
    }
    found
}

/// Whether Skiff encrypted a value under `/bootstrap/`. K3s uses the same keys.
#[must_use]
pub fn is_ours(value: &[u8]) -> bool {
    value.starts_with(MAGIC.as_bytes())
}
