//! Finds and replaces parts of an object's JSON without decoding it. Decoded, a long list and its `managedFields`
//! take over ten times the memory of their text.
//!
//! Upstream's `FieldsV1` is kept as text too.

use std::borrow::Cow;
use std::ops::Range;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::Object;

/// A shorter object is not worth another pass over its text.
const LARGE_BYTES: usize = 16 << 10;

/// The positions of values in an object's JSON; `None` for one that is absent or null.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Spans {
    /// `metadata.resourceVersion`, with its quotes.
    pub resource_version: Option<Range<usize>>,
    /// `metadata.managedFields`.
    pub managed_fields: Option<Range<usize>>,
    /// `spec`.
    pub spec: Option<Range<usize>>,
}

#[derive(Deserialize)]
struct Parts<'a> {
    #[serde(borrow)]
    metadata: MetadataParts<'a>,
    #[serde(borrow)]
    spec: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetadataParts<'a> {
    #[serde(borrow)]
    resource_version: Option<&'a RawValue>,
    #[serde(borrow)]
    managed_fields: Option<&'a RawValue>,
}

impl Spans {
    /// Scans a text. Nothing is found unless it is JSON and has metadata.
    pub fn of(json: &[u8]) -> Spans {
        let Ok(parts) = serde_json::from_slice::<Parts<'_>>(json) else { return Spans::default() };
        let span = |value: &RawValue| {
            let start = value.get().as_ptr().addr() - json.as_ptr().addr();
            start..start + value.get().len()
        };
        Spans {
            resource_version: parts.metadata.resource_version.map(span),
            managed_fields: parts.metadata.managed_fields.map(span),
            spec: parts.spec.map(span),
        }
    }

    /// The same, but finds nothing in a small object.
    pub fn of_large(json: &[u8]) -> Spans {
        if json.len() < LARGE_BYTES { Spans::default() } else { Spans::of(json) }
    }
}

/// A text with another value at one of its [`Spans`].
pub fn replace(json: &[u8], span: &Range<usize>, value: &[u8]) -> Vec<u8> {
    [&json[..span.start], value, &json[span.end..]].concat()
}

/// Decodes an object without its `managedFields`.
pub(crate) fn decode_unmanaged<K: Object>(json: &[u8]) -> Result<K, serde_json::Error> {
    let json: Cow<'_, [u8]> = match Spans::of_large(json).managed_fields {
        Some(span) => Cow::Owned(replace(json, &span, b"null")),
        None => Cow::Borrowed(json),
    };
    let mut object = K::decode(&json)?;
    object.metadata_mut().managed_fields = None;
    Ok(object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::core::ConfigMap;

    #[test]
    fn only_the_objects_own_fields_are_found() {
        let json = r#"{"spec": {"metadata": {"managedFields": 1}}, "metadata": {
            "labels": {"resourceVersion": "ä\"}"}, "managedFields" : [{}] , "resourceVersion": "7"}}"#;
        let spans = Spans::of(json.as_bytes());
        assert_eq!(&json[spans.spec.unwrap()], r#"{"metadata": {"managedFields": 1}}"#);
        assert_eq!(&json[spans.managed_fields.unwrap()], "[{}]");
        let replaced = replace(json.as_bytes(), &spans.resource_version.unwrap(), b"\"10\"");
        assert_eq!(replaced, json.replace('7', "10").into_bytes());
        for other in ["", "k8s\0", r#"{"spec": {}}"#, r#"{"metadata": {}}"#, &json[..json.len() - 1]] {
            assert!(Spans::of(other.as_bytes()).spec.is_none(), "{other}");
        }
    }

    #[test]
    fn managed_fields_are_dropped_and_those_of_a_large_object_are_never_decoded() {
        for (size, manager) in [(1, json!("m")), (LARGE_BYTES, json!({"not": "a name"}))] {
            let metadata = json!({"managedFields": [{"manager": manager}], "name": "a"});
            let json = json!({"metadata": metadata, "data": {"k": "x".repeat(size)}}).to_string();
            let map: ConfigMap = decode_unmanaged(json.as_bytes()).unwrap();
            assert_eq!(json!(map.metadata), json!({"name": "a"}));
            assert_eq!(map.data.unwrap()["k"].len(), size);
        }
    }
}
