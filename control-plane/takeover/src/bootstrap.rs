//! K3s's bootstrap data: its CAs, keys and tokens, encrypted with the server token. K3s: `pkg/cluster/encrypt.go`,
//! `pkg/bootstrap` and `pkg/passwd`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;
use serde::Deserialize;
use skiff_control_plane::bootstrap::is_k3s;
use skiff_control_plane::pki::{Ca, Files, SERVICE_KEY};
use skiff_control_plane::token::NODE_USER;

use crate::Error;

const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();
/// The fields of `ControlRuntimeBootstrap` with a CA's certificate; those of the keys end in `Key`.
const CAS: [(&str, Ca); 5] = [
    ("ServerCA", Ca::Server),
    ("ClientCA", Ca::Client),
    ("RequestHeaderCA", Ca::RequestHeader),
    ("ETCDServerCA", Ca::EtcdServer),
    ("ETCDPeerCA", Ca::EtcdPeer),
];

#[derive(Deserialize)]
struct File {
    #[serde(rename = "Content")]
    content: Option<String>,
}

/// The decrypted data.
pub(crate) struct Bootstrap {
    /// The password of the server token.
    pub(crate) password: String,
    /// That of the agent token, if it is another.
    pub(crate) agent: Option<String>,
    /// The CAs and the service account key, under Skiff's names.
    pub(crate) files: Files,
    /// The EncryptionConfiguration of `--secrets-encryption`.
    pub(crate) encryption_config: Option<Vec<u8>>,
}

impl Bootstrap {
    /// Decrypts one of the values below `/bootstrap/` with one of the passwords.
    pub(crate) fn open(values: &[bytes::Bytes], passwords: &[String]) -> Result<Bootstrap, Error> {
        if !values.iter().any(|value| is_k3s(value)) {
            return Err(Error::NotK3s);
        }
        let opens = |password| values.iter().find_map(|value| Some((password, decrypt(password, value)?)));
        let (password, text) =
            passwords.iter().map(String::as_str).find_map(opens).ok_or(Error::WrongToken)?;
        // serde's message could quote a key.
        let all: BTreeMap<String, File> = serde_json::from_slice(&text)
            .map_err(|_| Error::Bootstrap("it has an unknown format; upgrade K3s first".to_owned()))?;
        let file = |name: &str| {
            STANDARD.decode(all.get(name)?.content.as_ref()?).ok().filter(|file| !file.is_empty())
        };
        let required = |name: &str| file(name).ok_or_else(|| Error::Bootstrap(format!("{name} is missing")));
        let mut files = Files::from([(SERVICE_KEY.to_owned(), required("ServiceKey")?)]);
        for (name, ca) in CAS {
            files.insert(format!("{}.crt", ca.path()), required(name)?);
            files.insert(format!("{}.key", ca.path()), required(&format!("{name}Key"))?);
        }
        let agent = file("PasswdFile").and_then(|text| agent_password(&String::from_utf8_lossy(&text)));
        Ok(Bootstrap {
            password: password.to_owned(),
            agent: agent.filter(|agent| agent != password),
            files,
            encryption_config: file("EncryptionConfig"),
        })
    }
}

/// Decrypts `SALT:BASE64`, where the base64 is a nonce and AES-256-GCM's ciphertext.
fn decrypt(password: &str, value: &[u8]) -> Option<Vec<u8>> {
    let (salt, sealed) = std::str::from_utf8(value).ok()?.split_once(':')?;
    let (mut key, mut sealed) = ([0; 32], STANDARD.decode(sealed).ok()?);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA1, ITERATIONS, salt.as_bytes(), password.as_bytes(), &mut key);
    let (nonce, text) = sealed.split_at_mut_checked(NONCE_LEN)?;
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).ok()?);
    Some(key.open_in_place(Nonce::try_assume_unique_for_key(nonce).ok()?, Aad::empty(), text).ok()?.to_vec())
}

/// Reads CSV with the columns password, user, user and role.
fn agent_password(passwd: &str) -> Option<String> {
    passwd.lines().find_map(|line| {
        let [_, _, NODE_USER, password] = line.rsplitn(4, ',').collect::<Vec<_>>()[..] else { return None };
        let quoted = password.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        Some(quoted.map_or_else(|| password.to_owned(), |inner| inner.replace("\"\"", "\"")))
    })
}
