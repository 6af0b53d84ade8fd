//! Reads the files that authentication flags name.

use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;
use skiff_apimachinery::json::remove_nulls;
use skiff_apimachinery::text;
use skiff_schema::decode::Document;

use super::AuthenticationConfigError as ConfigError;

const MAX_BYTES: usize = 4 << 20;

/// A file's text: UTF-8 with or without a BOM, or UTF-16 with one. Lines end with LF.
pub(in crate::auth) fn read_text(path: &Path) -> Result<String, ConfigError> {
    let text = text::read(path, MAX_BYTES).map_err(|source| match source.kind() {
        io::ErrorKind::FileTooLarge | io::ErrorKind::InvalidData => ConfigError::malformed(path, source),
        _ => ConfigError::Read { path: path.to_owned(), source },
    })?;
    Ok(text::with_line_feeds(&text))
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
    remove_nulls(&mut value);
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
