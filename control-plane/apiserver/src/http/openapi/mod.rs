//! Serves OpenAPI v2 and v3. Each document is built on first use and cached.
//!
//! Upstream: `k8s.io/kube-openapi/pkg/handler3`.

mod aggregated;
mod connect;
mod descriptions;
mod enums;
mod version;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use serde_json::{Value, json};
use skiff_schema::openapi;

use super::{plain, with_etag, with_hash};
use crate::aggregation::Backend;
use crate::error::{Error, Result};
use crate::openapi_cache::Document;
use crate::resource::Registry;
use crate::server::ApiServer;

/// The media types of OpenAPI v2 in protobuf: the current one and the deprecated one.
const BINARY: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const BINARY_BEFORE: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
/// For the document of an aggregated API server.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(5);

impl ApiServer {
    /// `/openapi/v2`, `/openapi/v3`, and the documents that the latter links to.
    pub(super) async fn openapi(&self, segments: &[&str], parts: &Parts) -> Result<Response> {
        let json = "application/json";
        match segments {
            ["openapi", "v2"] => {
                let accepted = parts.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
                let takes = |form: &str| accepted.is_none_or(|accepted| accepted.contains(form));
                let form = match () {
                    () if takes("json") || takes("*/*") => json,
                    () if takes(BINARY) || takes(BINARY_BEFORE) => BINARY,
                    () => return Err(Error::not_acceptable(&format!("{json}, {BINARY}"))),
                };
                let document = Box::pin(self.swagger(form)).await?;
                serve(&parts.headers, form, &document)
            }
            ["openapi", "v3"] => {
                let mut paths = serde_json::Map::new();
                for (group, versions) in self.published().groups() {
                    for version in versions {
                        let path = if group.is_empty() {
                            format!("api/{version}")
                        } else {
                            format!("apis/{group}/{version}")
                        };
                        let hash = &self.document(group, version)?.hash;
                        let url = format!("/openapi/v3/{path}?hash={hash}");
                        paths.insert(path, json!({ "serverRelativeURL": url }));
                    }
                }
                for api_service in self.api_services.borrow().iter() {
                    if let Some(url) = &api_service.document {
                        paths.insert(api_service.path()[1..].to_owned(), json!({ "serverRelativeURL": url }));
                    }
                }
                paths.insert("version".to_owned(), json!({ "serverRelativeURL": "/openapi/v3/version" }));
                let text = json!({ "paths": paths }).to_string();
                Ok(with_etag(&parts.headers, json, text.into_bytes()))
            }
            ["openapi", "v3", "version"] => {
                Ok(with_etag(&parts.headers, json, version::document(&self.version).to_string().into_bytes()))
            }
            ["openapi", "v3", "api", version] => self.described("", version, parts),
            ["openapi", "v3", "apis", group, version] => self.described(group, version, parts),
            _ => Ok(plain(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n")),
        }
    }

    /// The OpenAPI v2 document in a media type. It is built again when an aggregated API or its v3 hash changes.
    async fn swagger(&self, form: &str) -> Result<Arc<Document>> {
        let api_services = self.api_services.borrow().clone();
        let (mut key, mut prefixes, mut fetches) = (form.to_owned(), Vec::new(), Vec::new());
        for api_service in api_services.iter() {
            if let Backend::Service(endpoint) = &api_service.backend
                && api_service.is_available
            {
                key = format!("{key} {} {:?}", api_service.path(), api_service.document);
                prefixes.push(api_service.path());
                fetches.push(self.webhook_client.get(
                    &self.engine.caches,
                    endpoint,
                    "/openapi/v2",
                    BACKEND_TIMEOUT,
                ));
            }
        }
        if let Some(document) = self.documents.only(form, &key) {
            return Ok(document);
        }
        let others = futures::future::join_all(fetches).await;
        let build = || {
            let mut document = self.all();
            connect::add(&mut document, &self.registry);
            for (prefix, other) in prefixes.iter().zip(others) {
                if other.ok().and_then(|other| aggregated::merge(&mut document, prefix, &other)).is_none() {
                    tracing::info!(%prefix, "an aggregated API has no usable OpenAPI v2 document");
                }
            }
            if form == BINARY { openapi::binary(&document) } else { document.to_string().into_bytes() }
        };
        self.documents.get(&key, build).map_err(Error::internal)
    }

    fn all(&self) -> Value {
        let registry = self.published();
        let groups = registry.groups();
        let of = |(group, versions): &(&str, Vec<&str>)| {
            versions.iter().flat_map(|version| described(&registry, group, version)).collect::<Vec<_>>()
        };
        descriptions::add(openapi::v2(&groups.iter().flat_map(of).collect::<Vec<_>>()))
    }

    fn document(&self, group: &str, version: &str) -> Result<Arc<Document>> {
        let path = format!("{group}/{version}");
        let build = || {
            let mut document = openapi::v3(group, version, &described(&self.published(), group, version));
            if group.is_empty() {
                connect::add(&mut document, &self.registry);
            }
            descriptions::add(document)
        };
        self.documents.get(&path, || build().to_string().into_bytes()).map_err(Error::internal)
    }

    fn described(&self, group: &str, version: &str, parts: &Parts) -> Result<Response> {
        if self.published().of(group, version).next().is_none() {
            return Err(Error::unknown_resource());
        }
        let document = self.document(group, version)?;
        let mut response = serve(&parts.headers, "application/json", &document)?;
        // The URL contains the hash of the content, so it can be cached forever.
        if parts.uri.query().is_some_and(|query| query.contains(&document.hash)) {
            let forever = HeaderValue::from_static("public, max-age=31536000");
            response.headers_mut().insert(header::CACHE_CONTROL, forever);
        }
        Ok(response)
    }
}

/// Serves a document, compressed if the client accepts that.
fn serve(headers: &HeaderMap, content_type: &str, document: &Document) -> Result<Response> {
    let encodings = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let is_gzip = encodings.is_some_and(|encodings| encodings.split(',').any(|one| one.trim() == "gzip"));
    let body: Body = match is_gzip {
        true => document.gzip.clone().into(),
        false => document.text().map_err(Error::internal)?.into(),
    };
    let mut response = with_hash(headers, content_type, &document.hash, body);
    response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    if is_gzip && response.status() == StatusCode::OK {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

/// The resources and subresources of a group and version.
fn described(registry: &Registry, group: &str, version: &str) -> Vec<openapi::Resource> {
    let mut all = Vec::new();
    for resource in registry.of(group, version) {
        let own = (resource.group.as_str(), resource.version.as_str(), resource.kind.as_str());
        let parts = resource.subresources.iter().map(|part| {
            let name = format!("{}/{}", resource.plural, part.name);
            (name, part.part.verbs().to_vec(), part.part.kind().unwrap_or(own))
        });
        let whole = (resource.plural.clone(), resource.verbs.clone(), own);
        for (name, verbs, (group, version, kind)) in std::iter::once(whole).chain(parts) {
            let schema = match &resource.custom {
                Some(custom) if kind == resource.kind => custom.schema.clone(),
                _ => match crate::scheme::schema(group, version, kind) {
                    Ok(schema) => schema.clone(),
                    Err(_) => continue,
                },
            };
            let verbs = verbs.iter().map(|verb| (*verb).to_owned()).collect();
            all.push(openapi::Resource { name, namespaced: resource.namespaced, verbs, schema });
        }
    }
    all
}
