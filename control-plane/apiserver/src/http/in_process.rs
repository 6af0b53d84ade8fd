//! Serves the aggregated APIs of this process: discovery, OpenAPI, get and list. Their objects have no
//! resourceVersion, so a list is never paginated.
//!
//! Upstream: the handlers that `k8s.io/apiserver` installs in an aggregated API server.

use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use prost::Message;
use serde_json::{Value, json};
use skiff_kube::ObjectKey;
use skiff_kube::cache::RawObject;

use super::encode::{self, Included};
use super::metrics::{Counted, RequestLabels};
use super::negotiate::{self, Media, Representation, ResponseFormat};
use super::path::{self, Parameters, ResourceCall, Verb};
use super::request_info::RequestInfo;
use super::response::{plain, respond, with_etag};
use super::{RequestState, discovery, options};
use crate::auth::User;
use crate::error::{Error, Result};
use crate::request::Target;
use crate::rest::{InProcessApi, Item, Storage, TableColumn};
use crate::selector::{FieldSelector, LabelSelector};
use crate::server::ApiServer;

impl ApiServer {
    /// Authorizes and serves a request. `users` are the effective and the authenticated user.
    pub(super) async fn serve_in_process(
        &self,
        api: &InProcessApi,
        info: &RequestInfo,
        (user, real): (&User, Option<&User>),
        parts: Parts,
        state: &mut RequestState,
    ) -> Result<Response> {
        let call = path::parse(&api.registry, &parts.method, info);
        let parameters = Parameters::of(&parts.uri)?;
        if let Ok(Some(call)) = &call {
            state.metric_labels = RequestLabels::of(call, &parts.method, &parameters);
        }
        let authz = info.authorizer_attributes(user);
        let _seat = self.admit(&parts, real, &authz, &info.version, &parameters, state).await?;
        let Some(ResourceCall { target, verb }) = call? else { return describe(api, info, &parts) };
        let _counted = Counted::in_flight(false);
        let format = ResponseFormat::about(&target, &parts.headers)?;
        let included = Included::read(format, parameters.get("includeObject"))?;
        let storage = api.storage(&target.resource)?;
        let items = match verb {
            Verb::List => list(&*storage, &target, &parameters).await?,
            _ => vec![storage.get(&ObjectKey::new(&target.namespace, &target.name)).await?],
        };
        let encoder = Encoder { target: &target, is_list: verb == Verb::List, items };
        let body = match (format.form, format.media) {
            (Representation::Whole, Media::Protobuf) => encoder.protobuf(),
            (Representation::Whole, _) => encoder.json()?.to_string().into_bytes(),
            (Representation::Metadata(version), Media::Protobuf) => {
                encode::binary(&encoder.metadata(version)?)?
            }
            (Representation::Metadata(version), _) => encoder.metadata(version)?.to_string().into_bytes(),
            (Representation::Table(version), _) => {
                encoder.table(version, storage.columns(), included)?.to_string().into_bytes()
            }
        };
        Ok(respond(200, format, body))
    }
}

/// Serves the API's discovery or OpenAPI document.
fn describe(api: &InProcessApi, info: &RequestInfo, parts: &Parts) -> Result<Response> {
    if parts.method != Method::GET && parts.method != Method::HEAD {
        return Err(Error::method_not_allowed());
    }
    match info.path.trim_matches('/').split('/').collect::<Vec<_>>()[..] {
        ["apis", group, version] => {
            let list =
                discovery::resources(&api.registry, group, version).ok_or_else(Error::unknown_resource)?;
            Ok(match ResponseFormat::wanted(&parts.headers).map(|format| format.media) {
                Ok(Media::Protobuf) => plain(StatusCode::OK, negotiate::PROTOBUF, encode::binary(&list)?),
                _ => plain(StatusCode::OK, negotiate::JSON, list.to_string()),
            })
        }
        ["openapi", "v3", "apis", _, _] => {
            Ok(with_etag(&parts.headers, negotiate::JSON, api.openapi()?.to_string().into_bytes()))
        }
        _ => Err(Error::unknown_resource()),
    }
}

async fn list(storage: &dyn Storage, target: &Target, parameters: &Parameters) -> Result<Vec<Box<dyn Item>>> {
    options::list(parameters, false)?;
    let labels: LabelSelector = parameters.get("labelSelector").parse()?;
    let fields = FieldSelector::parse(parameters.get("fieldSelector"), &target.resource)?;
    let selects = |object: &dyn RawObject| {
        labels.matches(|key| object.label(key))
            && fields.matches(&[object.name().into(), object.namespace().into()])
    };
    storage.list(&target.namespace, &selects).await
}

/// `runtime.Unknown`, the envelope of an object in protobuf.
#[derive(Message)]
struct Unknown {
    #[prost(message, required, tag = "1")]
    type_meta: TypeMeta,
    #[prost(bytes, tag = "2")]
    raw: Vec<u8>,
}

#[derive(Message)]
struct TypeMeta {
    #[prost(string, tag = "1")]
    api_version: String,
    #[prost(string, tag = "2")]
    kind: String,
}

/// The list of any kind, with empty metadata.
#[derive(Message)]
struct List {
    #[prost(bytes, repeated, tag = "2")]
    items: Vec<Vec<u8>>,
}

/// Encodes a list, or the one item of a get.
struct Encoder<'a> {
    target: &'a Target,
    is_list: bool,
    items: Vec<Box<dyn Item>>,
}

impl Encoder<'_> {
    fn protobuf(&self) -> Vec<u8> {
        let (resource, items) = (&self.target.resource, self.items.iter().map(|item| item.to_protobuf()));
        let (kind, raw) = match self.is_list {
            true => (format!("{}List", resource.kind), List { items: items.collect() }.encode_to_vec()),
            false => (resource.kind.clone(), items.flatten().collect()),
        };
        let envelope = Unknown { type_meta: TypeMeta { api_version: resource.api_version(), kind }, raw };
        [b"k8s\0".as_slice(), &envelope.encode_to_vec()].concat()
    }

    fn objects(&self) -> Result<Vec<Value>> {
        self.items.iter().map(|item| item.to_json()).collect()
    }

    fn document(&self, api_version: &str, kind: &str, mut objects: Vec<Value>) -> Value {
        if !self.is_list {
            return typed(api_version, kind, objects.pop().unwrap_or_default());
        }
        let mut list = typed(api_version, &format!("{kind}List"), json!({ "metadata": {} }));
        list["items"] = objects.into();
        list
    }

    fn json(&self) -> Result<Value> {
        Ok(self.document(&self.target.resource.api_version(), &self.target.resource.kind, self.objects()?))
    }

    fn metadata(&self, version: &str) -> Result<Value> {
        let objects = self.objects()?.iter().map(|object| encode::metadata(object, version)).collect();
        Ok(self.document(version, "PartialObjectMetadata", objects))
    }

    fn table(&self, version: &str, columns: &[TableColumn], included: Included) -> Result<Value> {
        let resource = &self.target.resource;
        let definitions = [("Name", "name")].iter().chain(columns).map(|(name, format)| {
            json!({ "name": name, "type": "string", "format": format, "description": "", "priority": 0 })
        });
        let rows = self.items.iter().zip(self.objects()?).map(|(item, object)| {
            let name = object["metadata"]["name"].clone();
            let cells: Value = [name].into_iter().chain(item.cells().into_iter().map(Value::from)).collect();
            let object = match included {
                Included::Nothing => Value::Null,
                Included::Metadata => encode::metadata(&object, version),
                Included::Object => typed(&resource.api_version(), &resource.kind, object),
            };
            json!({ "cells": cells, "object": object })
        });
        let mut table = typed(version, "Table", json!({ "metadata": {} }));
        table["columnDefinitions"] = definitions.collect();
        table["rows"] = rows.collect();
        Ok(table)
    }
}

/// An object with `kind` and `apiVersion` before its other fields.
fn typed(api_version: &str, kind: &str, object: Value) -> Value {
    let mut typed = json!({ "kind": kind, "apiVersion": api_version });
    if let (Value::Object(typed), Value::Object(fields)) = (&mut typed, object) {
        typed.extend(fields);
    }
    typed
}
