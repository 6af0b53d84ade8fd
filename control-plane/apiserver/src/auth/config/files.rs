//! Reads the files that authentication flags name.

use std::io::{self, Read};
use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_schema::decode::Document;

use super::AuthenticationConfigError as ConfigError;

const MAX_BYTES: u64 = 4 << 20;

/// A file's text: UTF-8 with or without a BOM, or UTF-16 with one. Lines end with LF.
pub(in crate::auth) fn read_text(path: &Path) -> Result<String, ConfigError> {
    let read = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(ConfigError::malformed(path, format!("the file is larger than {MAX_BYTES} bytes")));
    }
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
        String::from_utf16(&units).ok()
    };
    let text = match bytes.as_slice() {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        bytes => std::str::from_utf8(bytes).ok().map(str::to_owned),
    };
    let text = text.ok_or_else(|| ConfigError::malformed(path, "the file is neither UTF-8 nor UTF-16"))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Decodes the one YAML or JSON document of a file. As in Go, a field that is null counts as absent.
pub(in crate::auth) fn decode<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ConfigError> {
    let documents = Document::parse_all(text).map_err(|error| ConfigError::malformed(path, error))?;
    let [document] = <[Document; 1]>::try_from(documents).map_err(|documents| {
        ConfigError::malformed(path, format!("expected one YAML document, found {}", documents.len()))
    })?;
    if let Some(duplicates) = document.duplicates() {
        return Err(ConfigError::malformed(path, duplicates));
    }
    let mut value = document.into_value();
    if !value.is_object() {
        return Err(ConfigError::malformed(path, "expected a YAML mapping"));
    }
    drop_nulls(&mut value);
    serde_path_to_error::deserialize(value).map_err(|error| {
        let why = error.inner().to_string();
        // serde quotes a value of the wrong type, which may be a token.
        let why = match why.rsplit_once(", expected ").filter(|_| why.starts_with("invalid ")) {
            Some((_, expected)) => format!("expected {expected}"),
            None => why.clone(),
        };
        ConfigError::malformed(path, format!("{}: {why}", error.path()))
    })
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}
