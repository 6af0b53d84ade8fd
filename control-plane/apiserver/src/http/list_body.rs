//! Encodes a list one item at a time, so that no more than one is ever decoded.
//!
//! Upstream: `streamEncodeCollections` of the JSON and protobuf serializers.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use serde_json::{Value, json};
use skiff_schema::{protobuf, yaml};

use super::encode::{Encoder, is_unfit, schema_of};
use super::negotiate::{Media, Representation};
use crate::engine::Listed;
use crate::error::{Error, Result};
use crate::storage::Stored;
use crate::{object, offload};

/// Items are gathered into chunks of at least this size.
const CHUNK_BYTES: usize = 64 << 10;
/// About what a connection buffers of a response.
const SEND_BUFFER_BYTES: usize = 1 << 20;
const JSON_END: &[u8] = b"]}\n";

impl Encoder {
    /// Encodes a list.
    ///
    /// # Errors
    /// 429 if the memory for it is not free; 406 if it has no protobuf form.
    pub(super) async fn list(&self, listed: Listed) -> Result<Body> {
        let (empty, objects) = (self.empty_list(&listed), listed.objects);
        let total: usize = objects.iter().map(|object| object.json().len()).sum();
        let largest = objects.iter().map(|object| object.json()).max_by_key(|json| json.len());
        let largest = largest.cloned().unwrap_or_default();
        if self.is_verbatim() && total > SEND_BUFFER_BYTES {
            offload::hold(SEND_BUFFER_BYTES + largest.len())?;
            return self.streamed(&empty, objects);
        }
        if !self.is_verbatim() && offload::is_heavy(total.saturating_mul(offload::PER_BYTE)) {
            offload::reserve_heavy(offload::weigh(&largest, offload::read_weight).await?).await?;
        }
        let (type_meta, mut chunks, mut chunk) = (self.type_meta(), Vec::new(), Vec::new());
        for (index, stored) in objects.into_iter().enumerate() {
            match self.answer.media {
                Media::Protobuf => chunk.extend(self.protobuf_item(&stored)?),
                Media::Json => push_json(&mut chunk, index, type_meta.as_deref(), &self.json_item(&stored)?),
                Media::Yaml => chunk.extend(yaml::encode(&vec![self.item(&stored)?].into()).into_bytes()),
            }
            if chunk.len() >= CHUNK_BYTES {
                offload::hold(chunk.len())?;
                chunks.push(Bytes::from(std::mem::take(&mut chunk).into_boxed_slice()));
            }
        }
        let (start, end) = match self.answer.media {
            Media::Protobuf => {
                let length = chunks.iter().map(Bytes::len).sum::<usize>() + chunk.len();
                protobuf::list_envelope(&empty, schema_of(&empty)?.0, length).map_err(Error::internal)?
            }
            Media::Json => (json_start(&empty)?, JSON_END.to_vec()),
            Media::Yaml => yaml_envelope(&empty, total > 0),
        };
        if chunks.is_empty() {
            return Ok([start, chunk, end].concat().into());
        }
        chunk.extend(end);
        Ok(body([start.into()].into_iter().chain(chunks).chain([chunk.into()])))
    }

    /// Copies the stored JSON as the client reads it.
    fn streamed(&self, empty: &Value, objects: Vec<Arc<Stored>>) -> Result<Body> {
        let (type_meta, mut objects) = (self.type_meta(), objects.into_iter().enumerate());
        let chunks = std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            while chunk.len() < CHUNK_BYTES
                && let Some((index, stored)) = objects.next()
            {
                push_json(&mut chunk, index, type_meta.as_deref(), stored.json());
            }
            (!chunk.is_empty()).then(|| Bytes::from(chunk))
        });
        Ok(body([json_start(empty)?.into()].into_iter().chain(chunks).chain([JSON_END.into()])))
    }

    /// The list or Table without its items, which are its last field.
    fn empty_list(&self, listed: &Listed) -> Value {
        let mut meta = json!({ "resourceVersion": listed.revision.to_string() });
        if !listed.next.is_empty() {
            meta["continue"] = listed.next.clone().into();
        }
        if let Some(remaining) = listed.remaining {
            meta["remainingItemCount"] = remaining.into();
        }
        let resource = &self.target.resource;
        let (kind, version) = match self.answer.form {
            Representation::Table(version) => return self.table(version, meta, &[], true),
            Representation::Metadata(version) => ("PartialObjectMetadataList".to_owned(), version.to_owned()),
            Representation::Whole => (resource.list_kind(), resource.api_version()),
        };
        json!({ "kind": kind, "apiVersion": version, "metadata": meta, "items": [] })
    }

    /// How the JSON of an object begins, if a list omits that. Custom resources keep it.
    fn type_meta(&self) -> Option<String> {
        let resource = Some(&self.target.resource).filter(|resource| resource.custom.is_none())?;
        Some(format!("{{\"kind\":{},\"apiVersion\":{},", json!(resource.kind), json!(resource.api_version())))
    }

    fn json_item(&self, stored: &Stored) -> Result<Bytes> {
        if self.is_verbatim() {
            return Ok(stored.json().clone());
        }
        object::to_json(&self.item(stored)?).map(Bytes::from)
    }

    fn item(&self, stored: &Stored) -> Result<Value> {
        let value = self.value(stored)?;
        Ok(match self.answer.form {
            Representation::Whole => value,
            Representation::Table(version) => self.row(version, &value),
            Representation::Metadata(_) => self.shown(&value, false)?.into_owned(),
        })
    }

    /// Empty if the object does not fit its schema.
    fn protobuf_item(&self, stored: &Stored) -> Result<Vec<u8>> {
        if let Some(Ok(item)) = self.protobuf_source(stored).map(protobuf::JsonText::list_item) {
            return Ok(item);
        }
        let value = self.value(stored)?;
        let item = self.shown(&value, false)?;
        match protobuf::list_item(&item, schema_of(&item)?.0) {
            Err(_) if is_unfit(&item) => Ok(Vec::new()),
            encoded => encoded.map_err(Error::internal),
        }
    }
}

/// The JSON of an empty list, up to where its items would be.
fn json_start(empty: &Value) -> Result<Vec<u8>> {
    let mut json = object::to_json(empty)?;
    json.truncate(json.len() - b"]}".len());
    Ok(json)
}

/// The YAML of an empty list before and after where its items would be.
fn yaml_envelope(empty: &Value, has_items: bool) -> (Vec<u8>, Vec<u8>) {
    let text = yaml::encode(empty);
    match text.rsplit_once(" []\n").filter(|_| has_items) {
        Some((start, end)) => (format!("{start}\n").into_bytes(), end.into()),
        None => (text.into_bytes(), Vec::new()),
    }
}

/// Appends an item, without the `kind` and `apiVersion` that its list implies.
fn push_json(chunk: &mut Vec<u8>, index: usize, type_meta: Option<&str>, item: &[u8]) {
    if index > 0 {
        chunk.push(b',');
    }
    match type_meta.and_then(|type_meta| item.strip_prefix(type_meta.as_bytes())) {
        Some(rest) => {
            chunk.push(b'{');
            chunk.extend_from_slice(rest);
        }
        None => chunk.extend_from_slice(item),
    }
}

fn body(chunks: impl Iterator<Item = Bytes> + Send + 'static) -> Body {
    Body::from_stream(futures::stream::iter(chunks.map(Ok::<_, Infallible>)))
}
