//! The JSON that a write stores, which with a resourceVersion is also its response and its watch event.
//!
//! Upstream encodes each of the three.

use bytes::Bytes;
use serde_json::Value;

use crate::error::{Error, Result};

/// The text of an object that has no resourceVersion.
#[derive(Clone)]
pub(crate) struct Serialized {
    json: Bytes,
    /// The position of the brace that closes `metadata`.
    metadata_end: usize,
}

impl Serialized {
    pub(crate) fn new(object: &Value) -> Result<Serialized> {
        let (mut json, mut metadata_end) = (Vec::with_capacity(4096), None);
        for (name, value) in object.as_object().into_iter().flatten() {
            json.push(if json.is_empty() { b'{' } else { b',' });
            serde_json::to_writer(&mut json, name).map_err(Error::internal)?;
            json.push(b':');
            serde_json::to_writer(&mut json, value).map_err(Error::internal)?;
            if name == "metadata" && value.is_object() {
                metadata_end = Some(json.len() - 1);
            }
        }
        json.push(b'}');
        let metadata_end = metadata_end.ok_or_else(|| Error::internal("the object has no metadata"))?;
        Ok(Serialized { json: json.into(), metadata_end })
    }

    pub(crate) fn json(&self) -> &Bytes {
        &self.json
    }

    /// The text with a resourceVersion, as the last field of its metadata.
    pub(crate) fn at(&self, revision: i64) -> Vec<u8> {
        let (before, after) = self.json.split_at(self.metadata_end);
        let comma = if before.ends_with(b"{") { "" } else { "," };
        let field = format!("{comma}\"resourceVersion\":\"{revision}\"");
        [before, field.as_bytes(), after].concat()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn splicing_equals_serializing_again() {
        for mut object in [
            json!({"metadata": {}}),
            json!({"k\"": "ä", "metadata": {"name": "{", "labels": {}}, "spec": {"metadata": {"a": 1}}}),
        ] {
            let serialized = Serialized::new(&object).unwrap();
            assert_eq!(serialized.json().to_vec(), object.to_string().into_bytes());
            object["metadata"]["resourceVersion"] = "12".into();
            assert_eq!(serialized.at(12), object.to_string().into_bytes());
        }
        assert!(Serialized::new(&json!({"metadata": null})).is_err());
    }
}
