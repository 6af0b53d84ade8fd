//! Encodes a list in pieces. Upstream: `streamingEncodeUnknownList`.

use serde_json::Value;

use super::{ProtobufError, Writer, envelope, message};
use crate::Schema;

/// The field `items` of every list, which is its last.
pub(super) const ITEMS: u32 = 2;

/// Encodes an object as an item of a list.
pub fn list_item(object: &Value, schema: &Schema) -> Result<Vec<u8>, ProtobufError> {
    let mut out = Writer::default();
    out.message(ITEMS, |out| message(out, object, schema))?;
    Ok(out.0)
}

/// What comes before and after `length` bytes of [items](list_item), for a list that has none itself.
pub fn list_envelope(
    list: &Value,
    schema: &Schema,
    length: usize,
) -> Result<(Vec<u8>, Vec<u8>), ProtobufError> {
    let (mut metadata, mut end) = (Writer::default(), Writer::default());
    message(&mut metadata, list, schema)?;
    let mut start = envelope::start(&schema.gvk.api_version(), &schema.gvk.kind)?;
    start.header(envelope::RAW, metadata.0.len() + length);
    start.0.extend(metadata.0);
    envelope::end(&mut end);
    Ok((start.0, end.0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Schemas;

    #[test]
    fn the_pieces_are_the_bytes_of_the_whole_list() {
        let kinds = [
            ("", "Pod"),
            ("apiextensions.k8s.io", "CustomResourceDefinition"),
            ("meta.k8s.io", "PartialObjectMetadata"),
        ];
        for (group, kind) in kinds {
            let [of_item, of_list] =
                [kind, &format!("{kind}List")].map(|kind| Schemas::builtin().get(group, "v1", kind).unwrap());
            let item = json!({ "metadata": { "name": "a".repeat(200) } });
            let items = list_item(&item, of_item).unwrap().repeat(2);
            let mut list = json!({ "metadata": { "continue": "c" }, "items": [] });
            let (start, end) = list_envelope(&list, of_list, items.len()).unwrap();
            list["items"] = json!([item, item]);
            assert_eq!(
                [start, items, end].concat(),
                crate::protobuf::encode(&list, of_list).unwrap(),
                "{kind}"
            );
        }
    }
}
