//! Encodes objects, Tables and watch events. The common case, JSON in the storage version, copies the stored
//! text.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers/responsewriters`.

use std::borrow::Cow;

use bytes::Bytes;
use serde_json::{Value, json};
use skiff_schema::protobuf;

use super::negotiate::{META_V1, META_V1BETA1, Media, Representation, ResponseFormat, SERVED};
use crate::engine::{Persisted, ResponseForm, served};
use crate::error::{Error, Result};
use crate::object;
use crate::request::Target;
use crate::resource::{Column, Resource, SubresourceKind, columns};
use crate::storage::Stored;

/// `includeObject`: what a Table row carries of its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Included {
    Nothing,
    Metadata,
    Object,
}

impl Included {
    pub(super) fn read(format: ResponseFormat, text: &str) -> Result<Included> {
        match text {
            _ if !matches!(format.form, Representation::Table(_)) => Ok(Included::Metadata),
            "" | "Metadata" => Ok(Included::Metadata),
            "None" => Ok(Included::Nothing),
            "Object" => Ok(Included::Object),
            other => Err(Error::bad_request(format!(
                "Unable to convert to Table as requested: includeObject: Invalid value: {other:?}: must be 'Metadata', \
                 'Object', 'None', or empty"
            ))),
        }
    }
}

/// Encodes the responses of one request.
#[derive(Debug, Clone)]
pub(super) struct Encoder {
    pub(super) answer: ResponseFormat,
    pub(super) target: Target,
    pub(super) included: Included,
}

impl Encoder {
    fn resource(&self) -> &Resource {
        &self.target.resource
    }

    /// Encodes a stored object.
    pub(super) fn stored(&self, stored: &Stored) -> Result<Bytes> {
        if self.is_verbatim() {
            return Ok(stored.json().clone());
        }
        let encoded = match self.protobuf_source(stored) {
            Some(text) => text.encode().map_err(Error::internal),
            None => self.object(&self.value(stored)?),
        };
        encoded.map(Bytes::from)
    }

    /// Encodes the response to a write.
    pub(super) fn persisted(&self, persisted: &Persisted) -> Result<Vec<u8>> {
        if self.is_whole_json() { persisted.to_json() } else { self.object(&persisted.object) }
    }

    /// What [`Encoder::persisted`] needs.
    pub(super) fn response_form(&self) -> ResponseForm {
        if self.is_whole_json() { ResponseForm::Json } else { ResponseForm::Object }
    }

    fn is_whole_json(&self) -> bool {
        self.answer.media == Media::Json && self.answer.form == Representation::Whole
    }

    /// The stored JSON, if it can be sent unchanged.
    fn text<'a>(&self, stored: &'a Stored) -> Option<&'a [u8]> {
        self.is_verbatim().then(|| stored.json().as_ref())
    }

    /// The stored JSON, if it is sent in protobuf without other changes.
    pub(super) fn protobuf_source<'a>(&self, stored: &'a Stored) -> Option<protobuf::JsonText<'a>> {
        let resource = self.resource();
        if !self.is_whole_protobuf() || !resource.is_plain() {
            return None;
        }
        let schema =
            skiff_schema::Schemas::builtin().get(&resource.group, &resource.version, &resource.kind)?;
        protobuf::JsonText::new(stored.json(), schema)
    }

    /// Whether objects are sent as they are stored.
    pub(super) fn is_verbatim(&self) -> bool {
        self.is_whole_json() && self.resource().is_plain() && self.target.part.is_none()
    }

    /// Whether whole objects are sent in protobuf, which is the same for every client.
    pub(super) fn is_whole_protobuf(&self) -> bool {
        self.answer.media == Media::Protobuf
            && self.answer.form == Representation::Whole
            && self.target.part.is_none()
    }

    pub(super) fn value(&self, stored: &Stored) -> Result<Value> {
        Ok(self.target.view_owned(served(self.resource(), stored.value()?)))
    }

    /// Encodes an object in the served version.
    pub(super) fn object(&self, object: &Value) -> Result<Vec<u8>> {
        let shown = self.shown(object, true)?;
        encode(self.answer.media, &shown)
    }

    /// The negotiated representation of an object. With `columns`, a Table includes its column definitions.
    pub(super) fn shown<'a>(&self, object: &'a Value, columns: bool) -> Result<Cow<'a, Value>> {
        let is_status = object["kind"] == "Status" && object["apiVersion"] == "v1";
        Ok(match self.answer.form {
            _ if is_status => Cow::Borrowed(object),
            Representation::Whole => Cow::Borrowed(object),
            Representation::Metadata(version) => Cow::Owned(metadata(object, version)),
            Representation::Table(version) => {
                let meta = json!({ "resourceVersion": object::text(object, "metadata.resourceVersion") });
                Cow::Owned(self.table(version, meta, std::slice::from_ref(object), columns))
            }
        })
    }

    /// Encodes a watch event; empty if the object does not fit its schema. If `first`, a Table includes its column
    /// definitions.
    pub(super) fn event(&self, kind: &str, stored: &Stored, first: bool) -> Result<Vec<u8>> {
        let (before, after) = (format!("{{\"type\":\"{kind}\",\"object\":"), b"}\n");
        if let Some(text) = self.text(stored) {
            return Ok([before.as_bytes(), text, after].concat());
        }
        if let Some(Ok(frame)) = self.protobuf_source(stored).map(|text| text.watch_frame(kind)) {
            return Ok(frame);
        }
        let object = self.value(stored)?;
        self.event_of(kind, &object, first)
            .or_else(|error| if is_unfit(&object) { Ok(Vec::new()) } else { Err(error) })
    }

    /// Encodes a watch event whose object is not stored: a bookmark or an error.
    pub(super) fn event_of(&self, kind: &str, object: &Value, first: bool) -> Result<Vec<u8>> {
        let object = self.shown(object, first)?;
        if self.answer.media == Media::Protobuf {
            let (schema, _) = schema_of(&object)?;
            return protobuf::watch_frame(kind, &object, schema).map_err(|e| Error::internal(e.to_string()));
        }
        Ok(format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n").into_bytes())
    }

    /// The built-in columns, and those of a CRD.
    fn columns(&self) -> (&[Column], &[columns::PrinterColumn]) {
        match &self.target.part {
            Some(part) if part.part == SubresourceKind::Scale => (columns::SCALE, &[][..]),
            _ => (
                self.resource().columns,
                self.resource().custom.as_ref().map_or(&[][..], |custom| &custom.columns),
            ),
        }
    }

    pub(super) fn table(
        &self,
        version: &str,
        meta: Value,
        objects: &[Value],
        with_definitions: bool,
    ) -> Value {
        let (shown, own) = self.columns();
        let mut table = json!({ "kind": "Table", "apiVersion": version, "metadata": meta });
        let definitions = shown.iter().map(Column::definition);
        let definitions = definitions.chain(own.iter().map(|column| column.definition()));
        table["columnDefinitions"] = if with_definitions { definitions.collect() } else { Value::Null };
        table["rows"] = objects.iter().map(|object| self.row(version, object)).collect();
        table
    }

    pub(super) fn row(&self, version: &str, object: &Value) -> Value {
        let (now, (shown, own)) = (object::now(), self.columns());
        let kept = match self.resource().strategy.conversion {
            Some(conversion) => {
                let mut kept = object.clone();
                (conversion.to_stored)(&mut kept);
                Cow::Owned(kept)
            }
            None => Cow::Borrowed(object),
        };
        let cells = shown.iter().map(|column| column.cell.of(&kept, now));
        let cells: Vec<Value> = cells.chain(own.iter().map(|column| column.cell(&kept, now))).collect();
        let included = match self.included {
            Included::Nothing => Value::Null,
            Included::Metadata => metadata(object, version),
            Included::Object => object.clone(),
        };
        let mut row = json!({ "cells": cells, "object": included });
        if self.resource().builtin() == "Pod"
            && let Some(condition) = columns::pod_row_condition(object)
        {
            row["conditions"] = json!([condition]);
        }
        row
    }
}

/// An object's PartialObjectMetadata.
pub(super) fn metadata(object: &Value, version: &str) -> Value {
    json!({ "kind": "PartialObjectMetadata", "apiVersion": version, "metadata": object["metadata"] })
}

pub(super) fn schema_of(object: &Value) -> Result<(&'static skiff_schema::Schema, skiff_schema::Gvk)> {
    let gvk = match (object::text(object, "apiVersion"), object::text(object, "kind")) {
        // One type in both versions.
        (META_V1BETA1, kind @ "PartialObjectMetadata") => skiff_schema::Gvk::of(META_V1, kind),
        (api_version, kind) => skiff_schema::Gvk::of(api_version, kind),
    };
    let schema = skiff_schema::Schemas::builtin().get(&gvk.group, &gvk.version, &gvk.kind);
    schema.map(|schema| (&**schema, gvk)).ok_or_else(|| Error::not_acceptable(SERVED))
}

/// Whether a stored object cannot be encoded in protobuf because it does not fit its schema. That must not fail a
/// whole list or watch.
pub(super) fn is_unfit(object: &Value) -> bool {
    let Ok((schema, _)) = schema_of(object) else { return false };
    let Err(error @ protobuf::ProtobufError::Unfit(..)) = protobuf::encode(object, schema) else {
        return false;
    };
    let (namespace, name) =
        (object::text(object, "metadata.namespace"), object::text(object, "metadata.name"));
    tracing::error!(namespace, name, %error, "failed to encode an object in protobuf; it is omitted for protobuf clients");
    true
}

pub(super) fn encode(media: Media, object: &Value) -> Result<Vec<u8>> {
    match media {
        Media::Json => object::to_json(object),
        Media::Yaml => Ok(skiff_schema::yaml::encode(object).into_bytes()),
        Media::Protobuf => binary(object),
    }
}

/// Encodes an object in protobuf, by its own kind.
pub(super) fn binary(object: &Value) -> Result<Vec<u8>> {
    let (schema, _) = schema_of(object)?;
    protobuf::encode(object, schema).map_err(|e| Error::internal(e.to_string()))
}
