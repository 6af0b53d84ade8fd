//! A parsed compact JWT. Never trust its contents before its signature is verified.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

#[derive(Deserialize)]
pub(super) struct Header {
    pub(super) alg: String,
    pub(super) kid: Option<String>,
    /// Critical extensions; none is supported.
    crit: Option<Value>,
}

pub(super) struct Jwt<'a> {
    pub(super) header: Header,
    /// A JSON object.
    pub(super) claims: Value,
    /// The signing input.
    pub(super) signed: &'a str,
    /// In base64url.
    pub(super) signature: &'a str,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Option<Jwt<'a>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let (header, claims): (Header, Value) = (part(header)?, part(claims)?);
        (header.crit.is_none() && claims.is_object()).then_some(Jwt { header, claims, signed, signature })
    }

    pub(super) fn issuer(&self) -> &str {
        self.claims["iss"].as_str().unwrap_or_default()
    }

    /// `aud`, which is a string or a list.
    pub(super) fn audiences(&self) -> Vec<String> {
        let list = match &self.claims["aud"] {
            Value::Array(list) => list.as_slice(),
            one => std::slice::from_ref(one),
        };
        list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Whether the key with this id may have signed it.
    pub(super) fn may_name(&self, key_id: &str) -> bool {
        self.header.kid.as_deref().is_none_or(|kid| kid.is_empty() || kid == key_id)
    }
}

fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}
