//! K3s's bootstrap data: its CAs, keys and tokens, encrypted with the server token. K3s: `pkg/cluster/encrypt.go`,
//! `pkg/bootstrap` and `pkg/passwd`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;
use serde::Deserialize;
use skiff_apiserver::storage::EncryptionConfig;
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

/// The keys of K3s's `--secrets-encryption`, from the first value below `/bootstrap/` that the password decrypts.
#[must_use]
pub fn encryption_config(values: &[bytes::Bytes], password: &str) -> Option<EncryptionConfig> {
    let bootstrap = Bootstrap::open(values, &[password.to_owned()]).ok()?;
    EncryptionConfig::parse(&bootstrap.encryption_config?).ok()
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sealed(password: &str, files: &Value) -> bytes::Bytes {
        let (mut key, mut text, nonce) = ([0; 32], files.to_string().into_bytes(), [7; NONCE_LEN]);
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA1, ITERATIONS, b"0123abcd", password.as_bytes(), &mut key);
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).unwrap());
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).unwrap();
        format!("0123abcd:{}", STANDARD.encode([&nonce[..], &text].concat())).into()
    }

    fn files(passwd: &str) -> Value {
        let file =
            |text: &str| json!({ "Timestamp": "2026-01-01T00:00:00Z", "Content": STANDARD.encode(text) });
        let mut files =
            json!({ "ServiceKey": file("key"), "PasswdFile": file(passwd), "EncryptionConfig": file("") });
        for (name, _) in CAS {
            (files[name], files[format!("{name}Key")]) = (file("certificate"), file("key"));
        }
        files
    }

    fn open(values: &[bytes::Bytes]) -> Result<Bootstrap, Error> {
        Bootstrap::open(values, &["stale".to_owned(), "right".to_owned()])
    }

    #[test]
    fn any_token_may_open_any_value() {
        let passwd = "right,server,server,k3s:server\r\n\"a,\"\"b\",node,node,k3s:agent\r\n";
        let opened = open(&[sealed("rotated", &files("")), sealed("right", &files(passwd))]).unwrap();
        assert_eq!((opened.password.as_str(), opened.agent.as_deref()), ("right", Some("a,\"b")));
        assert_eq!((opened.files.len(), opened.encryption_config), (11, None));
        assert_eq!(open(&[sealed("right", &files("right,node,node,k3s:agent\n"))]).unwrap().agent, None);
    }

    #[test]
    fn unusable_data_is_named_without_quoting_it() {
        assert!(matches!(open(&["skiff-seal".into()]), Err(Error::NotK3s)));
        for value in [sealed("another", &files("")), "ab:".into(), "ab:AAAA".into(), "ab:!".into()] {
            assert!(matches!(open(&[value]), Err(Error::WrongToken)));
        }
        let mut partial = files("");
        partial["ClientCAKey"]["Content"].take();
        for (files, problem) in
            [(partial, "ClientCAKey is missing"), (json!({ "ServiceKey": "hunter2" }), "unknown format")]
        {
            let error = open(&[sealed("right", &files)]).err().unwrap().to_string();
            assert!(error.contains(problem) && !error.contains("hunter2"), "{error}");
        }
    }
}
