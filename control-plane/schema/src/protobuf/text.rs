//! The encodings of an object that is at hand as JSON text, such as one in a watch cache.

use super::{ProtobufError, Writer, envelope, frame, list, message, message_type, transcode};
use crate::Schema;

/// The text of an object. Its encodings and errors are those of the parsed object, at a fraction of the cost.
#[derive(Clone, Copy, Debug)]
pub struct JsonText<'a> {
    json: &'a str,
    schema: &'a Schema,
}

impl<'a> JsonText<'a> {
    /// `None` unless the text begins with the schema's `kind` and `apiVersion`, as that of a stored object does.
    pub fn new(json: &'a [u8], schema: &'a Schema) -> Option<Self> {
        let (json, gvk) = (std::str::from_utf8(json).ok()?, &schema.gvk);
        let slash = if gvk.group.is_empty() { "" } else { "/" };
        let start = [r#"{"kind":""#, &gvk.kind, r#"","apiVersion":""#, &gvk.group, slash, &gvk.version, "\""];
        start.into_iter().try_fold(json, |rest, part| rest.strip_prefix(part))?;
        Some(Self { json, schema })
    }

    /// As [`encode`](super::encode).
    pub fn encode(self) -> Result<Vec<u8>, ProtobufError> {
        envelope::close(&self.schema.gvk.api_version(), &self.schema.gvk.kind, |out| self.message(out))
    }

    /// As [`list_item`](super::list_item).
    pub fn list_item(self) -> Result<Vec<u8>, ProtobufError> {
        let mut out = Writer::default();
        out.message(list::ITEMS, |out| self.message(out))?;
        Ok(out.0)
    }

    /// As [`watch_frame`](super::watch_frame).
    pub fn watch_frame(self, event: &str) -> Result<Vec<u8>, ProtobufError> {
        frame(event, &self.encode()?)
    }

    fn message(self, out: &mut Writer) -> Result<(), ProtobufError> {
        let start = out.0.len();
        out.0.reserve(self.json.len());
        if transcode::object(out, self.json, message_type(self.schema)?).is_some() {
            return Ok(());
        }
        // The tree settles repeated keys, and gives the path of what does not fit.
        out.0.truncate(start);
        let tree = serde_json::from_str(self.json).map_err(|e| ProtobufError::Malformed(e.to_string()))?;
        message(out, &tree, self.schema)
    }
}
